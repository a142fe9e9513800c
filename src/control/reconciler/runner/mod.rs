//! The controller manager's run loop on the leader: maps changes to keys, plans from Views and writes through the
//! executor.
//!
//! Each controller has its own worker, so none waits for another's plans or writes and failures stay isolated. Changes
//! are dispatched to controllers sequentially, except that each urgent or blocking controller has its own dispatcher.

use crate::dispatcher::Dispatcher;
use crate::events::EventRecorder;
use crate::objects::PODS;
use crate::plan_executor::PlanExecutor;
use crate::resync_gate::ResyncGate;
use crate::worker::Worker;
use crate::{Clock, Controller, Executor, ViewSource};
use raftsman_state::View;
use raftsman_util::panic_guard;
use raftsman_util::task::SpawnBoxed;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// The first resync of a large cluster occupies a CPU for seconds, so it waits while clients and nodes reconnect.
const RESYNC_DELAY_PER_POD: Duration = Duration::from_micros(20);
const MAX_RESYNC_DELAY: Duration = Duration::from_secs(1);

fn first_resync_delay(view: &View) -> Duration {
    let pods = u32::try_from(view.table(&PODS).map_or(0, |pods| pods.len())).unwrap_or(u32::MAX);
    RESYNC_DELAY_PER_POD.saturating_mul(pods).min(MAX_RESYNC_DELAY)
}

/// Concurrency limits per controller.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Plans in flight. A namespace that has none may exceed this, and a resync has the same number again.
    pub plans: usize,
    /// Actions in flight, across all plans.
    pub actions: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self { plans: 64, actions: 64 }
    }
}

/// Runs all controllers for the duration of one leadership.
pub struct Runner {
    workers: Vec<Arc<Worker>>,
    views: Arc<dyn ViewSource>,
    /// The gate of all controllers that are not urgent.
    shared_gate: ResyncGate,
}

impl Runner {
    pub fn new(
        controllers: Vec<Arc<dyn Controller>>,
        views: Arc<dyn ViewSource>,
        executor: Arc<dyn Executor>,
        clock: Arc<dyn Clock>,
        limits: Limits,
    ) -> Self {
        let recorder = Arc::new(EventRecorder::new(views.clone(), executor.clone(), clock.clone()));
        let shared_gate = ResyncGate::closed();

        let worker = |controller: Arc<dyn Controller>| {
            let views = views.clone();
            let executor = executor.clone();
            let clock = clock.clone();
            let recorder = recorder.clone();
            let plan_executor = PlanExecutor::new(controller.name(), views, executor, clock, recorder, limits.actions);
            let gate = if controller.is_urgent() { ResyncGate::default() } else { shared_gate.clone() };
            Arc::new(Worker::new(controller, plan_executor, gate, limits.plans))
        };

        let workers = controllers.into_iter().map(worker).collect();
        Self { workers, views, shared_gate }
    }

    /// Runs until `cancel` fires or the View source closes. Writes in flight are then abandoned: their term fences
    /// them.
    pub async fn run(self, cancel: CancellationToken) {
        // Read before any controller lists its keys, so that no change is missed.
        let start_revision = self.views.view().revision();

        let is_separate = |worker: &Arc<Worker>| worker.controller().is_urgent() || worker.controller().may_block();
        let (separate, shared): (Vec<Arc<Worker>>, Vec<Arc<Worker>>) =
            self.workers.iter().cloned().partition(is_separate);

        let mut dispatchers = JoinSet::new();
        for worker in separate {
            let is_urgent = worker.controller().is_urgent();
            let dispatcher = Dispatcher::new(vec![worker], self.views.clone(), start_revision);
            dispatchers.spawn_boxed(async move {
                if !is_urgent {
                    dispatcher.replay().await;
                }
                panic_guard::restart_on_panic("controllers", || dispatcher.run()).await;
            });
        }

        let dispatcher = Arc::new(Dispatcher::new(shared, self.views.clone(), start_revision));
        let replayer = dispatcher.clone();
        let gate = self.shared_gate;
        let delay = first_resync_delay(&self.views.view());
        dispatchers.spawn_boxed(async move {
            panic_guard::restart_on_panic("controllers", || dispatcher.run()).await;
        });

        // A separate task, so that new changes do not wait for the replay.
        let mut startup = JoinSet::new();
        startup.spawn_boxed(async move {
            replayer.replay().await;
            tokio::time::sleep(delay).await;
            gate.open();
        });

        let mut workers = JoinSet::new();
        for worker in self.workers {
            workers.spawn_boxed(async move { panic_guard::restart_on_panic(worker.name(), || worker.run()).await });
        }

        tokio::select! {
            () = cancel.cancelled() => {}
            _ = dispatchers.join_next() => {}
        }

        startup.shutdown().await;
        dispatchers.shutdown().await;
        workers.shutdown().await;
    }
}

#[cfg(test)]
mod tests;
