//! The worker loop of one controller: plans keys sequentially and executes the plans concurrently.

use crate::dispatcher::ResourceChanges;
use crate::plan_executor::PlanExecutor;
use crate::queue::{Origin, Outcome, WorkQueue};
use crate::resync_gate::{ResyncGate, Turn};
use crate::{Controller, Failure, Now, Plan, WorkKey, templates};
use futures::FutureExt as _;
use futures::future::{Fuse, FusedFuture as _};
use parking_lot::Mutex;
use raftsman_state::View;
use raftsman_util::fair_queue::FairQueue;
use raftsman_util::panic_guard;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, oneshot};
use tokio::task::{Id, JoinError, JoinSet};
use tracing::{Instrument as _, Span};

/// When the keys that a change affects are unknown, a resync follows after this delay.
const FULL_RESYNC_DELAY: Duration = Duration::from_secs(5);

/// Finished plans start executing after at most this long, even if more keys are ready.
const PLANNING_TIME_SLICE: Duration = Duration::from_millis(5);

/// Requeue delays of at least this length are shortened to end on a multiple of [`TIMER_GRANULARITY`].
const LONG_DELAY: Duration = Duration::from_secs(2);
const TIMER_GRANULARITY: Duration = Duration::from_millis(100);

/// A controller and its work queue.
pub(crate) struct Worker {
    controller: Arc<dyn Controller>,
    executor: Arc<PlanExecutor>,
    queue: Mutex<WorkQueue>,
    wakeup: Notify,
    resync_gate: ResyncGate,
    max_concurrent_plans: usize,
    has_started: AtomicBool,
}

#[derive(Default)]
struct InFlight {
    tasks: JoinSet<Outcome>,
    keys: HashMap<Id, WorkKey>,
}

/// Lets the timers of many keys, such as one per node, share a wake-up. Planning early is harmless: the planner then
/// requeues for the remainder.
fn coalesce(outcome: Outcome, now: Duration) -> Outcome {
    match outcome {
        Outcome::Succeeded(Some(delay)) if delay >= LONG_DELAY => {
            let excess = now.saturating_add(delay).subsec_nanos() % TIMER_GRANULARITY.subsec_nanos();
            Outcome::Succeeded(Some(delay.saturating_sub(Duration::from_nanos(excess.into()))))
        }
        other => other,
    }
}

/// A plan that awaits execution.
struct PendingPlan {
    key: WorkKey,
    plan: Plan,
    /// The span in which it was planned, and is executed.
    span: Span,
}

impl Worker {
    pub fn new(
        controller: Arc<dyn Controller>,
        executor: PlanExecutor,
        resync_gate: ResyncGate,
        max_concurrent_plans: usize,
    ) -> Self {
        Self {
            queue: Mutex::new(WorkQueue::with_metrics(controller.name()).with_limit(max_concurrent_plans)),
            controller,
            executor: Arc::new(executor),
            wakeup: Notify::new(),
            resync_gate,
            max_concurrent_plans,
            has_started: AtomicBool::new(false),
        }
    }

    pub fn name(&self) -> &'static str {
        self.controller.name()
    }

    pub fn controller(&self) -> &dyn Controller {
        &*self.controller
    }

    pub fn request_resync(&self) {
        self.queue.lock().request_resync(Duration::ZERO);
        self.wakeup.notify_one();
    }

    /// Queues the keys that the watched changes affect, and a resync if some of those changes were compacted.
    pub fn enqueue_changes(&self, changes: &[ResourceChanges], view: &View) {
        let mut keys = Vec::new();
        let mut unknown = false;

        for (_, changes) in changes.iter().filter(|(resource, _)| self.controller.watches(resource)) {
            if changes.is_none() {
                self.request_resync();
            }
            for change in changes.iter().flatten() {
                match panic_guard::catch(self.name(), change.key(), || self.controller.affected_keys(change, view)) {
                    Some(affected) => keys.extend(affected),
                    None => unknown = true,
                }
            }
        }

        if keys.is_empty() && !unknown {
            return;
        }

        keys.dedup();
        let mut queue = self.queue.lock();
        keys.into_iter().for_each(|key| queue.add(key));
        if unknown {
            queue.request_resync(self.executor.clock.mono() + FULL_RESYNC_DELAY);
        }
        drop(queue);

        self.wakeup.notify_one();
    }

    /// Processes the queued keys, and between them a resync whenever the gate grants a turn. Never returns.
    pub async fn run(self: &Arc<Self>) {
        if self.has_started.swap(true, Ordering::Relaxed) {
            // A restart after a panic: the keys that were running will never be done.
            *self.queue.lock() = WorkQueue::with_metrics(self.name()).with_limit(self.max_concurrent_plans);
        }

        self.request_resync();
        let mut in_flight = InFlight::default();
        let mut next_turn: Fuse<oneshot::Receiver<Turn>> = Fuse::terminated();

        loop {
            while let Some(outcome) = in_flight.tasks.try_join_next_with_id() {
                self.on_plan_done(&mut in_flight, outcome);
            }

            let (ready, resync, due) = {
                let mut queue = self.queue.lock();
                let now = self.executor.clock.mono();
                queue.promote(now);
                (queue.has_ready(), queue.has_resync_work(), queue.next_due().map(|due| due.saturating_sub(now)))
            };

            if ready {
                self.process_batch(Origin::Trigger, &mut in_flight).await;
            }
            if resync && next_turn.is_terminated() {
                next_turn = self.resync_gate.request().fuse();
            }

            tokio::select! {
                biased; // A steady flow of ready keys must not starve the resync.
                turn = &mut next_turn => {
                    self.process_batch(Origin::Resync, &mut in_flight).await;
                    drop(turn);
                }
                () = std::future::ready(()), if ready => {}
                () = self.wakeup.notified() => {}
                Some(outcome) = in_flight.tasks.join_next_with_id() => self.on_plan_done(&mut in_flight, outcome),
                () = tokio::time::sleep(due.unwrap_or_default()), if due.is_some() => {}
            }
        }
    }

    /// Plans keys for one time slice and starts executing the plans. Planners may be slow, so they run on a blocking
    /// thread.
    async fn process_batch(self: &Arc<Self>, origin: Origin, in_flight: &mut InFlight) {
        let worker = self.clone();
        let plans = match tokio::task::spawn_blocking(move || worker.plan_batch(origin)).await {
            Ok(plans) => plans,
            Err(error) => match error.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                Err(_) => Vec::new(), // The runtime is shutting down.
            },
        };

        for PendingPlan { key, plan, span } in plans {
            let task = in_flight.tasks.spawn(self.executor.clone().execute(plan).instrument(span));
            in_flight.keys.insert(task.id(), key);
        }
    }

    /// The plans that have something to do.
    fn plan_batch(&self, origin: Origin) -> Vec<PendingPlan> {
        let start = Instant::now();
        let mut plans = Vec::new();

        let must_list = origin == Origin::Resync && self.queue.lock().take_resync_request();
        if must_list {
            self.list_keys();
        }

        while start.elapsed() < PLANNING_TIME_SLICE {
            let next = match origin {
                Origin::Trigger => self.queue.lock().pop(),
                Origin::Resync => self.queue.lock().pop_resync(),
            };
            let Some((key, failure)) = next else { break };

            // The error level keeps the span enabled at every log level.
            let span = tracing::error_span!("reconcile", controller = self.name(), %key);
            let plan = span.in_scope(|| self.plan(&key, failure));
            plans.extend(plan.map(|plan| PendingPlan { key, plan, span }));
        }

        plans
    }

    fn list_keys(&self) {
        let view = self.executor.views.view();
        let Some(all) = panic_guard::catch(self.name(), "listing its keys", || self.controller.all_keys(&view)) else {
            return self.queue.lock().request_resync(self.executor.clock.mono() + FULL_RESYNC_DELAY);
        };
        let mut keys = FairQueue::default();
        for key in all {
            let namespace = key.object.namespace.clone();
            keys.push(&namespace, key);
        }
        self.queue.lock().begin_resync(keys);
    }

    /// The plan for a key, if there is something to do.
    fn plan(&self, key: &WorkKey, failure: Option<Arc<Failure>>) -> Option<Plan> {
        let clock = &self.executor.clock;
        let mono = clock.mono();
        let since_last_write = self.queue.lock().last_write(key).map(|at| mono.saturating_sub(at));
        let now = Now { time: clock.time(), mono, seed: clock.seed(), failure, since_last_write };

        // Take a fresh View for every plan, so that a controller sees its own writes.
        let view = self.executor.views.view();
        let outcome = if templates::is_suspended(self.name(), &view, key) {
            Outcome::Succeeded(None)
        } else {
            let plan = panic_guard::catch(self.name(), "planning", || {
                self.controller.plan(&view, key, &now).skip_terminating_namespaces(&view)
            });
            if !self.controller.is_urgent() {
                let end = clock.mono();
                self.queue.lock().record_cost(key, end.saturating_sub(mono), end);
            }

            match plan {
                Some(plan) if !plan.is_empty() => return Some(plan),
                Some(plan) => Outcome::Succeeded(plan.requeue_after),
                None => Outcome::Failed(None),
            }
        };

        self.queue.lock().done(key, coalesce(outcome, mono), mono);
        None
    }

    fn on_plan_done(&self, in_flight: &mut InFlight, outcome: Result<(Id, Outcome), JoinError>) {
        let (id, outcome) = match outcome {
            Ok(outcome) => outcome,
            Err(error) => (error.id(), self.executor.join_error_outcome(error)),
        };
        if let Some(key) = in_flight.keys.remove(&id) {
            let mut queue = self.queue.lock();
            let now = self.executor.clock.mono();
            queue.record_write(&key, now);
            queue.done(&key, coalesce(outcome, now), now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_long_delays_are_coalesced_and_none_is_extended() {
        let ms = Duration::from_millis;
        for (delay, now, expected) in [(5000, 1234, 4966), (5000, 1299, 4901), (5000, 1300, 5000), (66, 6234, 66)] {
            let outcome = coalesce(Outcome::Succeeded(Some(ms(delay))), ms(now));
            assert!(matches!(outcome, Outcome::Succeeded(Some(delay)) if delay == ms(expected)), "{outcome:?}");
        }
    }
}
