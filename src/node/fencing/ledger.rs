//! A witness's record of the vouches that it gave. A vouch extends a peer's fencing lease while no leader responds; see
//! docs/fencing.md. Pure: time is passed in.

use raftsman_api::heartbeat;
use std::collections::HashMap;
use std::time::Duration;

/// When this node last vouched for each other node. It is kept in memory only: a restarted agent assumes that it vouched for
/// all of them at its start.
#[derive(Debug)]
pub struct VouchLedger {
    started: Duration,
    last_vouch: HashMap<String, Duration>,
    last_renewal: Option<Duration>,
    /// The interval of this node's heartbeats and renewals.
    interval: Duration,
}

impl VouchLedger {
    pub fn new(now: Duration) -> Self {
        Self { started: now, last_vouch: HashMap::new(), last_renewal: None, interval: heartbeat::MIN_INTERVAL }
    }

    pub fn interval(&self) -> Duration {
        self.interval
    }

    pub fn set_interval(&mut self, interval: Duration) {
        self.interval = interval;
    }

    /// Whether heartbeats renew the lease in time, so that the node need not call `Renew`.
    pub fn is_renewed_by_heartbeats(&self, now: Duration) -> bool {
        heartbeat::renewal_fallback_after(self.interval).is_some_and(|max_age| self.has_renewal_within(max_age, now))
    }

    fn has_renewal_within(&self, max_age: Duration, now: Duration) -> bool {
        self.last_renewal.is_some_and(|sent| now.saturating_sub(sent) < max_age)
    }

    /// A leader acknowledged this node's own renewal of time `sent`.
    pub fn leader_responded(&mut self, sent: Duration) {
        self.last_renewal = self.last_renewal.max(Some(sent));
    }

    /// Whether this node reaches a leader.
    pub fn has_leader(&self, now: Duration) -> bool {
        self.has_renewal_within(heartbeat::overdue_after(self.interval), now)
    }

    /// Vouches for `node`, unless this node reaches a leader: then `node` is the one that is cut off, and its pods should move.
    pub fn vouch(&mut self, node: &str, now: Duration) -> bool {
        let granted = !self.has_leader(now);
        if granted {
            let last = self.last_vouch.entry(node.to_owned()).or_default();
            *last = now.max(*last);
        }
        granted
    }

    /// For how long this node has certainly not vouched for `node`.
    pub fn silent_for(&self, node: &str, now: Duration) -> Duration {
        now.saturating_sub(self.last_vouch.get(node).copied().unwrap_or(self.started))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leader_timeout_and_fallback_follow_the_interval() {
        for (interval, age, has_leader, is_renewed) in [
            (1, 1, true, false),
            (1, 2, false, false),
            (10, 10, true, true),
            (10, 11, false, true),
            (10, 15, false, false),
        ] {
            let mut ledger = VouchLedger::new(Duration::ZERO);
            ledger.leader_responded(Duration::ZERO);
            ledger.set_interval(Duration::from_secs(interval));
            let now = Duration::from_secs(age);
            assert_eq!((ledger.has_leader(now), ledger.is_renewed_by_heartbeats(now)), (has_leader, is_renewed));
            assert_eq!(ledger.vouch("n2", now), !has_leader);
        }
    }
}
