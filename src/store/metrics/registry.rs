//! The metrics of one member.

use crate::metrics::{Histogram, TextEncoder};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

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

#[derive(Debug, Default)]
pub(crate) struct Metrics {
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
    pub(crate) appended: AtomicU64,
    /// Bytes of entries handed to the log.
    pub(crate) logged_bytes: Arc<AtomicU64>,
    /// Entries applied.
    pub(crate) applied: AtomicU64,
    /// AppendEntries requests sent to other members, including empty ones.
    pub(crate) append_requests: AtomicU64,
    /// Number of leader changes observed.
    pub(crate) leader_changes: AtomicU64,
    /// Read rounds to the leader, or from the leader to a quorum. Concurrent reads share one.
    pub(crate) read_rounds: AtomicU64,
    rejected: [AtomicU64; QUEUES.len()],
}

impl Metrics {
    /// Counts requests rejected because `queue` was full.
    pub(crate) fn record_rejected(&self, queue: Queue, count: usize) {
        self.rejected[queue as usize].fetch_add(count as u64, Ordering::Relaxed);
    }

    pub(crate) fn write(&self, text: &mut TextEncoder) {
        let histograms = [
            (
                "raftsman_store_proposal_duration_seconds",
                "Latency of proposals made on this member, until their outcome is known.",
                &self.proposal,
            ),
            ("raftsman_store_read_duration_seconds", "Latency of linearizable reads.", &self.read),
            (
                "raftsman_raft_log_fsync_duration_seconds",
                "Latency of writing one group of entries to the Raft log, including fsync.",
                &self.fsync,
            ),
            (
                "raftsman_raft_commit_duration_seconds",
                "Latency from appending an entry on this member until it is known to be committed.",
                &self.commit,
            ),
            ("raftsman_raft_apply_duration_seconds", "Latency of applying one batch of entries.", &self.apply),
            ("raftsman_store_snapshot_duration_seconds", "Duration of building a snapshot.", &self.snapshot),
        ];
        for (name, help, histogram) in histograms {
            text.histogram(name, help, histogram);
        }
        let counters = [
            ("raftsman_raft_log_entries_written_total", "Entries written to the Raft log.", &self.appended),
            ("raftsman_raft_entries_applied_total", "Entries applied.", &self.applied),
            ("raftsman_raft_append_requests_total", "AppendEntries sent, empty ones included.", &self.append_requests),
            (
                "raftsman_store_read_rounds_total",
                "Number of ReadIndex rounds to the leader or a quorum.",
                &self.read_rounds,
            ),
            ("raftsman_raft_leader_changes_total", "Number of leader changes observed.", &self.leader_changes),
        ];
        for (name, help, counter) in counters {
            text.counter(name, help, counter.load(Ordering::Relaxed));
        }
        let rejected = QUEUES.into_iter().zip(&self.rejected);
        text.counters(
            "raftsman_store_requests_refused_total",
            "Requests refused because a queue was full.",
            "queue",
            rejected.map(|(queue, count)| (queue, count.load(Ordering::Relaxed))),
        );
    }
}
