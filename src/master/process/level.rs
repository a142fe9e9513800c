//! Cluster level negotiation: each member reports the level that its binary supports, and the leader raises the cluster
//! level once all have. A member below the cluster level exits; the store also refuses to apply later entries, with an
//! error that says so.

use raftsman_state::level;
use raftsman_state::store::{Store, StoreError};
use std::sync::Arc;
use std::time::Duration;

/// Between checks, and after a failed write.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Reports and raises the level. Returns only if this binary is too old for the cluster, with the reason.
pub async fn run(store: Arc<dyn Store>, member: u64, supported: u32) -> StoreError {
    let mut revisions = store.revisions();
    let mut leadership = store.leadership();

    loop {
        revisions.borrow_and_update();
        let leading = leadership.borrow_and_update().leading;
        let view = store.view();

        let required = level::cluster_level(&view);
        if required > supported {
            return StoreError::TooOld { required, supported };
        }

        // A stale view may cause a redundant report, which is harmless.
        let members: Vec<u64> = store.status().members.iter().map(|member| member.id).collect();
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
        tokio::select! {
            changed = changed => if changed.is_err() { std::future::pending().await },
            changed = leadership.changed() => if changed.is_err() { std::future::pending().await },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_state::memory::MemoryStore;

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
