//! Records when the leader has a quorum. A partitioned leader keeps its term if the others cannot elect a successor,
//! and what it decided meanwhile commits afterwards, so it must not mistake its own isolation for the loss of nodes.

use raftsman_controllers::HeartbeatTable;
use raftsman_reconciler::Clock;
use raftsman_state::store::Store;
use std::time::Duration;

/// Well below the gap that [`HeartbeatTable::quorum_since`] tolerates.
const CONFIRM_INTERVAL: Duration = Duration::from_millis(250);

/// Runs until it is dropped at the end of the term.
pub async fn monitor(store: &dyn Store, heartbeats: &HeartbeatTable, clock: &dyn Clock) {
    // A quorum has just elected this member.
    heartbeats.record_quorum(clock.mono());

    loop {
        tokio::time::sleep(CONFIRM_INTERVAL).await;
        let now = clock.mono();
        // Raft's heartbeats usually show the quorum, which saves a round.
        if let Some(age) = store.lease_age().filter(|age| *age < CONFIRM_INTERVAL) {
            heartbeats.record_quorum(now.saturating_sub(age));
        } else if store.confirm_leadership().await.is_ok() {
            heartbeats.record_quorum(clock.mono());
        }
    }
}
