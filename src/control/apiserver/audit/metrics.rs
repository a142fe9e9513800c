//! Audit metrics, under upstream's names.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/audit/metrics.go`.

use raftsman_config::audit_policy::Level;
use raftsman_util::metrics::{Counter, Registry};

/// The backends that can drop events.
const PLUGINS: [&str; 3] = ["buffered", "log", "webhook"];

#[derive(Debug)]
pub(super) struct AuditMetrics {
    registry: Registry,
    events: Counter,
    levels: [Counter; Level::ALL.len()],
    dropped: [Counter; PLUGINS.len()],
}

impl Default for AuditMetrics {
    fn default() -> Self {
        let mut registry = Registry::default();
        let events = registry.counter("apiserver_audit_event_total", "Number of audit events generated.");
        let help = "Number of audit events dropped because the queue was full (buffered) or a backend failed.";
        let dropped = registry.counter_family("apiserver_audit_error_total", help, ["plugin"]);
        let help = "Number of requests by audit policy level.";
        let levels = registry.counter_family("apiserver_audit_level_total", help, ["level"]);

        Self {
            registry,
            events,
            levels: Level::ALL.map(|level| levels.get([level.as_str()])),
            dropped: PLUGINS.map(|plugin| dropped.get([plugin])),
        }
    }
}

impl AuditMetrics {
    pub(super) fn record_event(&self) {
        self.events.inc();
    }

    /// Counts a request by the level that the policy assigned.
    pub(super) fn record_level(&self, level: Level) {
        let entry = Level::ALL.iter().zip(&self.levels).find(|(candidate, _)| **candidate == level);
        if let Some((_, count)) = entry {
            count.inc();
        }
    }

    /// Counts events that a backend dropped.
    pub(super) fn record_dropped(&self, plugin: &str, events: usize) {
        let entry = PLUGINS.iter().zip(&self.dropped).find(|(candidate, _)| **candidate == plugin);
        if let Some((_, count)) = entry {
            count.inc_by(events as u64);
        }
    }

    /// Renders the metrics in the Prometheus text format.
    pub(super) fn render(&self) -> String {
        self.registry.encode()
    }
}
