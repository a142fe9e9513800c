//! The worker loop of one controller: plans keys sequentially and executes the plans concurrently.

use crate::plan_executor::PlanExecutor;
use crate::queue::{Outcome, WorkQueue};
use crate::{Controller, Failure, Now, Plan, WorkKey, templates};
use parking_lot::Mutex;
use raftsman_state::{Change, View};
use raftsman_util::panic_guard;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::task::{Id, JoinError, JoinSet};
use tracing::{Instrument as _, Span};

/// When the keys that a change affects are unknown, all keys are queued, but no more often than this.
const FULL_RESYNC_DELAY: Duration = Duration::from_secs(5);

/// Finished plans start executing after at most this long, even if more keys are ready.
const PLANNING_TIME_SLICE: Duration = Duration::from_millis(5);

/// A controller and its work queue.
pub struct Worker {
    controller: Arc<dyn Controller>,
    executor: Arc<PlanExecutor>,
    queue: Mutex<WorkQueue>,
    wakeup: Notify,
    max_concurrent_plans: usize,
}

#[derive(Default)]
struct InFlight {
    tasks: JoinSet<Outcome>,
    keys: HashMap<Id, WorkKey>,
}

/// The key that stands for all keys of the controller.
fn resync_key() -> WorkKey {
    WorkKey::new(&"".into(), "", "")
}

impl Worker {
    pub fn new(controller: Arc<dyn Controller>, executor: PlanExecutor, max_concurrent_plans: usize) -> Self {
        let (queue, wakeup) = (Mutex::default(), Notify::new());
        Self {
            controller,
            executor: Arc::new(executor),
            queue,
            wakeup,
            max_concurrent_plans: max_concurrent_plans.max(1),
        }
    }

    pub fn name(&self) -> &'static str {
        self.controller.name()
    }

    /// Whether the controller runs without waiting for the others.
    pub fn is_urgent(&self) -> bool {
        self.controller.is_urgent()
    }

    pub fn enqueue_all(&self) {
        self.queue.lock().add(resync_key());
        self.wakeup.notify_one();
    }

    /// Queues the keys that these changes affect.
    pub fn enqueue_changes(&self, changes: &[&Arc<Change>], view: &View) {
        let (mut keys, mut unknown) = (Vec::new(), false);
        for change in changes {
            match panic_guard::catch(self.name(), change.key(), || self.controller.affected_keys(change, view)) {
                Some(affected) => keys.extend(affected),
                None => unknown = true,
            }
        }
        if keys.is_empty() && !unknown {
            return;
        }
        let mut queue = self.queue.lock();
        keys.into_iter().for_each(|key| queue.add(key));
        if unknown {
            queue.add_at(resync_key(), self.executor.clock.mono() + FULL_RESYNC_DELAY);
        }
        drop(queue);
        self.wakeup.notify_one();
    }

    /// Processes all keys once, then those that are queued. Never returns.
    pub async fn run(self: &Arc<Self>) {
        let mut in_flight = InFlight::default();
        *self.queue.lock() = WorkQueue::with_metrics(self.name());
        self.enqueue_all();
        loop {
            while let Some(outcome) = in_flight.tasks.try_join_next_with_id() {
                self.on_plan_done(&mut in_flight, outcome);
            }
            let (ready, due) = {
                let mut queue = self.queue.lock();
                let now = self.executor.clock.mono();
                queue.promote(now);
                (queue.has_ready(), queue.next_due().map(|due| due.saturating_sub(now)))
            };
            let capacity = self.max_concurrent_plans.saturating_sub(in_flight.tasks.len());
            if ready && capacity > 0 {
                for (key, plan, span) in self.plan_batch(capacity).await {
                    let task = in_flight.tasks.spawn(self.executor.clone().execute(plan).instrument(span));
                    in_flight.keys.insert(task.id(), key);
                }
                continue;
            }
            tokio::select! {
                () = self.wakeup.notified() => {}
                Some(outcome) = in_flight.tasks.join_next_with_id() => self.on_plan_done(&mut in_flight, outcome),
                () = tokio::time::sleep(due.unwrap_or_default()), if due.is_some() => {}
            }
        }
    }

    /// Plans ready keys and returns up to `limit` plans, each with the span in which to execute it. Planners may be
    /// slow, so they run on a blocking thread.
    async fn plan_batch(self: &Arc<Self>, limit: usize) -> Vec<(WorkKey, Plan, Span)> {
        let worker = self.clone();
        let planning = move || {
            let (start, mut plans) = (Instant::now(), Vec::new());
            while plans.len() < limit && start.elapsed() < PLANNING_TIME_SLICE {
                let Some((key, failure)) = worker.queue.lock().pop() else { break };
                // The error level keeps the span enabled at every log level.
                let span = tracing::error_span!("reconcile", controller = worker.name(), %key);
                let plan = span.in_scope(|| worker.plan(&key, failure));
                plans.extend(plan.map(|plan| (key, plan, span)));
            }
            plans
        };
        match tokio::task::spawn_blocking(planning).await {
            Ok(plans) => plans,
            Err(error) => match error.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                Err(_) => Vec::new(), // The runtime is shutting down.
            },
        }
    }

    /// The plan for a key, if there is something to do.
    fn plan(&self, key: &WorkKey, failure: Option<Arc<Failure>>) -> Option<Plan> {
        let clock = &self.executor.clock;
        let mono = clock.mono();
        let since_last_write = self.queue.lock().last_write(key).map(|at| mono.saturating_sub(at));
        let now = Now { time: clock.time(), mono, seed: clock.seed(), failure, since_last_write };
        // Take a fresh View for every plan, so that a controller sees its own writes.
        let view = self.executor.views.view();
        let outcome = if *key == resync_key() {
            let all = panic_guard::catch(self.name(), "listing its keys", || self.controller.all_keys(&view));
            let outcome = if all.is_some() { Outcome::Succeeded(None) } else { Outcome::Failed(None) };
            let mut queue = self.queue.lock();
            all.into_iter().flatten().for_each(|key| queue.add(key));
            outcome
        } else if templates::is_suspended(self.name(), &view, key) {
            Outcome::Succeeded(None)
        } else {
            match panic_guard::catch(self.name(), "planning", || {
                self.controller.plan(&view, key, &now).skip_terminating_namespaces(&view)
            }) {
                Some(plan) if !plan.is_empty() => return Some(plan),
                Some(plan) => Outcome::Succeeded(plan.requeue_after),
                None => Outcome::Failed(None),
            }
        };
        self.queue.lock().done(key, outcome, now.mono);
        None
    }

    fn on_plan_done(&self, in_flight: &mut InFlight, outcome: Result<(Id, Outcome), JoinError>) {
        let (id, outcome) = match outcome {
            Ok(outcome) => outcome,
            Err(error) => (error.id(), self.executor.join_error_outcome(error)),
        };
        if let Some(key) = in_flight.keys.remove(&id) {
            let (mut queue, now) = (self.queue.lock(), self.executor.clock.mono());
            queue.record_write(&key, now);
            queue.done(&key, outcome, now);
        }
    }
}
