//! Runs the scheduler as one of the leader's controllers.

mod placement;
mod planner;
mod standby;

pub use standby::Standby;

use crate::batch::Batch;
use crate::config::{Configuration, Extender};
use crate::extender::ExtenderResults;
use crate::index::CSI_NODES;
use crate::metrics::{AttemptResult, SchedulerMetrics};
use crate::queue::{QueueConfig, QueueLengths, SchedulingQueue};
use crate::volume_supply::CAPACITIES;
use crate::{Index, PodInfo, Scheduler};
use k8s_openapi::api::core::v1::Pod;
use parking_lot::Mutex;
use planner::Planner;
use raftsman_reconciler::{Controller, Now, Plan, WorkKey, objects};
use raftsman_state::Key;
use raftsman_state::{Change, Resource, View};
use raftsman_util::panic_guard;
use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

/// Maximum number of pods scheduled, and of deferred `Scheduled` Events emitted, per plan.
const MAX_PODS_PER_PLAN: usize = 256;

/// Schedules pending pods. All pods share one work key, so decisions never run concurrently. Within a plan, each
/// decision accounts for the earlier ones.
pub struct SchedulerDriver {
    schedulers: Schedulers,
    extender_results: Arc<ExtenderResults>,
    state: Mutex<State>,
    reservations: Mutex<placement::Reservations>,
    metrics: Arc<SchedulerMetrics>,
    standby: Option<Arc<Standby>>,
    /// Whether `state` was taken from `standby`.
    has_taken_over: AtomicBool,
    /// Applies until `prefer_connected_until` on the leader's clock.
    is_connected: Option<crate::IsConnected>,
    prefer_connected_until: Duration,
}

/// One scheduler per profile, and the extenders.
struct Schedulers {
    profiles: HashMap<Arc<str>, Scheduler>,
    /// For pods whose profile no longer exists.
    fallback: Scheduler,
    extenders: Vec<Extender>,
    queue_config: QueueConfig,
}

/// State kept between plans.
struct State {
    index: Index,
    queue: SchedulingQueue,
    deferred_events: VecDeque<DeferredEvent>,
}

/// The `Scheduled` Event of a pod that was bound while the queue was busy.
struct DeferredEvent {
    pod: Key,
    uid: Arc<str>,
    node: Arc<str>,
}

impl State {
    fn new(config: &QueueConfig) -> Self {
        Self { index: Index::default(), queue: SchedulingQueue::new(config.clone()), deferred_events: VecDeque::new() }
    }
}

impl Default for SchedulerDriver {
    fn default() -> Self {
        Self::new(&Configuration::default(), Arc::default())
    }
}

impl SchedulerDriver {
    /// Extender responses are read from `extender_results`.
    pub fn new(config: &Configuration, extender_results: Arc<ExtenderResults>) -> Self {
        let profiles =
            config.profiles.iter().map(|profile| (profile.name.clone(), Scheduler::from_profile(profile))).collect();
        let fallback = Scheduler::default();
        let queue_config = QueueConfig::from_config(config);
        let schedulers = Schedulers { profiles, fallback, extenders: config.extenders.clone(), queue_config };

        let state = Mutex::new(State::new(&schedulers.queue_config));
        let has_taken_over = AtomicBool::new(false);

        Self {
            schedulers,
            extender_results,
            state,
            reservations: Mutex::default(),
            metrics: Arc::default(),
            standby: None,
            has_taken_over,
            is_connected: None,
            prefer_connected_until: Duration::ZERO,
        }
    }

    /// Starts from the standby's state instead of reading the whole cluster, and returns it when dropped.
    #[must_use]
    pub fn with_standby(mut self, standby: Arc<Standby>) -> Self {
        self.standby = Some(standby);
        self
    }

    /// Prefers connected nodes among nearly equal ones, for the first `period` of the leadership. The nodes of the
    /// previous leader may still be reconnecting then, and would start their pods late.
    #[must_use]
    pub fn with_connected_nodes(
        mut self,
        period: Duration,
        is_connected: impl Fn(&str) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.is_connected = Some(Arc::new(is_connected));
        self.prefer_connected_until = period;
        self
    }

    #[must_use]
    pub fn with_metrics(mut self, metrics: Arc<SchedulerMetrics>) -> Self {
        self.metrics = metrics;
        self
    }
}

impl Drop for SchedulerDriver {
    fn drop(&mut self) {
        // Only the leader reports pending pods, so that a sum over all masters is correct.
        self.metrics.set_pending(QueueLengths::default());
        if let Some(standby) = &self.standby
            && *self.has_taken_over.get_mut()
        {
            standby.put_back(std::mem::replace(self.state.get_mut(), State::new(&self.schedulers.queue_config)));
        }
    }
}

impl Schedulers {
    fn for_pod(&self, pod: &PodInfo) -> &Scheduler {
        let profile = pod.placement.as_ref().and_then(|placement| self.profiles.get(&placement.scheduler));
        profile.unwrap_or(&self.fallback)
    }

    /// Indexes of the extenders that are interested in the pod and implement the verb.
    fn interested_extenders(&self, pod: &Pod, verb: impl Fn(&Extender) -> bool) -> Vec<usize> {
        let interested = |(_, extender): &(usize, &Extender)| verb(extender) && extender.is_interested(pod);
        self.extenders.iter().enumerate().filter(interested).map(|(position, _)| position).collect()
    }
}

fn queue_key() -> WorkKey {
    static KEY: LazyLock<WorkKey> = LazyLock::new(|| Key::new(&objects::PODS, "", ""));
    KEY.clone()
}

impl Controller for SchedulerDriver {
    fn name(&self) -> &'static str {
        "default-scheduler"
    }

    fn is_urgent(&self) -> bool {
        true
    }

    fn watches(&self, resource: &Resource) -> bool {
        let watched = [
            &objects::PODS,
            &objects::NODES,
            &objects::SERVICES,
            &objects::CLAIMS,
            &objects::VOLUMES,
            &objects::STORAGE_CLASSES,
            &objects::NAMESPACES,
            &CSI_NODES,
            &CAPACITIES,
            &objects::DEVICE_CLAIMS,
            &objects::DEVICE_CLASSES,
            &objects::DEVICE_SLICES,
        ];
        watched.iter().any(|known| *resource == ***known)
    }

    fn affected_keys(&self, change: &Change, _view: &View) -> Vec<WorkKey> {
        if self.watches(&change.key().resource) { vec![queue_key()] } else { Vec::new() }
    }

    fn all_keys(&self, _view: &View) -> Vec<WorkKey> {
        vec![queue_key()]
    }

    fn plan(&self, view: &View, _key: &WorkKey, now: &Now) -> Plan {
        let mut guard = self.state.lock();
        if let Some(standby) = &self.standby
            && !self.has_taken_over.load(Ordering::Relaxed)
        {
            let Some(state) = standby.take(view) else {
                return Plan { requeue_after: Some(Duration::ZERO), ..Plan::none() };
            };
            *guard = state;
            self.has_taken_over.store(true, Ordering::Relaxed);
        }

        // Take the state out while planning, so that after a panic the index is rebuilt instead of left half updated.
        let State { mut index, mut queue, deferred_events } =
            std::mem::replace(&mut *guard, State::new(&self.schedulers.queue_config));
        let events = index.sync(view, &mut queue);
        index.is_connected = self.is_connected.clone().filter(|_| now.mono < self.prefer_connected_until);
        if !events.is_empty() {
            queue
                .requeue_matching(|rejected, pod| self.schedulers.for_pod(pod).matches(&events, rejected, pod, &index));
        }

        let (ready, busy) = queue.ready(now.mono, MAX_PODS_PER_PLAN);
        let state = State { index, queue, deferred_events };
        let plan = Plan::none();
        let rejected = Vec::new();
        let schedulers = &self.schedulers;
        let extender_results = &*self.extender_results;
        let mut planner = Planner {
            schedulers,
            extender_results,
            metrics: &self.metrics,
            result: None,
            state,
            now,
            plan,
            busy,
            needs_replan: false,
            batch: Batch::default(),
            rejected,
            reserved: HashSet::new(),
        };

        planner.emit_deferred_events();
        for key in ready {
            let start = Instant::now();
            let attempt = planner.state.queue.begin_attempt(&key, now.mono);
            if panic_guard::catch(self.name(), &key, || planner.schedule_one(&key)).is_none() {
                // Back this pod off and continue with the others.
                planner.state.queue.record_attempt(&key, now.mono, None);
                planner.result = Some(AttemptResult::Error);
            }
            planner.report_attempt(&key, start.elapsed(), attempt);
        }

        let Planner { mut state, mut plan, needs_replan, .. } = planner;
        if busy || needs_replan || !state.deferred_events.is_empty() {
            plan.requeue(Duration::ZERO);
        } else if let Some(delay) = state.queue.next_due(now.mono) {
            plan.requeue(delay);
        }
        self.metrics.set_pending(state.queue.lengths());

        // Drop the snapshot, which would otherwise pin all objects replaced since.
        state.index.view = View::default();
        state.index.is_connected = None;
        *guard = state;

        plan
    }
}

#[cfg(test)]
mod tests;
