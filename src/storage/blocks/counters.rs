//! What a copy has done, for metrics.

use std::time::Duration;

/// Totals since the copy was opened. Reads and writes are those of attachments on this node that succeeded.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counters {
    pub reads: u64,
    pub read_bytes: u64,
    pub writes: u64,
    pub written_bytes: u64,
    /// The sum of the writes' latencies.
    pub write_time: Duration,
    pub rebuild_sent_bytes: u64,
    pub rebuild_received_bytes: u64,
    pub repaired_blocks: u64,
}
