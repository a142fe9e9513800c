//! Keeps the scheduler's standby state up to date while this member is a follower.

use raftsman_scheduler::Standby;
use raftsman_state::View;
use raftsman_state::store::Store;
use raftsman_util::panic_guard;
use std::sync::Arc;
use std::time::Duration;

/// Changes are collected for this long, so that a pod's successive revisions are read only once.
const SYNC_DELAY: Duration = Duration::from_millis(250);

/// Returns when the store shuts down.
pub async fn run(standby: Arc<Standby>, store: Arc<dyn Store>) {
    follow(store, move |view: &View| standby.follow(view)).await;
}

async fn follow(store: Arc<dyn Store>, sync: impl Fn(&View) + Clone + Send + 'static) {
    // The first pass reads every pod. Before this member has caught up, it would take CPU time from the log's replay
    // and the election, and read pods that the replay then replaces.
    if store.health().wait_for(|health| health.ready).await.is_err() {
        return;
    }

    let mut revisions = store.revisions();
    let mut leadership = store.leadership();

    loop {
        if leadership.wait_for(|leadership| leadership.leading.is_none()).await.is_err() {
            return;
        }

        tokio::time::sleep(SYNC_DELAY).await;
        revisions.mark_unchanged();

        let sync = sync.clone();
        let view = store.view();
        if let Err(panicked) = panic_guard::try_catch_blocking(move || sync(&view)).await {
            panicked.record("default-scheduler", "updating the standby");
        }

        if revisions.changed().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_state::memory::MemoryStore;
    use raftsman_state::store::{Health, Leadership};
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[tokio::test(start_paused = true)]
    async fn first_pass_waits_until_the_member_is_ready() {
        let store = Arc::new(MemoryStore::default());
        let passes = Arc::new(AtomicUsize::new(0));
        store.set_leadership(Leadership::default());
        store.set_health(Health::default());

        let counter = passes.clone();
        tokio::spawn(follow(store.clone(), move |_: &View| {
            counter.fetch_add(1, Ordering::Relaxed);
        }));

        tokio::time::sleep(4 * SYNC_DELAY).await;
        assert_eq!(passes.load(Ordering::Relaxed), 0);

        store.set_health(Health { ready: true, reason: String::new() });
        tokio::time::sleep(4 * SYNC_DELAY).await;
        assert_eq!(passes.load(Ordering::Relaxed), 1);
    }
}
