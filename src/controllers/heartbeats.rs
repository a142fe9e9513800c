//! Signs of life of nodes, in the leader's memory.

use std::collections::HashMap;
use std::sync::{PoisonError, RwLock};
use std::time::Duration;

/// When nodes were last heard of, on the clock of [`crate::Now::mono`] (zero: this leadership's beginning).
pub trait Heartbeats: Send + Sync + 'static {
    /// The last sign of life; `None` if there was none under this leadership.
    fn last_seen(&self, node: &str) -> Option<Duration>;

    /// Since when nodes are heard of without a pause of all. Before that the leader may have been cut off itself: silence
    /// says nothing.
    fn hears_since(&self) -> Duration;

    /// The latest moment before which the node's witnesses have confirmed a full fencing wait without a vouch.
    fn silence_confirmed(&self, node: &str) -> Option<Duration>;

    /// For how long this master's process had run when the leadership began; `None` if that is not known.
    fn uptime_before(&self) -> Option<Duration>;
}

/// Nodes give a sign every second. When none of them has for so long, it is most likely the leader that heard nothing.
const PAUSE: Duration = Duration::from_secs(2);

/// The usual implementation: a table that whoever receives heartbeats writes.
#[derive(Debug, Default)]
pub struct HeartbeatTable {
    heard: RwLock<Heard>,
    uptime_before: Option<Duration>,
}

#[derive(Debug, Default)]
struct Heard {
    of: HashMap<String, Duration>,
    confirmed: HashMap<String, Duration>,
    last: Duration,
    since: Duration,
}

impl HeartbeatTable {
    /// An empty table for a leadership that begins when the master's process has run for `uptime`.
    pub fn after_uptime(uptime: Duration) -> Self {
        Self { heard: RwLock::default(), uptime_before: Some(uptime) }
    }

    /// Records that the node's witnesses, asked at `asked_at`, confirmed its silence.
    pub fn confirm_silence(&self, node: &str, asked_at: Duration) {
        self.heard.write().unwrap_or_else(PoisonError::into_inner).confirmed.insert(node.to_owned(), asked_at);
    }

    /// A node gave a sign of life at this time on the leader's clock. Any message of the node counts, its report too.
    pub fn beat(&self, node: &str, at: Duration) {
        let mut heard = self.heard.write().unwrap_or_else(PoisonError::into_inner);
        if at.saturating_sub(heard.last) >= PAUSE {
            heard.since = at;
        }
        heard.last = at.max(heard.last);
        match heard.of.get_mut(node) {
            Some(last) => *last = at.max(*last),
            None => {
                heard.of.insert(node.to_owned(), at);
            }
        }
    }
}

impl Heartbeats for HeartbeatTable {
    fn last_seen(&self, node: &str) -> Option<Duration> {
        self.heard.read().unwrap_or_else(PoisonError::into_inner).of.get(node).copied()
    }

    fn hears_since(&self) -> Duration {
        self.heard.read().unwrap_or_else(PoisonError::into_inner).since
    }

    fn silence_confirmed(&self, node: &str) -> Option<Duration> {
        self.heard.read().unwrap_or_else(PoisonError::into_inner).confirmed.get(node).copied()
    }

    fn uptime_before(&self) -> Option<Duration> {
        self.uptime_before
    }
}
