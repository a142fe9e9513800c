//! A member's Prometheus metrics.
//!
//! Names follow <https://prometheus.io/docs/practices/naming/>: seconds and bytes as units, `_total` for counters.

use raftsman_raft::log::LogObserver;
use raftsman_util::metrics::{Counter, Histogram, Registry};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Upper bucket bounds in seconds, from an fsync on a fast disk to a lost quorum.
const BUCKETS: [f64; 15] =
    [0.000_05, 0.000_1, 0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 5.0];

/// The bounded request queues.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Queue {
    /// Proposals of this member's own clients.
    Proposals,
    /// Other members' proposals, on the leader.
    Forwarded,
    /// Linearizable reads.
    Reads,
}

/// Label values, in the order of [`Queue`].
pub(crate) const QUEUES: [&str; 3] = ["proposals", "forwarded", "reads"];

#[derive(Debug)]
pub(crate) struct Metrics {
    registry: Registry,
    /// From a proposal on this member to its outcome, wherever the leader is.
    pub(crate) proposal: Histogram,
    /// Duration of a linearizable read.
    pub(crate) read: Histogram,
    /// Writing one group to the log, and its fsync.
    pub(crate) fsync: Histogram,
    /// From a local append until the entry is known to be committed.
    pub(crate) commit: Histogram,
    /// Applying one batch of committed entries.
    pub(crate) apply: Histogram,
    /// Building one snapshot.
    pub(crate) snapshot: Histogram,
    /// Entries written to the log.
    pub(crate) appended: Counter,
    /// Bytes of entries handed to the log.
    pub(crate) logged_bytes: Arc<AtomicU64>,
    /// Entries applied.
    pub(crate) applied: Counter,
    /// AppendEntries requests sent to other members, including empty ones.
    pub(crate) append_requests: Counter,
    /// Number of leader changes observed.
    pub(crate) leader_changes: Counter,
    /// Read rounds to the leader, or from the leader to a quorum. Concurrent reads share one.
    pub(crate) read_rounds: Counter,
    rejected: [Counter; QUEUES.len()],
}

impl Default for Metrics {
    fn default() -> Self {
        let mut registry = Registry::default();
        let help = "Requests refused because a queue was full.";
        let rejected = registry.counter_family("raftsman_store_requests_refused_total", help, ["queue"]);

        Self {
            proposal: registry.histogram(
                "raftsman_store_proposal_duration_seconds",
                "Latency of proposals made on this member, until their outcome is known.",
                &BUCKETS,
            ),
            read: registry.histogram(
                "raftsman_store_read_duration_seconds",
                "Latency of linearizable reads.",
                &BUCKETS,
            ),
            fsync: registry.histogram(
                "raftsman_raft_log_fsync_duration_seconds",
                "Latency of writing one group of entries to the Raft log, including fsync.",
                &BUCKETS,
            ),
            commit: registry.histogram(
                "raftsman_raft_commit_duration_seconds",
                "Latency from appending an entry on this member until it is known to be committed.",
                &BUCKETS,
            ),
            apply: registry.histogram(
                "raftsman_raft_apply_duration_seconds",
                "Latency of applying one batch of entries.",
                &BUCKETS,
            ),
            snapshot: registry.histogram(
                "raftsman_store_snapshot_duration_seconds",
                "Duration of building a snapshot.",
                &BUCKETS,
            ),
            appended: registry.counter("raftsman_raft_log_entries_written_total", "Entries written to the Raft log."),
            applied: registry.counter("raftsman_raft_entries_applied_total", "Entries applied."),
            append_requests: registry
                .counter("raftsman_raft_append_requests_total", "AppendEntries sent, empty ones included."),
            read_rounds: registry
                .counter("raftsman_store_read_rounds_total", "Number of ReadIndex rounds to the leader or a quorum."),
            leader_changes: registry
                .counter("raftsman_raft_leader_changes_total", "Number of leader changes observed."),
            logged_bytes: Arc::default(),
            rejected: QUEUES.map(|queue| rejected.get([queue])),
            registry,
        }
    }
}

impl Metrics {
    /// Counts requests rejected because `queue` was full.
    pub(crate) fn record_rejected(&self, queue: Queue, count: usize) {
        self.rejected[queue as usize].inc_by(count as u64);
    }

    pub(crate) fn encode(&self) -> String {
        // The encoder writes bounds below 0.0001 with an exponent, which would change this label value and so start a
        // new series in Prometheus.
        self.registry.encode().replace(r#"{le="5e-05"}"#, r#"{le="0.00005"}"#)
    }
}

impl LogObserver for Metrics {
    fn queued(&self, bytes: usize) {
        self.logged_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    fn written(&self, entries: u64, duration: Duration) {
        self.fsync.observe_duration(duration);
        self.appended.inc_by(entries);
    }

    fn committed(&self, duration: Duration) {
        self.commit.observe_duration(duration);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_labels_are_plain_decimals() {
        let text = Metrics::default().encode();
        let prefix = "raftsman_store_read_duration_seconds_bucket{le=\"";
        let bounds: Vec<_> = text.lines().filter_map(|line| line.strip_prefix(prefix)?.strip_suffix("\"} 0")).collect();
        let expected = "0.00005 0.0001 0.00025 0.0005 0.001 0.0025 0.005 0.01 0.025 0.05 0.1 0.25 0.5 1 5 +Inf";
        assert_eq!(bounds.join(" "), expected);
    }
}
