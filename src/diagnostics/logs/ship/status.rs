//! The status that a host reports for its sinks.

use raftsman_util::metrics::Registry;
use std::time::{Duration, SystemTime};

/// How long a warning names dropped and rejected lines. The metrics keep the counts.
const LOSS_WARNING_PERIOD: Duration = Duration::from_secs(24 * 3600);

/// The state of one sink on one host. The counts are saved with the cursors, so they survive a restart.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SinkStatus {
    pub name: String,
    /// Entries that the destination accepted.
    pub shipped: u64,
    /// Lines that were removed from the host before they were shipped.
    pub dropped: u64,
    /// Entries that the destination refused for good.
    pub rejected: u64,
    /// When `dropped` or `rejected` last rose.
    pub last_loss: Option<SystemTime>,
    /// Lines that wait to be shipped.
    pub pending: u64,
    /// Why the last attempt failed, if it did.
    pub error: Option<String>,
}

impl SinkStatus {
    pub(super) fn warning(&self, now: SystemTime) -> Option<String> {
        let Self { name, dropped, rejected, last_loss, error, .. } = self;
        let is_recent = last_loss.is_some_and(|at| now.duration_since(at).unwrap_or_default() < LOSS_WARNING_PERIOD);
        let problems = [
            error.clone(),
            (is_recent && *dropped > 0).then(|| format!("{dropped} lines were removed before they were shipped")),
            (is_recent && *rejected > 0).then(|| format!("{rejected} entries were rejected")),
        ];
        let problems: Vec<String> = problems.into_iter().flatten().collect();
        (!problems.is_empty()).then(|| format!("log sink {name}: {}", problems.join("; ")))
    }
}

pub(super) fn metrics(sinks: &[SinkStatus]) -> String {
    let series = |value: fn(&SinkStatus) -> u64| -> Vec<([String; 1], u64)> {
        sinks.iter().map(|sink| ([sink.name.clone()], value(sink))).collect()
    };
    let gauges = |value: fn(&SinkStatus) -> u64| {
        series(value).into_iter().map(|(labels, value)| (labels, i64::try_from(value).unwrap_or(i64::MAX)))
    };

    let mut registry = Registry::default();
    registry.const_counters(
        "raftsman_log_sink_shipped_total",
        "Number of log entries that the sink accepted.",
        ["sink"],
        series(|sink| sink.shipped),
    );
    registry.const_counters(
        "raftsman_log_sink_dropped_total",
        "Number of log lines that were removed from the host before they were shipped.",
        ["sink"],
        series(|sink| sink.dropped),
    );
    registry.const_counters(
        "raftsman_log_sink_rejected_total",
        "Number of log entries that the sink refused and that are not sent again.",
        ["sink"],
        series(|sink| sink.rejected),
    );

    registry.const_gauges(
        "raftsman_log_sink_pending_lines",
        "Number of log lines that wait to be shipped.",
        ["sink"],
        gauges(|sink| sink.pending),
    );
    registry.const_gauges(
        "raftsman_log_sink_failing",
        "Whether the last attempt to ship logs failed.",
        ["sink"],
        gauges(|sink| u64::from(sink.error.is_some())),
    );

    registry.encode()
}
