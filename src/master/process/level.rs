//! Cluster level negotiation: each member reports the level that its binary supports, and the leader raises the cluster
//! level once all have. A member below the cluster level exits; the store also refuses to apply later entries, with an
//! error that says so.
//!
//! A member that is down holds the level, so that it can return with the binary that it had. That is pointless if its
//! binary is too old to take part, so the level rises without such a member.

use raftsman_state::store::{MemberStatus, Store, StoreError};
use raftsman_state::{View, level};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Between checks, and after a failed write.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How long the level waits for a member whose last binary was too old. Masters that are upgraded together start within
/// this time, and one of them may hold the level.
const OLD_MEMBER_TIMEOUT: Duration = Duration::from_secs(30);

/// Reports and raises the level. Returns only if this binary is too old for the cluster, with the reason.
pub async fn run(store: Arc<dyn Store>, member: u64, supported: u32) -> StoreError {
    let mut revisions = store.revisions();
    let mut leadership = store.leadership();
    let mut last_leading = None;
    let mut leading_since = Instant::now();

    loop {
        revisions.borrow_and_update();
        let leading = leadership.borrow_and_update().leading;
        let view = store.view();
        if std::mem::replace(&mut last_leading, leading) != leading {
            leading_since = Instant::now();
        }

        let required = level::cluster_level(&view);
        if required > supported {
            return StoreError::TooOld { required, supported };
        }

        let all = store.status().members;
        let members = members_that_hold(&view, &all, member, leading_since.elapsed());

        // A stale view may cause a redundant report, which is harmless.
        let txn = level::report(&view, member, supported, env!("CARGO_PKG_VERSION"))
            .or_else(|| level::raise(&view, &members, leading?));
        if let Some(txn) = txn
            && let Err(error) = store.propose(txn).await
        {
            tracing::debug!(%error, "failed to update the member or cluster level; retrying");
            tokio::time::sleep(POLL_INTERVAL).await;
            continue;
        }

        // Revisions are frequent and level changes rare, so rate-limit the checks.
        let changed = async {
            tokio::time::sleep(POLL_INTERVAL).await;
            revisions.changed().await
        };
        let awaits_old_member =
            leading.is_some() && required < supported && all.iter().any(|other| was_too_old(&view, other.id));
        tokio::select! {
            () = tokio::time::sleep(POLL_INTERVAL), if awaits_old_member => {}
            changed = changed => if changed.is_err() { std::future::pending().await },
            changed = leadership.changed() => if changed.is_err() { std::future::pending().await },
        }
    }
}

/// Whether the last binary of `member` is not known to be within the window. Once the cluster is, a member without a
/// record has just joined.
fn was_too_old(view: &View, member: u64) -> bool {
    level::member_level(view, member).unwrap_or_else(|| level::cluster_level(view)) < level::OLDEST_PEER
}

/// The members whose levels limit the cluster's, as the leader sees them after leading for `led_for`.
fn members_that_hold(view: &View, members: &[MemberStatus], leader: u64, led_for: Duration) -> Vec<u64> {
    let holding = members.iter().filter(|member| {
        let silent_for = member.silent_ms.map_or(led_for, Duration::from_millis);
        member.id == leader || silent_for < OLD_MEMBER_TIMEOUT || !was_too_old(view, member.id)
    });

    holding.map(|member| member.id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_state::State;
    use raftsman_state::level::{LEVEL, OLDEST_PEER};
    use raftsman_state::memory::MemoryStore;

    /// The members that hold a cluster at `cluster_level`, whose third member has reported `level` and is silent.
    fn holding(cluster_level: u32, level: Option<u32>, silent_ms: Option<u64>, led_for: Duration) -> Vec<u64> {
        let mut state = State::default();
        state.apply(1, &level::report(&state.view(), 1, cluster_level, "").unwrap());
        state.apply(1, &level::raise(&state.view(), &[1], 1).unwrap());
        for (member, level) in [(1, Some(LEVEL)), (2, Some(LEVEL)), (3, level)] {
            if let Some(level) = level {
                state.apply(1, &level::report(&state.view(), member, level, "").unwrap());
            }
        }

        let members = [(1, None), (2, Some(0)), (3, silent_ms)].map(|(id, silent_ms)| MemberStatus {
            id,
            silent_ms,
            ..MemberStatus::default()
        });
        members_that_hold(&state.view(), &members, 1, led_for)
    }

    #[test]
    fn only_a_silent_member_that_was_too_old_stops_holding_the_level() {
        let old = OLDEST_PEER - 1;
        let long = OLD_MEMBER_TIMEOUT;

        assert_eq!(holding(old, Some(old), None, long), [1, 2]);
        assert_eq!(holding(old, None, None, long), [1, 2]);
        assert_eq!(holding(OLDEST_PEER, Some(old), Some(60_000), long), [1, 2]);

        assert_eq!(holding(old, Some(old), None, long / 2), [1, 2, 3], "it may be starting");
        assert_eq!(holding(old, Some(old), Some(10), long), [1, 2, 3], "it is about to report");
        assert_eq!(holding(OLDEST_PEER, Some(OLDEST_PEER), None, long), [1, 2, 3], "it may return");
        assert_eq!(holding(OLDEST_PEER, None, None, long), [1, 2, 3], "it is joining");
    }

    #[tokio::test]
    async fn single_master_raises_the_level_and_an_older_binary_exits() {
        let store = Arc::new(MemoryStore::default());
        let newer = tokio::spawn(run(store.clone(), 1, 7));
        let mut revisions = store.revisions();
        while level::cluster_level(&store.view()) < 7 {
            revisions.changed().await.unwrap();
        }
        newer.abort();
        let reason = run(store.clone(), 1, 6).await.to_string();
        assert!(reason.contains("level 6") && reason.contains("level, 7"), "{reason}");
        assert_eq!(level::member_level(&store.view(), 1), Some(7), "the older binary must not report its level");
    }
}
