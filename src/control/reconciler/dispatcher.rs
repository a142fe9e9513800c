//! Reads the changes of each new View and delivers them to the workers that watch their resources.

use crate::ViewSource;
use crate::worker::Worker;
use raftsman_state::{Change, Resource, View};
use raftsman_util::panic_guard;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// A new leader first handles what its predecessor was working on: the newest changes of each resource, up to this
/// many. The resync finds the rest.
const REPLAYED_CHANGES: usize = 128;
/// Changes that are more revisions old than this are not replayed.
const REPLAYED_REVISIONS: u64 = 10_000;

/// Delivers changes to a group of workers, one worker after another.
pub(crate) struct Dispatcher {
    workers: Vec<Arc<Worker>>,
    views: Arc<dyn ViewSource>,
    /// The revision at which the runner started.
    start: u64,
    /// The changes from `start` up to this revision have been delivered.
    cursor: AtomicU64,
}

/// The changes of one resource, oldest first; `None` if they were compacted.
pub(crate) type ResourceChanges = (Resource, Option<Vec<Arc<Change>>>);

impl Dispatcher {
    pub fn new(workers: Vec<Arc<Worker>>, views: Arc<dyn ViewSource>, revision: u64) -> Self {
        Self { workers, views, start: revision, cursor: AtomicU64::new(revision) }
    }

    /// Delivers the last changes before the start, on a blocking thread. May run concurrently with [`Self::run`].
    pub async fn replay(&self) {
        let view = self.views.view();
        self.deliver_blocking(self.recent_changes(&view), view).await;
    }

    /// Runs until the View source closes.
    pub async fn run(&self) {
        let mut revisions = self.views.revisions();
        loop {
            revisions.borrow_and_update();

            let view = self.views.view();
            let revision = view.revision();
            let changes = new_changes(&view, self.cursor.load(Ordering::Relaxed), |resource| self.is_watched(resource));
            self.deliver(changes, view).await;
            self.cursor.store(revision, Ordering::Relaxed);

            if revisions.changed().await.is_err() {
                return;
            }
        }
    }

    fn is_watched(&self, resource: &Resource) -> bool {
        self.workers.iter().any(|worker| worker.controller().watches(resource))
    }

    /// The last changes up to the start.
    fn recent_changes(&self, view: &View) -> Vec<ResourceChanges> {
        let mut all = Vec::new();
        for (resource, table) in view.tables().filter(|(resource, _)| self.is_watched(resource)) {
            let after = self.start.saturating_sub(REPLAYED_REVISIONS).max(table.floor());
            let Ok(changes) = table.changes_after(after) else { continue };
            let newest = changes.rev().filter(|change| change.revision <= self.start).take(REPLAYED_CHANGES);
            let mut changes: Vec<Arc<Change>> = newest.cloned().collect();
            changes.reverse();
            all.push((resource.clone(), Some(changes)));
        }
        all
    }

    async fn deliver(&self, changes: Vec<ResourceChanges>, view: View) {
        if changes.is_empty() {
            return;
        }
        if !self.workers.iter().any(|worker| worker.controller().may_block()) {
            return self.workers.iter().for_each(|worker| worker.enqueue_changes(&changes, &view));
        }
        self.deliver_blocking(changes, view).await;
    }

    async fn deliver_blocking(&self, changes: Vec<ResourceChanges>, view: View) {
        let workers = self.workers.clone();
        let enqueue = move || workers.iter().for_each(|worker| worker.enqueue_changes(&changes, &view));
        if panic_guard::try_catch_blocking(enqueue).await.is_err() {
            self.workers.iter().for_each(|worker| worker.request_resync());
        }
    }
}

/// The changes of the watched resources after `cursor`.
fn new_changes(view: &View, cursor: u64, is_watched: impl Fn(&Resource) -> bool) -> Vec<ResourceChanges> {
    let mut all = Vec::new();
    for (resource, table) in view.tables_after(cursor) {
        // Deleting a CRD raises its resource's floor past the cursor, which alone must not cause a resync.
        if table.has_changed_after(cursor) && is_watched(resource) {
            let changes = table.changes_after(cursor).ok().map(|changes| changes.cloned().collect::<Vec<_>>());
            if changes.is_none() {
                tracing::info!(%resource, revision = cursor, "changes were compacted; resyncing their controllers");
            }
            all.push((resource.clone(), changes));
        }
    }

    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::objects::CONFIG_MAPS;
    use crate::testing::Cluster;
    use raftsman_state::{Op, Txn};
    use serde_json::json;

    #[test]
    fn compaction_causes_a_resync_only_if_it_drops_an_undelivered_change() {
        let mut cluster = Cluster::default();
        let object =
            |kind: &str| json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": "a", "namespace": "x"}});
        let revision = cluster.put(object("ConfigMap")).revision;
        cluster.put(object("Secret"));
        let ops = vec![Op::Compact { resource: CONFIG_MAPS.clone(), floor: u64::MAX }];
        cluster.state.apply(1, &Txn { ops, ..Txn::default() });
        let view = cluster.view();
        let resyncs = |cursor: u64| new_changes(&view, cursor, |_| true).iter().any(|(_, changes)| changes.is_none());
        assert!(!resyncs(revision));
        assert!(resyncs(revision - 1));
    }
}
