//! Keeps the scheduler's standby state up to date while this member is a follower.

use raftsman_scheduler::Standby;
use raftsman_state::store::Store;
use raftsman_util::panic_guard;
use std::sync::Arc;
use std::time::Duration;

/// Changes are collected for this long, so that a pod's successive revisions are read only once.
const SYNC_DELAY: Duration = Duration::from_millis(250);

/// Returns when the store shuts down.
pub async fn run(standby: Arc<Standby>, store: Arc<dyn Store>) {
    let (mut revisions, mut leadership) = (store.revisions(), store.leadership());
    loop {
        if leadership.wait_for(|leadership| leadership.leading.is_none()).await.is_err() {
            return;
        }
        tokio::time::sleep(SYNC_DELAY).await;
        revisions.mark_unchanged();
        let (standby, view) = (standby.clone(), store.view());
        if let Err(panicked) = panic_guard::try_catch_blocking(move || standby.follow(&view)).await {
            panicked.record("default-scheduler", "updating the standby");
        }
        if revisions.changed().await.is_err() {
            return;
        }
    }
}
