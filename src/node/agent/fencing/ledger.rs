//! A witness's record of the vouches that it gave. A vouch extends a peer's fencing lease while no leader responds; see
//! [`raftsman_api::fencing`]. Pure: time is passed in.

use raftsman_api::heartbeat::{self, FALLBACK_AFTER, FALLBACK_HOLD_DOWN};
use std::collections::HashMap;
use std::time::Duration;

/// When this node last vouched for each other node. It is kept in memory only: a restarted agent assumes that it vouched for
/// all of them at its start.
#[derive(Debug)]
pub struct VouchLedger {
    started: Duration,
    last_vouch: HashMap<String, Duration>,
    last_renewal: Option<Duration>,
    /// When the last heartbeat that renewed the lease was sent.
    last_heartbeat: Option<Duration>,
    /// When a heartbeat was last acknowledged too late.
    last_late_ack: Duration,
    /// The interval of this node's heartbeats and renewals.
    interval: Duration,
}

impl VouchLedger {
    pub fn new(now: Duration) -> Self {
        Self {
            started: now,
            last_vouch: HashMap::new(),
            last_renewal: None,
            last_heartbeat: None,
            last_late_ack: now,
            interval: heartbeat::MIN_INTERVAL,
        }
    }

    pub fn interval(&self) -> Duration {
        self.interval
    }

    pub fn set_interval(&mut self, interval: Duration) {
        self.interval = interval;
    }

    /// The time until the node has to call `Renew`, unless a heartbeat is acknowledged first; `None` if it has to now.
    pub fn time_until_fallback(&self, now: Duration) -> Option<Duration> {
        let fallback_at = match heartbeat::renewal_fallback_after(self.interval) {
            Some(max_age) => self.last_renewal? + max_age,
            None if now < self.last_late_ack + FALLBACK_HOLD_DOWN => return None,
            None => self.last_heartbeat? + FALLBACK_AFTER,
        };

        (now < fallback_at).then(|| fallback_at - now)
    }

    /// The leader's acknowledgement of a heartbeat of time `sent` arrived at `now`.
    pub fn heartbeat_acknowledged(&mut self, sent: Duration, now: Duration) {
        if self.last_heartbeat.is_none_or(|previous| now >= previous + FALLBACK_AFTER) {
            self.last_late_ack = now;
        }

        self.last_heartbeat = self.last_heartbeat.max(Some(sent));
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
            assert_eq!((ledger.has_leader(now), ledger.time_until_fallback(now).is_some()), (has_leader, is_renewed));
            assert_eq!(ledger.vouch("n2", now), !has_leader);
        }
    }

    #[test]
    fn fallback_begins_with_a_late_acknowledgement_and_ends_after_the_hold_down() {
        let millis = Duration::from_millis;
        let mut ledger = VouchLedger::new(Duration::ZERO);

        for second in 0..20 {
            let sent = Duration::from_secs(second);
            let now = sent + if second == 10 { millis(200) } else { millis(20) };
            ledger.heartbeat_acknowledged(sent, now);

            let is_held_down = matches!(second, 0..5 | 10..16);
            assert_eq!(ledger.time_until_fallback(now), (!is_held_down).then_some(millis(1180)), "at {now:?}");
        }

        // A successful call says nothing about the stream.
        ledger.leader_responded(millis(20_100));
        assert_eq!(ledger.time_until_fallback(millis(20_199)), Some(millis(1)));
        assert_eq!(ledger.time_until_fallback(millis(20_200)), None);
    }
}
