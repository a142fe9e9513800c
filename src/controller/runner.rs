//! The controller manager's run loop on the leader: maps changes to keys, plans from Views and writes through the
//! executor.
//!
//! Each controller has its own worker, so none waits for another's plans or writes and failures stay isolated. Changes
//! are dispatched to controllers sequentially, except that each urgent or blocking controller has its own dispatcher.

use crate::dispatcher::Dispatcher;
use crate::events::EventRecorder;
use crate::plan_executor::PlanExecutor;
use crate::resync_gate::ResyncGate;
use crate::worker::Worker;
use crate::{Clock, Controller, Executor, ViewSource};
use raftsman_util::panic_guard;
use std::sync::Arc;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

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
        let shared_gate = ResyncGate::default();
        let worker = |controller: Arc<dyn Controller>| {
            let (views, executor, clock, recorder) = (views.clone(), executor.clone(), clock.clone(), recorder.clone());
            let plan_executor = PlanExecutor::new(controller.name(), views, executor, clock, recorder, limits.actions);
            let gate = if controller.is_urgent() { ResyncGate::default() } else { shared_gate.clone() };
            Arc::new(Worker::new(controller, plan_executor, gate, limits.plans))
        };
        Self { workers: controllers.into_iter().map(worker).collect(), views }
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
        for workers in separate.into_iter().map(|worker| vec![worker]).chain([shared]) {
            let dispatcher = Dispatcher::new(workers, self.views.clone(), start_revision);
            dispatchers.spawn(async move { panic_guard::restart_on_panic("controllers", || dispatcher.run()).await });
        }
        let mut workers = JoinSet::new();
        for worker in self.workers {
            workers.spawn(async move { panic_guard::restart_on_panic(worker.name(), || worker.run()).await });
        }
        tokio::select! {
            () = cancel.cancelled() => {}
            _ = dispatchers.join_next() => {}
        }
        dispatchers.shutdown().await;
        workers.shutdown().await;
    }
}
