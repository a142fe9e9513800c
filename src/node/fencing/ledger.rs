//! A witness's record of the vouches that it gave. A vouch extends a peer's fencing lease while no leader responds; see
//! docs/fencing.md. Pure: time is passed in.

use std::collections::HashMap;
use std::time::Duration;

/// A node whose newest acknowledged renewal was sent this long ago has lost the leader. Renewals go out every second.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

/// When this node last vouched for each other node. It is kept in memory only: a restarted agent assumes that it vouched for
/// all of them at its start.
#[derive(Debug)]
pub struct VouchLedger {
    started: Duration,
    last_vouch: HashMap<String, Duration>,
    last_renewal: Option<Duration>,
}

impl VouchLedger {
    pub fn new(now: Duration) -> Self {
        Self { started: now, last_vouch: HashMap::new(), last_renewal: None }
    }

    /// A leader acknowledged this node's own renewal of time `sent`.
    pub fn leader_responded(&mut self, sent: Duration) {
        self.last_renewal = self.last_renewal.max(Some(sent));
    }

    /// Whether this node reaches a leader.
    pub fn has_leader(&self, now: Duration) -> bool {
        self.last_renewal.is_some_and(|sent| now.saturating_sub(sent) < LEADER_TIMEOUT)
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
