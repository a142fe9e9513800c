//! The scheduling queue: orders pending pods, backs off failed ones, and requeues unschedulable ones on relevant
//! events.
//!
//! Mirrors Kubernetes' `pkg/scheduler/backend/queue/scheduling_queue.go`.

mod ready;
mod unschedulable;

use crate::PodInfo;
use crate::config::Configuration;
use crate::parser::PendingPod;
use crate::plugins::PluginMask;
use jiff::Timestamp;
use raftsman_state::Key;
use raftsman_state::Object;
use ready::ReadyPods;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;
use unschedulable::UnschedulablePods;

/// An unschedulable pod is retried after this long even without a relevant event.
const UNSCHEDULABLE_RETRY_DELAY: Duration = Duration::from_secs(60);
/// The same for a pod that waits for an operation in progress.
const IN_PROGRESS_RETRY_DELAY: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Ready,
    /// Becomes ready at this time.
    Backoff(Duration),
    /// Rejected by `plugins`. Retried after a relevant event but not before `due`, and at `deadline` at the latest.
    Unschedulable {
        plugins: PluginMask,
        due: Duration,
        deadline: Duration,
    },
    /// Retried only when the pod itself changes.
    Gated,
}

pub struct QueuedPod {
    pub object: Arc<Object>,
    pub info: Arc<PodInfo>,
    /// The pod has `spec.schedulingGates`.
    pub gated: bool,
    created: Option<Timestamp>,
    attempts: u32,
    first_attempt: Option<Duration>,
    waited: bool,
    stage: Stage,
}

/// The number of pods in each stage.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct QueueLengths {
    pub active: usize,
    pub backoff: usize,
    pub unschedulable: usize,
    pub gated: usize,
}

/// Which pods to schedule, and their backoff.
#[derive(Debug, Clone)]
pub struct QueueConfig {
    /// The `spec.schedulerName` values that are served.
    pub scheduler_names: Arc<[Arc<str>]>,
    /// Delay after the first failed attempt; doubles with each further one.
    pub initial_backoff: Duration,
    pub max_backoff: Duration,
}

impl QueueConfig {
    pub fn from_config(config: &Configuration) -> Self {
        let scheduler_names = config.profiles.iter().map(|profile| profile.name.clone()).collect();
        Self { scheduler_names, initial_backoff: config.initial_backoff, max_backoff: config.max_backoff }
    }
}

pub struct SchedulingQueue {
    config: QueueConfig,
    pods: HashMap<Key, QueuedPod>,
    ready: ReadyPods,
    timed: BTreeSet<(Duration, Key)>,
    unschedulable: UnschedulablePods,
}

impl Default for SchedulingQueue {
    fn default() -> Self {
        Self::new(QueueConfig::from_config(&Configuration::default()))
    }
}

/// One of the attempts to schedule a pod.
#[derive(Debug, Clone, Copy)]
pub struct Attempt {
    /// Counts from 1.
    pub number: u32,
    /// The time since the pod's first attempt.
    pub since_first: Duration,
}

impl SchedulingQueue {
    pub fn new(config: QueueConfig) -> Self {
        let ready = ReadyPods::default();
        let unschedulable = UnschedulablePods::default();
        Self { config, pods: HashMap::new(), ready, timed: BTreeSet::new(), unschedulable }
    }

    /// Adds or updates an unbound pod. Returns `None` if it is being deleted or belongs to another scheduler.
    pub(crate) fn put(&mut self, object: &Arc<Object>, pod: PendingPod) -> Option<Arc<PodInfo>> {
        let PendingPod { info, gated, created, .. } = pod;
        let names = &self.config.scheduler_names;
        let ours = info.placement.as_ref().is_some_and(|placement| names.contains(&placement.scheduler));
        if object.meta.deleting || !ours {
            self.remove(&object.key);
            return None;
        }

        let previous = self.take(&object.key).filter(|previous| previous.object.meta.uid == object.meta.uid);
        // Other changes, such as the status that the scheduler writes itself, cannot make the pod schedulable.
        let same = previous.as_ref().filter(|previous| previous.gated == gated && previous.info.is_unchanged(&info));
        let info = Arc::new(same.map_or(info, |previous| previous.info.with_metadata_of(object)));

        let stage = match (&previous, same) {
            (_, Some(previous)) => previous.stage,
            (Some(QueuedPod { stage: Stage::Unschedulable { due, .. }, .. }), None) => Stage::Backoff(*due),
            (Some(QueuedPod { stage: Stage::Backoff(due), .. }), None) => Stage::Backoff(*due),
            _ => Stage::Ready,
        };

        let queued = QueuedPod {
            object: object.clone(),
            info: info.clone(),
            gated,
            created,
            waited: same.is_some_and(|previous| previous.waited),
            first_attempt: previous.as_ref().and_then(|previous| previous.first_attempt),
            attempts: previous.map_or(0, |previous| previous.attempts),
            stage,
        };
        self.insert(queued);
        Some(info)
    }

    fn insert(&mut self, queued: QueuedPod) {
        let key = queued.object.key.clone();
        match queued.stage {
            Stage::Ready => self.ready.insert(queued.info.priority, queued.created, &key),
            Stage::Backoff(due) => {
                self.timed.insert((due, key.clone()));
            }
            Stage::Unschedulable { plugins, deadline, .. } => {
                self.unschedulable.insert(plugins, &queued.info);
                self.timed.insert((deadline, key.clone()));
            }
            Stage::Gated => {}
        }
        self.pods.insert(key, queued);
    }

    fn take(&mut self, key: &Key) -> Option<QueuedPod> {
        let queued = self.pods.remove(key)?;
        match queued.stage {
            Stage::Ready => self.ready.remove(queued.info.priority, queued.created, key),
            Stage::Backoff(due) => {
                self.timed.remove(&(due, key.clone()));
            }
            Stage::Unschedulable { plugins, deadline, .. } => {
                self.unschedulable.remove(plugins, &queued.info);
                self.timed.remove(&(deadline, key.clone()));
            }
            Stage::Gated => {}
        }
        Some(queued)
    }

    fn transition(&mut self, key: &Key, stage: impl FnOnce(&mut QueuedPod) -> Stage) {
        if let Some(mut queued) = self.take(key) {
            queued.stage = stage(&mut queued);
            self.insert(queued);
        }
    }

    pub fn remove(&mut self, key: &Key) {
        self.take(key);
    }

    pub fn remove_missing(&mut self, exists: impl Fn(&Key) -> bool) {
        let missing: Vec<Key> = self.pods.keys().filter(|key| !exists(key)).cloned().collect();
        missing.iter().for_each(|key| self.remove(key));
    }

    /// Empties the queue and returns its pods.
    pub fn take_all(&mut self) -> Vec<Arc<Object>> {
        let old = std::mem::replace(self, Self::new(self.config.clone()));
        old.pods.into_values().map(|queued| queued.object).collect()
    }

    /// Requeues the unschedulable pods that `should_requeue` selects, after their backoff. It is called for one pod of
    /// each template, so it must not read the pod's name or UID.
    pub fn requeue_matching(&mut self, should_requeue: impl Fn(PluginMask, &PodInfo) -> bool) {
        for key in self.unschedulable.matching(should_requeue) {
            self.requeue(&key);
        }
    }

    /// Requeues one unschedulable pod, after its backoff.
    pub fn requeue(&mut self, key: &Key) {
        self.transition(key, |queued| match queued.stage {
            Stage::Unschedulable { due, .. } => Stage::Backoff(due),
            stage => stage,
        });
    }

    /// Up to `limit` pods to try now, and whether more are ready.
    pub fn ready(&mut self, now: Duration, limit: usize) -> (Vec<Key>, bool) {
        while let Some((due, key)) = self.timed.first().filter(|(due, _)| *due <= now).cloned() {
            self.transition(&key, |_| Stage::Ready);
            // Remove the entry whatever the pod's stage, so that the loop terminates.
            self.timed.remove(&(due, key));
        }
        (self.ready.next_batch(limit), self.ready.len() > limit)
    }

    pub fn get(&self, key: &Key) -> Option<&QueuedPod> {
        self.pods.get(key)
    }

    /// `None` if the pod is gated or no longer queued.
    pub fn begin_attempt(&mut self, key: &Key, now: Duration) -> Option<Attempt> {
        let queued = self.pods.get_mut(key).filter(|queued| !queued.gated)?;
        let first_attempt = *queued.first_attempt.get_or_insert(now);

        Some(Attempt { number: queued.attempts + 1, since_first: now.saturating_sub(first_attempt) })
    }

    pub fn lengths(&self) -> QueueLengths {
        let active = self.ready.len();
        let timed = self.timed.len();
        let unschedulable = self.unschedulable.len();
        let gated = self.pods.len().saturating_sub(active + timed);
        QueueLengths { active, backoff: timed.saturating_sub(unschedulable), unschedulable, gated }
    }

    /// Backs the pod off. If plugins rejected it, it also waits for a relevant event.
    pub fn record_attempt(&mut self, key: &Key, now: Duration, rejected_by: Option<PluginMask>) {
        let QueueConfig { initial_backoff, max_backoff: limit, .. } = self.config;
        self.transition(key, |queued| {
            let delay = initial_backoff.saturating_mul(1_u32.checked_shl(queued.attempts).unwrap_or(u32::MAX));
            queued.waited = false;
            queued.attempts = (queued.attempts + 1).min(16);

            let due = now + delay.min(limit);
            rejected_by.map_or(Stage::Backoff(due), |plugins| Stage::Unschedulable {
                plugins,
                due,
                deadline: (now + UNSCHEDULABLE_RETRY_DELAY).max(due),
            })
        });
    }

    /// Parks the pod until an operation in progress advances. This is not a failure, so there is no backoff.
    pub fn wait_for(&mut self, key: &Key, now: Duration, plugins: PluginMask) {
        self.transition(key, |_| Stage::Unschedulable { plugins, due: now, deadline: now + IN_PROGRESS_RETRY_DELAY });
    }

    /// Whether the pod already waited for a write to its claims, with no change or attempt since. Marks it as having
    /// waited.
    pub fn has_waited(&mut self, key: &Key) -> bool {
        self.pods.get_mut(key).is_some_and(|queued| std::mem::replace(&mut queued.waited, true))
    }

    /// Parks the pod until it changes.
    pub fn gate(&mut self, key: &Key) {
        self.transition(key, |_| Stage::Gated);
    }

    /// Time until the next pod becomes ready, absent any event.
    pub fn next_due(&self, now: Duration) -> Option<Duration> {
        let due = self.timed.first().map(|(due, _)| due.saturating_sub(now));
        if self.ready.is_empty() { due } else { Some(Duration::ZERO) }
    }
}

#[cfg(test)]
mod tests;
