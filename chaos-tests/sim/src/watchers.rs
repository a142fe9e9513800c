//! Simulated watchers: cursors into the change history that move between members.

use crate::invariants::Observation;
use crate::observers::floor;
use crate::recorder::{Recorder, key, value};
use raftsman_state::{Change, Resource};
use raftsman_store::sim::{self, SimRng, World};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// A watch cursor that repeatedly resumes on a random member.
pub struct Watcher {
    pub number: u64,
    pub world: Arc<World>,
    pub recorder: Recorder,
    pub rng: SimRng,
    /// Number of changes per resource that the history must retain.
    pub history: u64,
    /// The last revision that the watcher has seen.
    pub reached: Arc<AtomicU64>,
}

/// All changes in a view after a revision, in order; `None` if some are compacted.
pub fn changes(view: &raftsman_state::View, after: u64) -> Option<Vec<Arc<Change>>> {
    let resources: Vec<Resource> = view.tables_after(after).map(|(resource, _)| resource.clone()).collect();
    let mut merged: Vec<Arc<Change>> = Vec::new();
    for resource in resources {
        // A table that appeared later has nothing before its first change.
        merged.extend(view.changes_after(&resource, after).ok()?.cloned());
    }

    merged.sort_by_key(|change| change.revision);
    Some(merged)
}

impl Watcher {
    pub async fn watch(mut self) {
        let mut after = 0;
        self.recorder.record(Observation::Watching { watcher: self.number, after });

        loop {
            sim::sleep(Duration::from_millis(self.rng.range(1..200))).await;

            let running = self.world.running();
            let Some(client) = self.rng.pick(&running).and_then(|id| self.world.client(*id)) else { continue };
            // As when resuming on another master, wait until the member has reached the cursor's revision.
            let Ok(view) = client.at_least(after, Duration::from_secs(3)).await else { continue };

            let Some(new_changes) = changes(&view, after) else {
                // 410 Gone: relist and resume from the current revision.
                self.check_expired(after, &view, client.member());
                after = view.revision();
                self.recorder.record(Observation::Watching { watcher: self.number, after });
                self.reached.store(after, Ordering::Relaxed);
                continue;
            };

            for change in new_changes {
                after = change.revision;
                self.recorder.record(Observation::Watched {
                    watcher: self.number,
                    member: client.member(),
                    revision: after,
                    key: key(&change.object),
                    value: (!change.deleted).then(|| value(&change.object)),
                });
            }
            self.reached.store(after, Ordering::Relaxed);
        }
    }

    /// Checks that a 410 is justified: the cursor is below the floor and older than the history that must be retained,
    /// regardless of restarts and snapshots.
    fn check_expired(&self, after: u64, view: &raftsman_state::View, member: u64) {
        let floor = floor(view);
        let newest = view.revision();
        if after >= floor || newest - after <= self.history {
            let number = self.number;
            self.recorder.fail(format!(
                "watcher {number} got 410 after {after} from member {member}, which is at {newest} with its floor at {floor}"
            ));
        }
    }
}
