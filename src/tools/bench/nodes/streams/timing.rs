//! When a simulated node sends heartbeats and calls `Renew`. Follows the agent's `stream/heartbeat.rs` and
//! `fencing/ledger.rs`.

use raftsman_api::heartbeat::{self, FALLBACK_AFTER, FALLBACK_HOLD_DOWN, MIN_INTERVAL};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::time::Instant;

/// Real nodes do not share a clock. NTP keeps theirs about this close to each other.
const CLOCK_SPREAD: Duration = Duration::from_millis(10);

/// A node's wall clock.
pub(super) struct WallClock {
    offset: Duration,
}

impl WallClock {
    pub(super) fn with_random_offset() -> Self {
        Self { offset: CLOCK_SPREAD.mul_f64(rand::random()) }
    }

    /// The time until the next heartbeat at the shortest interval.
    pub(super) fn aligned_delay(&self) -> Duration {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default() + self.offset;

        heartbeat::aligned_delay(now)
    }
}

/// The leader's responses to a node's heartbeats and calls of `Renew`.
pub(super) struct Renewals {
    /// The heartbeat interval in the last response.
    pub(super) interval: Duration,
    last_renewal: Option<Instant>,
    last_heartbeat: Option<Instant>,
    last_late_ack: Instant,
}

impl Renewals {
    pub(super) fn new() -> Self {
        Self { interval: MIN_INTERVAL, last_renewal: None, last_heartbeat: None, last_late_ack: Instant::now() }
    }

    pub(super) fn renewed(&mut self, sent: Instant, interval: Duration) {
        self.last_renewal = self.last_renewal.max(Some(sent));
        self.interval = interval;
    }

    pub(super) fn heartbeat_acknowledged(&mut self, sent: Instant, interval: Duration) {
        if self.last_heartbeat.is_none_or(|previous| previous.elapsed() >= FALLBACK_AFTER) {
            self.last_late_ack = Instant::now();
        }

        self.last_heartbeat = Some(sent);
        self.renewed(sent, interval);
    }

    /// When the node has to call `Renew`, unless a heartbeat is acknowledged first; `None` if it has to now.
    pub(super) fn fallback_at(&self) -> Option<Instant> {
        let fallback_at = match heartbeat::renewal_fallback_after(self.interval) {
            Some(max_age) => self.last_renewal? + max_age,
            None if self.last_late_ack.elapsed() < FALLBACK_HOLD_DOWN => return None,
            None => self.last_heartbeat? + FALLBACK_AFTER,
        };

        (Instant::now() < fallback_at).then_some(fallback_at)
    }
}
