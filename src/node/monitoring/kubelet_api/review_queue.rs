//! Limits the reviews that clients cause. Anyone who reaches the port can present a token, and the masters serve the
//! review with a node's priority.

use raftsman_util::connection_slots::source_key;
use raftsman_util::keyed_locks::KeyedLocks;
use std::net::IpAddr;
use std::time::Duration;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::{Instant, sleep_until};

/// Between the starts of two decisions. Each review opens a connection, so this also bounds the ports in use.
pub(super) const DECISION_INTERVAL: Duration = Duration::from_millis(20);

/// Each address has one request in the queue at a time, so one that floods the port delays another by one interval.
pub(super) struct ReviewQueue {
    sources: KeyedLocks<IpAddr>,
    next_start: Mutex<Instant>,
}

impl ReviewQueue {
    pub(super) fn new() -> Self {
        Self { sources: KeyedLocks::default(), next_start: Mutex::new(Instant::now()) }
    }

    /// Waits until a decision for `source` may start. Its other requests wait until the guard is dropped.
    pub(super) async fn enter(&self, source: IpAddr) -> OwnedMutexGuard<()> {
        let turn = self.sources.lock(source_key(source)).await;

        let mut next_start = self.next_start.lock().await;
        sleep_until(*next_start).await;
        *next_start = Instant::now() + DECISION_INTERVAL;

        turn
    }
}
