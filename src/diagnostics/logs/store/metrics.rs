//! Metrics of collection, retention and replication.

use raftsman_util::metrics::{Counter, Registry};

pub(crate) struct Metrics {
    registry: Registry,
    pub collected: Counter,
    pub gaps: Counter,
    pub write_errors: Counter,
    pub removed_segments: Counter,
    pub sent: Counter,
    pub received: Counter,
}

impl Metrics {
    pub(super) fn new() -> Self {
        let mut registry = Registry::default();
        Self {
            collected: registry.counter("raftsman_logs_collected_records_total", "Log records collected on this host."),
            gaps: registry
                .counter("raftsman_logs_gaps_total", "Times that lines were lost before they were collected."),
            write_errors: registry.counter("raftsman_logs_write_errors_total", "Failed writes to the log store."),
            removed_segments: registry
                .counter("raftsman_logs_removed_segments_total", "Log files removed by retention."),
            sent: registry.counter("raftsman_logs_copied_bytes_total", "Compressed bytes of logs copied to a master."),
            received: registry
                .counter("raftsman_logs_received_bytes_total", "Compressed bytes of logs from other hosts."),
            registry,
        }
    }

    pub(super) fn encode(&self, used: u64, limit: u64, streams: usize) -> String {
        let mut current = Registry::default();
        current.const_gauge("raftsman_logs_used_bytes", "Bytes that logs count against their limit.", used);
        current.const_gauge("raftsman_logs_limit_bytes", "Bytes beyond which old logs are removed.", limit);
        current.const_gauge("raftsman_logs_streams", "Log streams that this host holds.", streams as u64);
        [self.registry.encode(), current.encode()].concat()
    }
}
