//! Limits the reviews that clients cause. Anyone who reaches the port can present a token, and the masters serve the
//! review with a node's priority.

use parking_lot::Mutex;
use raftsman_util::connection_slots::source_key;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};
use tokio::time::{Instant, sleep_until};

/// Between the starts of two decisions. Each review opens a connection, so this also bounds the ports in use.
pub(super) const DECISION_INTERVAL: Duration = Duration::from_millis(20);

/// Each address has one request in the queue at a time, so one that floods the port delays another by one interval.
pub(super) struct ReviewQueue {
    sources: Mutex<HashMap<IpAddr, Weak<AsyncMutex<()>>>>,
    next_start: AsyncMutex<Instant>,
}

impl ReviewQueue {
    pub(super) fn new() -> Self {
        Self { sources: Mutex::default(), next_start: AsyncMutex::new(Instant::now()) }
    }

    /// Waits until a decision for `source` may start. Its other requests wait until the guard is dropped.
    pub(super) async fn enter(&self, source: IpAddr) -> OwnedMutexGuard<()> {
        let turn = self.source_lock(source).lock_owned().await;
        let mut next_start = self.next_start.lock().await;
        sleep_until(*next_start).await;
        *next_start = Instant::now() + DECISION_INTERVAL;
        turn
    }

    fn source_lock(&self, source: IpAddr) -> Arc<AsyncMutex<()>> {
        let mut sources = self.sources.lock();
        sources.retain(|_, lock| lock.strong_count() > 0);
        let entry = sources.entry(source_key(source)).or_default();
        let lock = entry.upgrade().unwrap_or_default();
        *entry = Arc::downgrade(&lock);
        lock
    }
}
