//! The rate limit of a node's rebuilds and scrubs.

use parking_lot::Mutex;
use raftsman_raft::rt::Instant;
use std::time::Duration;

/// Serves callers in order. Each asks for one small piece at a time, so volumes get equal shares.
pub(crate) struct Throttle {
    bytes_per_second: u64,
    busy_until: Mutex<Option<Instant>>,
}

impl Throttle {
    pub(crate) fn new(bytes_per_second: u64) -> Self {
        Self { bytes_per_second, busy_until: Mutex::new(None) }
    }

    /// Books the bytes, and returns how long the caller must wait for its turn.
    pub(crate) fn book(&self, bytes: u64) -> Duration {
        let cost = Duration::from_nanos(bytes.saturating_mul(1_000_000_000) / self.bytes_per_second);
        let now = Instant::now();

        let mut busy_until = self.busy_until.lock();
        let start = busy_until.map_or(now, |until| until.max(now));
        *busy_until = Some(start + cost);

        start - now
    }
}
