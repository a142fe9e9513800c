//! Audit metrics, under upstream's names.

use super::policy::Level;
use std::fmt::Write as _;
use std::sync::atomic::{AtomicU64, Ordering};

/// The backends that can drop events.
const PLUGINS: [&str; 3] = ["buffered", "log", "webhook"];

#[derive(Debug, Default)]
pub(super) struct AuditMetrics {
    events: AtomicU64,
    levels: [AtomicU64; Level::ALL.len()],
    dropped: [AtomicU64; PLUGINS.len()],
}

impl AuditMetrics {
    pub(super) fn record_event(&self) {
        self.events.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a request by the level that the policy assigned.
    pub(super) fn record_level(&self, level: Level) {
        let entry = Level::ALL.iter().zip(&self.levels).find(|(candidate, _)| **candidate == level);
        if let Some((_, count)) = entry {
            count.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Counts events that a backend dropped.
    pub(super) fn record_dropped(&self, plugin: &str, events: usize) {
        let entry = PLUGINS.iter().zip(&self.dropped).find(|(candidate, _)| **candidate == plugin);
        if let Some((_, count)) = entry {
            count.fetch_add(events as u64, Ordering::Relaxed);
        }
    }

    /// Renders the metrics in the Prometheus text format.
    pub(super) fn render(&self) -> String {
        let mut out = String::new();
        let header = |name: &str, help: &str| format!("# HELP {name} {help}\n# TYPE {name} counter\n");
        let (events, dropped, levels) = (
            header("apiserver_audit_event_total", "Number of audit events generated."),
            header(
                "apiserver_audit_error_total",
                "Number of audit events dropped because the queue was full (buffered) or a backend failed.",
            ),
            header("apiserver_audit_level_total", "Number of requests by audit policy level."),
        );
        let read = |count: &AtomicU64| count.load(Ordering::Relaxed);
        let _ = writeln!(out, "{events}apiserver_audit_event_total {}", read(&self.events));
        out += &dropped;
        for (plugin, count) in PLUGINS.iter().zip(&self.dropped) {
            let _ = writeln!(out, "apiserver_audit_error_total{{plugin=\"{plugin}\"}} {}", read(count));
        }
        out += &levels;
        for (level, count) in Level::ALL.iter().zip(&self.levels) {
            let _ = writeln!(out, "apiserver_audit_level_total{{level=\"{}\"}} {}", level.as_str(), read(count));
        }
        out
    }
}
