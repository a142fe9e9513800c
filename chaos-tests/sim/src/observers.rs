//! Observers that record what each incarnation of a member exposes: leadership, changes and views.

use crate::invariants::Observation;
use crate::recorder::{Recorder, content, content_at, key, value};
use crate::watchers::changes;
use raftsman_state::View;
use raftsman_store::sim::EntryDigest;
use raftsman_store::sim::{self, Client, SimRng};
use std::time::Duration;

/// How many past changes and log entries to read when a member starts.
const LOOKBACK: u64 = 400;

/// Records the terms in which the member leads.
pub async fn record_leadership(client: Client, recorder: Recorder) {
    let mut leadership = client.watch_leadership();
    loop {
        let now = *leadership.borrow_and_update();
        if let Some(term) = now.leading {
            recorder.record(Observation::Leading { member: client.member(), term });
        }
        if leadership.changed().await.is_err() {
            return;
        }
    }
}

/// Number of trailing log entries that are recorded again on the next read: another incarnation may have had different
/// entries there.
const REREAD_ENTRIES: u64 = 5;

/// Records the member's change history, views and log entries.
pub async fn record_history(client: Client, recorder: Recorder, mut rng: SimRng) {
    let member = client.member();
    let mut after = client.view().revision().saturating_sub(LOOKBACK);
    let mut entries = client.status().applied.saturating_sub(LOOKBACK);

    loop {
        let view = client.view();
        match changes(&view, after) {
            Some(new_changes) => {
                for change in new_changes {
                    let value = (!change.deleted).then(|| value(&change.object));
                    recorder.record(Observation::Change {
                        member,
                        revision: change.revision,
                        key: key(&change.object),
                        value,
                    });
                }
            }
            // Compacted: resume from the floor.
            None => {
                let floor = floor(&view);
                if floor > after {
                    after = floor;
                    continue;
                }
            }
        }
        after = after.max(view.revision());

        if rng.percent(10) {
            recorder.record(Observation::View { member, revision: view.revision(), content: content(&view) });
        }
        if rng.percent(5) {
            let floor = floor(&view);
            let revision = rng.range(floor..view.revision().max(floor) + 1);
            record_view_at(&client, &recorder, revision);
        }

        if rng.percent(4) {
            // The member keeps running during the read, so entries purged meanwhile are unavailable.
            for EntryDigest { index, term, digest } in client.log(entries).await.unwrap_or_default() {
                recorder.record(Observation::Entry { member, index, term, digest });
                entries = entries.max((index + 1).saturating_sub(REREAD_ENTRIES));
            }
        }

        sim::sleep(Duration::from_millis(rng.range(5..60))).await;
        if client.has_crashed() {
            return;
        }
    }
}

/// The compaction floor: the oldest revision at which every table can be listed.
pub fn floor(view: &View) -> u64 {
    view.tables_after(0).map(|(_, table)| table.floor()).max().unwrap_or(0)
}

/// Records the member's contents at exactly `revision`, which must be at or above its floor.
pub fn record_view_at(client: &Client, recorder: &Recorder, revision: u64) {
    let member = client.member();
    let view = client.view();
    match content_at(&view, revision) {
        Some(content) => recorder.record(Observation::View { member, revision, content }),
        // The floor may have moved since.
        None if revision < floor(&view) => {}
        None => recorder.fail(format!(
            "member {member} cannot list at revision {revision}, although its floor is {}",
            floor(&view)
        )),
    }
}

/// Records the member's retained history and its current view.
pub fn record_all(client: &Client, recorder: &Recorder) {
    let member = client.member();
    let view = client.view();
    let floor = floor(&view);
    for change in changes(&view, floor).unwrap_or_default() {
        let value = (!change.deleted).then(|| value(&change.object));
        recorder.record(Observation::Change { member, revision: change.revision, key: key(&change.object), value });
    }
    recorder.record(Observation::View { member, revision: view.revision(), content: content(&view) });
}
