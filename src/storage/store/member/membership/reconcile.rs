//! The leader's membership reconciler: finishes changes that another leader started, and promotes learners that have
//! caught up.

use crate::member::Core;
use crate::member::membership::plan::{has_pending_promotion, plan_reconcile};
use crate::raft::config::Timing;
use crate::rt::{self, Instant};
use raftsman_state::store::ChangeError;
use std::sync::Weak;
use std::time::Duration;

/// Interval for polling a learner's progress.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Runs until the store is dropped.
pub(crate) async fn reconcile_members(core: Weak<Core>) {
    let Some((mut leadership, mut states)) =
        core.upgrade().map(|core| (core.leadership.subscribe(), core.raft_state.subscribe()))
    else {
        return;
    };

    loop {
        let leading = leadership.borrow_and_update().leading.is_some();
        states.borrow_and_update();
        let requeue = match core.upgrade() {
            None => return,
            Some(core) if core.ended.borrow().is_some() => return,
            Some(core) if leading => reconcile_once(&core).await,
            Some(_) => false,
        };

        let changed = async {
            tokio::select! {
                biased;
                changed = leadership.changed() => changed,
                changed = states.changed() => changed,
            }
        };
        let changed = if requeue { rt::timeout(POLL_INTERVAL, changed).await.unwrap_or(Ok(())) } else { changed.await };
        if changed.is_err() {
            return;
        }
    }
}

/// Returns `true` if work remains that needs polling.
async fn reconcile_once(core: &Core) -> bool {
    // A change is in progress; check again afterwards.
    let Ok(_guard) = core.membership_lock.try_lock() else { return true };
    let Ok(raft) = core.raft().cloned() else { return false };

    let reconcile = async {
        core.finish_joint(&raft).await?;
        loop {
            // Only members that respond from now on count as alive.
            let start = Instant::now();
            rt::sleep(Timing::from_profile(core.config.profile).heartbeat_round()).await;
            let (roster, mut membership_id) = core.roster(&raft, start.elapsed()).await?;

            let steps = plan_reconcile(&roster);
            if steps.is_empty() {
                return Ok(has_pending_promotion(&roster));
            }
            if core.check_can_vote(&raft, &steps, &roster).await.is_err() {
                return Ok(true);
            }

            for step in steps {
                tracing::info!(?step, "changing the membership");
                membership_id = core.execute_step(&raft, step, membership_id).await?;
            }
        }
    };

    match reconcile.await {
        Ok(pending) => pending,
        // This also happens to a leader that briefly has not heard from a majority, and no event signals its recovery.
        Err(ChangeError::NotLeader { .. }) => true,
        Err(error) => {
            tracing::warn!(%error, "failed to reconcile the membership");
            true
        }
    }
}
