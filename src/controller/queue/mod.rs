//! A controller's work queue, like client-go's rate-limiting `workqueue`: deduplication, delays and per-key backoff. A
//! key is never processed twice at once.

use crate::metrics::QueueMetrics;
use crate::plan::STATUS_UPDATE_INTERVAL;
use crate::{Failure, WorkKey};
use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The first delay after a failure; doubled with every further one.
pub const INITIAL_BACKOFF: Duration = Duration::from_millis(5);
/// The longest delay after a failure.
pub const MAX_BACKOFF: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
struct Item {
    ready: bool,
    running: bool,
    /// When it was popped. Only for metrics.
    started: Option<Instant>,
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
    ready: VecDeque<WorkKey>,
    delayed: BTreeSet<(Duration, WorkKey)>,
    /// When each key's last plan was executed. Old entries are pruned.
    last_writes: HashMap<WorkKey, Duration>,
    metrics: Option<QueueMetrics>,
}

/// Size of `last_writes` at which entries that no longer matter are dropped.
const LAST_WRITES_PRUNE_THRESHOLD: usize = 1024;

impl WorkQueue {
    /// A queue that is reported in [`crate::work_queue_metrics`].
    pub fn with_metrics(controller: &'static str) -> Self {
        Self { metrics: Some(QueueMetrics::new(controller)), ..Self::default() }
    }

    /// Queues a key to be planned as soon as possible.
    pub fn add(&mut self, key: WorkKey) {
        let item = self.items.entry(key.clone()).or_default();
        if let Some(due) = item.due.take() {
            self.delayed.remove(&(due, key.clone()));
        }
        if item.running {
            item.dirty = true;
        } else if !item.ready {
            item.ready = true;
            self.push_ready(key);
        }
    }

    fn push_ready(&mut self, key: WorkKey) {
        self.ready.push_back(key);
        if let Some(metrics) = &mut self.metrics {
            metrics.on_ready();
        }
    }

    /// Queues a key for `due`, unless it is already queued for earlier.
    pub fn add_at(&mut self, key: WorkKey, due: Duration) {
        let item = self.items.entry(key.clone()).or_default();
        if item.running {
            item.dirty = true;
            return;
        }
        if item.ready || item.due.is_some_and(|earlier| earlier <= due) {
            return;
        }
        if let Some(later) = item.due.replace(due) {
            self.delayed.remove(&(later, key.clone()));
        }
        self.delayed.insert((due, key));
    }

    /// Moves the delayed keys that are due to the ready queue.
    pub fn promote(&mut self, now: Duration) {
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

    /// The next key to plan, with the failure of its last plan.
    pub fn pop(&mut self) -> Option<(WorkKey, Option<Arc<Failure>>)> {
        let key = self.ready.pop_front()?;
        let item = self.items.entry(key.clone()).or_default();
        item.ready = false;
        item.running = true;
        item.started = self.metrics.as_mut().map(QueueMetrics::on_pop);
        Some((key, item.failure.clone()))
    }

    /// When the key's last plan was executed, if that was recent.
    pub fn last_write(&self, key: &WorkKey) -> Option<Duration> {
        self.last_writes.get(key).copied()
    }

    pub fn record_write(&mut self, key: &WorkKey, now: Duration) {
        if self.last_writes.len() >= LAST_WRITES_PRUNE_THRESHOLD {
            self.last_writes.retain(|_, at| now.saturating_sub(*at) < STATUS_UPDATE_INTERVAL);
        }
        self.last_writes.insert(key.clone(), now);
    }

    /// Marks a key as processed and requeues it according to `outcome`.
    pub fn done(&mut self, key: &WorkKey, outcome: Outcome, now: Duration) {
        let Some(item) = self.items.get_mut(key) else {
            return;
        };
        item.running = false;
        if let (Some(metrics), Some(started)) = (&self.metrics, item.started.take()) {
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
            item.ready = true;
            self.push_ready(key.clone());
        } else if let Some(delay) = delay {
            let due = now.saturating_add(delay);
            item.due = Some(due);
            self.delayed.insert((due, key.clone()));
        } else if item.failures == 0 {
            self.items.remove(key);
        }
    }

    pub fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// When the next delayed key is due.
    pub fn next_due(&self) -> Option<Duration> {
        self.delayed.first().map(|(due, _)| *due)
    }
}

#[cfg(test)]
mod tests;
