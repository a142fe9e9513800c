//! Records when the leader has a quorum. A partitioned leader keeps its term if the others cannot elect a successor,
//! and what it decided meanwhile commits afterwards, so it must not mistake its own isolation for the loss of nodes.

use raftsman_controller::Clock;
use raftsman_controllers::HeartbeatTable;
use raftsman_state::store::Store;
use std::time::Duration;

/// Well below the gap that [`HeartbeatTable::quorum_since`] tolerates.
const CONFIRM_INTERVAL: Duration = Duration::from_millis(250);

/// Runs until it is dropped at the end of the term.
pub(super) async fn monitor(store: &dyn Store, heartbeats: &HeartbeatTable, clock: &dyn Clock) {
    // A quorum has just elected this member.
    heartbeats.record_quorum(clock.mono());
    loop {
        tokio::time::sleep(CONFIRM_INTERVAL).await;
        if store.confirm_leadership().await.is_ok() {
            heartbeats.record_quorum(clock.mono());
        }
    }
}
