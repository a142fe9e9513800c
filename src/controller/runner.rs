//! The controller manager's run loop on the leader: maps changes to keys, plans from Views and writes through the
//! executor.
//!
//! Each controller has its own worker, so none waits for another's plans or writes and failures stay isolated. Changes
//! are dispatched to controllers sequentially, with a separate dispatcher for the urgent ones.

use crate::events::EventRecorder;
use crate::plan_executor::PlanExecutor;
use crate::worker::Worker;
use crate::{Clock, Controller, Executor, ViewSource};
use raftsman_state::Change;
use raftsman_util::panic_guard;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// Concurrency limits per controller.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Plans in flight.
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
        let worker = |controller: Arc<dyn Controller>| {
            let (views, executor, clock, recorder) = (views.clone(), executor.clone(), clock.clone(), recorder.clone());
            let plan_executor = PlanExecutor::new(controller.name(), views, executor, clock, recorder, limits.actions);
            Arc::new(Worker::new(controller, plan_executor, limits.plans))
        };
        Self { workers: controllers.into_iter().map(worker).collect(), views }
    }

    /// Runs until `cancel` fires or the View source closes. Writes in flight are then abandoned: their term fences
    /// them.
    pub async fn run(self, cancel: CancellationToken) {
        // Read before any controller lists its keys, so that no change is missed.
        let start_revision = self.views.view().revision();
        let (urgent, others): (Vec<Arc<Worker>>, Vec<Arc<Worker>>) =
            self.workers.iter().cloned().partition(|worker| worker.is_urgent());
        let mut dispatchers = JoinSet::new();
        for workers in [urgent, others] {
            let dispatcher = Dispatcher { workers, views: self.views.clone(), cursor: AtomicU64::new(start_revision) };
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

/// Delivers changes to a group of workers, one worker after another.
struct Dispatcher {
    workers: Vec<Arc<Worker>>,
    views: Arc<dyn ViewSource>,
    cursor: AtomicU64,
}

impl Dispatcher {
    /// Runs until the View source closes.
    async fn run(&self) {
        let mut revisions = self.views.revisions();
        loop {
            revisions.borrow_and_update();
            self.dispatch();
            if revisions.changed().await.is_err() {
                return;
            }
        }
    }

    /// Delivers the changes since the last call; queues all keys if those changes were compacted.
    fn dispatch(&self) {
        let view = self.views.view();
        let after = self.cursor.load(Ordering::Relaxed);
        if view.revision() == after {
            return;
        }
        let mut changes: Vec<&Arc<Change>> = Vec::new();
        let mut compacted = false;
        for (resource, _) in view.tables_after(after) {
            match view.changes_after(resource, after) {
                Ok(recent) => changes.extend(recent),
                Err(_) => compacted = true,
            }
        }
        if compacted {
            tracing::info!(revision = after, "changes were compacted; resyncing all keys");
            self.workers.iter().for_each(|worker| worker.enqueue_all());
        } else {
            self.workers.iter().for_each(|worker| worker.enqueue_changes(&changes, &view));
        }
        self.cursor.store(view.revision(), Ordering::Relaxed);
    }
}
