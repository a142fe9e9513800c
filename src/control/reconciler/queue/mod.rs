//! A controller's work queue, like client-go's rate-limiting `workqueue`: deduplication, delays and per-key backoff. A
//! key is never processed twice at once. Namespaces take turns, and the keys of a resync wait separately.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/client-go/util/workqueue/queue.go`, `delaying_queue.go` and
//! `rate_limiting_queue.go`.

mod pacing;
mod resync;

use crate::metrics::QueueMetrics;
use crate::plan::STATUS_UPDATE_INTERVAL;
use crate::{Failure, WorkKey};
use pacing::Pacing;
use raftsman_util::fair_queue::FairQueue;
use resync::Resync;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The first delay after a failure; doubled with every further one.
pub const INITIAL_BACKOFF: Duration = Duration::from_millis(5);
/// The longest delay after a failure.
pub const MAX_BACKOFF: Duration = Duration::from_secs(30);

/// Namespaces without a running key may exceed the limit of running keys, up to this multiple of it.
const BURST_FACTOR: usize = 4;

/// Why a key is planned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// A change, a requeue or a retry.
    Trigger,
    Resync,
}

/// A key to plan, with the failure of its last plan.
type Popped = (WorkKey, Option<Arc<Failure>>);

#[derive(Debug, Default)]
struct Item {
    ready: bool,
    running: Option<Origin>,
    /// When it became ready or was popped. Only for metrics.
    since: Option<Instant>,
    /// Added again while it was running.
    dirty: bool,
    due: Option<Duration>,
    failures: u32,
    failure: Option<Arc<Failure>>,
}

/// The result of processing a key.
#[derive(Debug, Clone)]
pub enum Outcome {
    /// Requeue after this delay, if any.
    Succeeded(Option<Duration>),
    /// Retry with exponential backoff.
    Failed(Option<Arc<Failure>>),
}

/// Only its metrics read a clock; all other times are on the leader's monotonic clock.
#[derive(Debug, Default)]
pub struct WorkQueue {
    items: HashMap<WorkKey, Item>,
    ready: FairQueue<WorkKey>,
    running: RunningKeys,
    resync: Resync,
    pacing: Pacing,
    /// The time of the last [`Self::promote`].
    promoted_at: Duration,
    delayed: BTreeSet<(Duration, WorkKey)>,
    /// When each key's last plan was executed. Old entries are pruned.
    last_writes: HashMap<WorkKey, Duration>,
    last_writes_pruned_at: Duration,
    metrics: Option<QueueMetrics>,
}

/// Counts the running keys that are not from a resync.
#[derive(Debug, Default)]
struct RunningKeys {
    limit: Option<usize>,
    total: usize,
    by_namespace: HashMap<Arc<str>, usize>,
}

impl RunningKeys {
    fn is_below(&self, factor: usize) -> bool {
        self.limit.is_none_or(|limit| self.total < limit.saturating_mul(factor))
    }

    /// A namespace without a running key need not wait for the long plans of another.
    fn admits(&self, namespace: &str) -> bool {
        self.is_below(1) || !self.by_namespace.contains_key(namespace)
    }

    fn insert(&mut self, key: &WorkKey) {
        self.total += 1;
        *self.by_namespace.entry(key.object.namespace.clone()).or_default() += 1;
    }

    fn remove(&mut self, key: &WorkKey) {
        let Some(count) = self.by_namespace.get_mut(key.namespace()) else { return };
        self.total -= 1;
        *count -= 1;
        if *count == 0 {
            self.by_namespace.remove(key.namespace());
        }
    }
}

/// Size of `last_writes` at which entries that no longer matter are dropped.
const LAST_WRITES_PRUNE_THRESHOLD: usize = 1024;
/// After a burst, `items` releases its memory down to this capacity.
const MIN_ITEMS_CAPACITY: usize = 1024;

impl WorkQueue {
    /// A queue that is reported in [`crate::work_queue_metrics`].
    pub fn with_metrics(controller: &'static str) -> Self {
        Self { metrics: Some(QueueMetrics::new(controller)), ..Self::default() }
    }

    /// Limits the number of keys that are popped and not yet done.
    #[must_use]
    pub fn with_limit(mut self, limit: usize) -> Self {
        self.running.limit = Some(limit.max(1));
        self
    }

    /// Queues a key to be planned as soon as possible.
    pub fn add(&mut self, key: WorkKey) {
        let item = self.items.entry(key.clone()).or_default();
        if let Some(due) = item.due.take() {
            self.delayed.remove(&(due, key.clone()));
        }
        if item.running.is_some() {
            item.dirty = true;
        } else if !item.ready {
            self.push_ready(key);
        }
    }

    /// Makes a key ready, or delays it until the end of its pause.
    fn push_ready(&mut self, key: WorkKey) {
        let Some(item) = self.items.get_mut(&key) else { return };
        if let Some(until) = self.pacing.paused_until(&key, self.promoted_at) {
            item.due = Some(until);
            self.delayed.insert((until, key));
            return;
        }
        item.ready = true;
        item.since = self.metrics.as_mut().map(QueueMetrics::on_ready);
        let namespace = key.object.namespace.clone();
        self.ready.push(&namespace, key);
    }

    /// Moves the delayed keys that are due to the ready queue.
    pub fn promote(&mut self, now: Duration) {
        self.promoted_at = now;
        self.resync.promote(now);
        while let Some((due, _)) = self.delayed.first()
            && *due <= now
            && let Some((_, key)) = self.delayed.pop_first()
        {
            if let Some(item) = self.items.get_mut(&key) {
                item.due = None;
            }
            self.add(key);
        }
    }

    /// The next ready key that the limit admits.
    pub fn pop(&mut self) -> Option<Popped> {
        if !self.running.is_below(BURST_FACTOR) {
            return None;
        }
        let key = self.ready.pop_from(|namespace| self.running.admits(namespace))?;
        self.running.insert(&key);
        Some(self.start(key, Origin::Trigger))
    }

    fn start(&mut self, key: WorkKey, origin: Origin) -> Popped {
        let item = self.items.entry(key.clone()).or_default();
        if let Some(due) = item.due.take() {
            self.delayed.remove(&(due, key.clone()));
        }
        item.ready = false;
        item.running = Some(origin);
        let ready_since = item.since;
        item.since = self.metrics.as_mut().map(|metrics| metrics.on_pop(ready_since));
        (key, item.failure.clone())
    }

    /// When the key's last plan was executed, if that was recent.
    pub fn last_write(&self, key: &WorkKey) -> Option<Duration> {
        self.last_writes.get(key).copied()
    }

    /// Records how long a running key took to plan. Expensive keys are planned less often.
    pub fn record_cost(&mut self, key: &WorkKey, cost: Duration, now: Duration) {
        self.pacing.record(key, cost, now);
    }

    pub fn record_write(&mut self, key: &WorkKey, now: Duration) {
        let is_prune_due = now.saturating_sub(self.last_writes_pruned_at) >= STATUS_UPDATE_INTERVAL;
        if is_prune_due && self.last_writes.len() >= LAST_WRITES_PRUNE_THRESHOLD {
            self.last_writes_pruned_at = now;
            self.last_writes.retain(|_, at| now.saturating_sub(*at) < STATUS_UPDATE_INTERVAL);
        }
        self.last_writes.insert(key.clone(), now);
    }

    /// Marks a key as processed and requeues it according to `outcome`.
    pub fn done(&mut self, key: &WorkKey, outcome: Outcome, now: Duration) {
        let Some(item) = self.items.get_mut(key) else {
            return;
        };

        match item.running.take() {
            Some(Origin::Trigger) => self.running.remove(key),
            Some(Origin::Resync) => self.resync.running -= 1,
            None => return,
        }
        if let (Some(metrics), Some(started)) = (&self.metrics, item.since.take()) {
            metrics.on_done(started, matches!(outcome, Outcome::Failed(_)));
        }

        let delay = match outcome {
            Outcome::Succeeded(delay) => {
                item.failures = 0;
                item.failure = None;
                delay
            }
            Outcome::Failed(failure) => {
                let doubled = INITIAL_BACKOFF.saturating_mul(1_u32.checked_shl(item.failures).unwrap_or(u32::MAX));
                item.failures = (item.failures + 1).min(20);
                // A lost race keeps the earlier rejection, which still applies.
                if failure.is_some() {
                    item.failure = failure;
                }
                Some(doubled.min(MAX_BACKOFF))
            }
        };

        if std::mem::take(&mut item.dirty) {
            self.push_ready(key.clone());
        } else if let Some(delay) = delay {
            let due = now.saturating_add(delay);
            item.due = Some(due);
            self.delayed.insert((due, key.clone()));
        } else if item.failures == 0 {
            self.items.remove(key);
            if self.items.capacity() > 8 * self.items.len().max(MIN_ITEMS_CAPACITY) {
                self.items.shrink_to(MIN_ITEMS_CAPACITY);
            }
        }
    }

    /// Whether [`Self::pop`] would return a key.
    pub fn has_ready(&self) -> bool {
        self.running.is_below(BURST_FACTOR) && self.ready.namespaces().any(|namespace| self.running.admits(namespace))
    }

    /// When the next delayed key or resync is due.
    pub fn next_due(&self) -> Option<Duration> {
        self.delayed.first().map(|(due, _)| *due).into_iter().chain(self.resync.due).min()
    }
}

#[cfg(test)]
mod tests;
