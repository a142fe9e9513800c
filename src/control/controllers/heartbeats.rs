//! Node heartbeats, kept in the leader's memory.

use raftsman_api::heartbeat;
use std::collections::{BTreeMap, HashMap};
use std::sync::{PoisonError, RwLock};
use std::time::Duration;

/// Heartbeat times on the clock of [`raftsman_reconciler::Now::mono`], where zero is the start of this leadership.
pub trait Heartbeats: Send + Sync + 'static {
    /// The node's last heartbeat; `None` if there was none under this leadership.
    fn last_seen(&self, node: &str) -> Option<Duration>;

    /// When the node's machine last responded to a probe. Only silent nodes are probed.
    fn machine_seen(&self, node: &str) -> Option<Duration>;

    /// Since when the leader has had a quorum, and heartbeats have arrived without a cluster-wide gap. Before that the
    /// leader itself may have been partitioned, so missing heartbeats prove nothing.
    fn receiving_since(&self, now: Duration) -> Duration;

    /// The latest moment before which the node's witnesses have confirmed a full fencing wait without a vouch.
    fn silence_confirmed(&self, node: &str) -> Option<Duration>;

    /// The uptime of this master's process when the leadership began; `None` if unknown.
    fn uptime_before(&self) -> Option<Duration>;

    /// The longest heartbeat interval that a node may be using.
    fn interval(&self) -> Duration;
}

/// Nodes may use an interval for this long after it was last sent to one. Longer than any default grace period, so that
/// a node has either learned the next interval or is lost.
const INTERVAL_RETENTION: Duration = Duration::from_secs(60);

/// A leader that no quorum has confirmed for this long is partitioned or stalled.
const QUORUM_GAP_THRESHOLD: Duration = Duration::from_secs(2);

/// [`Heartbeats`] backed by a table that the heartbeat receiver writes.
#[derive(Debug, Default)]
pub struct HeartbeatTable {
    state: RwLock<TableState>,
    uptime_before: Option<Duration>,
}

#[derive(Debug, Default)]
struct TableState {
    last_seen: HashMap<String, Duration>,
    machine_seen: HashMap<String, Duration>,
    confirmed: HashMap<String, Duration>,
    latest: Duration,
    receiving_since: Duration,
    last_quorum: Option<Duration>,
    quorum_since: Duration,
    /// When each interval was last sent to a node.
    intervals: BTreeMap<Duration, Duration>,
}

impl TableState {
    fn interval(&self) -> Duration {
        self.intervals.last_key_value().map_or(heartbeat::MIN_INTERVAL, |(interval, _)| *interval)
    }

    fn quorum_since(&self, now: Duration) -> Duration {
        let is_in_gap = self.last_quorum.is_some_and(|last| now.saturating_sub(last) >= QUORUM_GAP_THRESHOLD);
        if is_in_gap { now } else { self.quorum_since }
    }
}

impl HeartbeatTable {
    /// An empty table for a leadership that begins when the master's process has run for `uptime`.
    pub fn after_uptime(uptime: Duration) -> Self {
        Self { state: RwLock::default(), uptime_before: Some(uptime) }
    }

    /// Records that the node's witnesses, queried at `queried_at`, confirmed its silence.
    pub fn confirm_silence(&self, node: &str, queried_at: Duration) {
        self.state.write().unwrap_or_else(PoisonError::into_inner).confirmed.insert(node.to_owned(), queried_at);
    }

    /// Records that the machine of a silent node responded to a probe. This is no heartbeat: it renews no lease.
    pub fn record_machine(&self, node: &str, at: Duration) {
        self.state.write().unwrap_or_else(PoisonError::into_inner).machine_seen.insert(node.to_owned(), at);
    }

    /// Records that nodes are told this heartbeat interval. Must precede telling them.
    pub fn record_interval(&self, interval: Duration, at: Duration) {
        let mut state = self.state.write().unwrap_or_else(PoisonError::into_inner);
        state.intervals.retain(|_, sent| at.saturating_sub(*sent) < INTERVAL_RETENTION);
        state.intervals.insert(interval, at);
    }

    /// Records that a quorum has confirmed the leadership.
    pub fn record_quorum(&self, at: Duration) {
        let mut state = self.state.write().unwrap_or_else(PoisonError::into_inner);
        state.quorum_since = state.quorum_since(at);
        state.last_quorum = state.last_quorum.max(Some(at));
    }

    /// Since when the leader has had a quorum without a gap; `now` while it has none.
    pub fn quorum_since(&self, now: Duration) -> Duration {
        self.state.read().unwrap_or_else(PoisonError::into_inner).quorum_since(now)
    }

    /// Records a heartbeat at `at` on the leader's clock. Any message from the node counts, including its status
    /// report.
    pub fn record(&self, node: &str, at: Duration) {
        let mut state = self.state.write().unwrap_or_else(PoisonError::into_inner);

        // If no node's heartbeat arrived in time, most likely the leader was cut off.
        if at.saturating_sub(state.latest) >= heartbeat::overdue_after(state.interval()) {
            state.receiving_since = at;
        }

        state.latest = at.max(state.latest);
        match state.last_seen.get_mut(node) {
            Some(latest) => *latest = at.max(*latest),
            None => {
                state.last_seen.insert(node.to_owned(), at);
            }
        }
    }
}

impl Heartbeats for HeartbeatTable {
    fn last_seen(&self, node: &str) -> Option<Duration> {
        self.state.read().unwrap_or_else(PoisonError::into_inner).last_seen.get(node).copied()
    }

    fn machine_seen(&self, node: &str) -> Option<Duration> {
        self.state.read().unwrap_or_else(PoisonError::into_inner).machine_seen.get(node).copied()
    }

    fn receiving_since(&self, now: Duration) -> Duration {
        let state = self.state.read().unwrap_or_else(PoisonError::into_inner);
        state.receiving_since.max(state.quorum_since(now))
    }

    fn silence_confirmed(&self, node: &str) -> Option<Duration> {
        self.state.read().unwrap_or_else(PoisonError::into_inner).confirmed.get(node).copied()
    }

    fn uptime_before(&self) -> Option<Duration> {
        self.uptime_before
    }

    fn interval(&self) -> Duration {
        self.state.read().unwrap_or_else(PoisonError::into_inner).interval()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interval_grows_at_once_and_shrinks_after_nodes_have_learned_it() {
        let table = HeartbeatTable::default();
        assert_eq!(table.interval(), heartbeat::MIN_INTERVAL);
        for (at, sent, in_use) in [(0, 10, 10), (59, 9, 10), (60, 1, 9), (118, 1, 9), (119, 1, 1), (120, 4, 4)] {
            table.record_interval(Duration::from_secs(sent), Duration::from_secs(at));
            assert_eq!(table.interval(), Duration::from_secs(in_use), "at {at} s");
        }
    }

    #[test]
    fn pause_of_one_interval_is_no_reception_gap() {
        let table = HeartbeatTable::default();
        table.record_interval(heartbeat::MAX_INTERVAL, Duration::ZERO);
        for (at, since) in [(10, 0), (20, 0), (31, 31)] {
            let at = Duration::from_secs(at);
            table.record("n1", at);
            assert_eq!(table.receiving_since(at), Duration::from_secs(since));
        }
    }
}
