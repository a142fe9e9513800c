//! Runs controllers on the leader: keys from changes, plans from Views, writes through the executor.
//!
//! Each controller has a lane of its own: none waits for another's plans or writes, and what goes wrong in one stays there. They
//! hear of changes one after the other, the urgent ones apart from the others.

use crate::events::Scribe;
use crate::hands::Hands;
use crate::lane::Lane;
use crate::{Clock, Controller, Executor, Views, panics};
use raftsman_state::Change;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// How much one controller does at once.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Plans being carried out.
    pub plans: usize,
    /// Actions under way, over all its plans.
    pub actions: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self { plans: 64, actions: 64 }
    }
}

/// All controllers of one leadership. Made when it begins, stopped with it.
pub struct Runner {
    lanes: Vec<Arc<Lane>>,
    views: Arc<dyn Views>,
}

impl Runner {
    /// A runner for these controllers.
    pub fn new(
        controllers: Vec<Arc<dyn Controller>>,
        views: Arc<dyn Views>,
        executor: Arc<dyn Executor>,
        clock: Arc<dyn Clock>,
        limits: Limits,
    ) -> Self {
        let scribe = Arc::new(Scribe::new(views.clone(), executor.clone(), clock.clone()));
        let lane = |controller: Arc<dyn Controller>| {
            let (views, executor, clock, scribe) = (views.clone(), executor.clone(), clock.clone(), scribe.clone());
            let hands = Hands::new(controller.name(), views, executor, clock, scribe, limits.actions);
            Arc::new(Lane::new(controller, hands, limits.plans))
        };
        Self { lanes: controllers.into_iter().map(lane).collect(), views }
    }

    /// Runs until `cancel` fires or no more Views are announced. Writes under way are abandoned then: their term fences them.
    pub async fn run(self, cancel: CancellationToken) {
        // Read before any controller looks at everything: no change falls in between.
        let begun = self.views.view().revision();
        let (urgent, others): (Vec<Arc<Lane>>, Vec<Arc<Lane>>) =
            self.lanes.iter().cloned().partition(|lane| lane.is_urgent());
        let mut ears = JoinSet::new();
        for lanes in [urgent, others] {
            let ear = Ear { lanes, views: self.views.clone(), cursor: AtomicU64::new(begun) };
            ears.spawn(async move { panics::keep("controllers", || ear.follow()).await });
        }
        let mut lanes = JoinSet::new();
        for lane in self.lanes {
            lanes.spawn(async move { panics::keep(lane.name(), || lane.run()).await });
        }
        tokio::select! {
            () = cancel.cancelled() => {}
            _ = ears.join_next() => {}
        }
        ears.shutdown().await;
        lanes.shutdown().await;
    }
}

/// Lanes that hear of changes one after the other.
struct Ear {
    lanes: Vec<Arc<Lane>>,
    views: Arc<dyn Views>,
    cursor: AtomicU64,
}

impl Ear {
    /// Tells them of changes until no more Views are announced.
    async fn follow(&self) {
        let mut revisions = self.views.revisions();
        loop {
            revisions.borrow_and_update();
            self.absorb();
            if revisions.changed().await.is_err() {
                return;
            }
        }
    }

    /// Takes up what changed since the last time; below the floor of history, everything.
    fn absorb(&self) {
        let view = self.views.view();
        let after = self.cursor.load(Ordering::Relaxed);
        if view.revision() == after {
            return;
        }
        let mut changes: Vec<&Arc<Change>> = Vec::new();
        let mut compacted = false;
        for (resource, _) in view.tables_after(after) {
            match view.changes_after(resource, after) {
                Ok(news) => changes.extend(news),
                Err(_) => compacted = true,
            }
        }
        if compacted {
            tracing::info!(revision = after, "changes were compacted: looking at everything again");
            self.lanes.iter().for_each(|lane| lane.look_at_everything());
        } else {
            self.lanes.iter().for_each(|lane| lane.hear(&changes, &view));
        }
        self.cursor.store(view.revision(), Ordering::Relaxed);
    }
}

#[cfg(test)]
#[path = "runner_tests.rs"]
mod tests;
