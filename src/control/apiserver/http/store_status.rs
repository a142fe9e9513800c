//! `/raftsman/v1/status`: this master's view of the store, optionally after waiting for a leader.

use super::Params;
use raftsman_apimachinery::status::Status;
use raftsman_state::store::{Store, StoreStatus};
use std::time::Duration;

/// The longest that a request may wait for a leader (seconds).
const MAX_WAIT_SECONDS: i64 = 10;

/// Returns the store's status. `leaderWithinSeconds` waits at most that long for a leader to be known.
/// `leaderOtherThan` (a member ID) waits for a different one, because right after a leader dies the other members still
/// report it.
///
/// # Errors
///
/// 400 if a parameter is not a number or is out of range.
pub(crate) async fn status(store: &dyn Store, params: &Params) -> Result<StoreStatus, Status> {
    let Some(seconds) = params.number("leaderWithinSeconds")? else {
        return Ok(store.status());
    };
    if !(0..=MAX_WAIT_SECONDS).contains(&seconds) {
        let message = format!("leaderWithinSeconds: {seconds} is out of range: must be 0 to {MAX_WAIT_SECONDS}");
        return Err(Status::bad_request(message));
    }

    let other_than = params.number("leaderOtherThan")?.and_then(|id| u64::try_from(id).ok());
    let mut leadership = store.leadership();
    let elected = leadership.wait_for(|state| state.leader.is_some() && state.leader != other_than);
    // On timeout, the status shows that no such leader was elected.
    let _ = tokio::time::timeout(Duration::from_secs(seconds.unsigned_abs()), elected).await;

    Ok(store.status())
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_state::memory::MemoryStore;
    use raftsman_state::store::Leadership;

    #[tokio::test(start_paused = true)]
    async fn waits_for_a_new_leader_and_no_longer_than_asked() {
        let store = MemoryStore::default();
        let get = |query: &'static str| async { status(&store, &Params::parse(query)).await };
        assert_eq!(get("").await.unwrap().leader, Some(1));
        assert_eq!(get("leaderWithinSeconds=5").await.unwrap().leader, Some(1));

        let elect = async {
            for leader in [None, Some(1), Some(2)] {
                tokio::time::sleep(Duration::from_secs(1)).await;
                store.set_leadership(Leadership { term: 2, leader, leading: None });
            }
        };
        let (after_election, ()) = tokio::join!(get("leaderOtherThan=1&leaderWithinSeconds=5"), elect);
        assert_eq!(after_election.unwrap().leader, Some(2));

        assert_eq!(
            get("leaderOtherThan=2&leaderWithinSeconds=5").await.unwrap().leader,
            Some(2),
            "reports the known leader on timeout"
        );

        for bad in ["leaderWithinSeconds=11", "leaderWithinSeconds=-1", "leaderWithinSeconds=x"] {
            assert_eq!(get(bad).await.unwrap_err().code, 400, "{bad}");
        }
    }
}
