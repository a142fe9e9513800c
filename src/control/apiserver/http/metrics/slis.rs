//! `/metrics/slis`: the results of the health checks.

use crate::http::health::Check;
use raftsman_util::metrics::{Counter, Family, Registry};

pub(crate) struct HealthCheckMetrics {
    registry: Registry,
    /// By check, result and endpoint.
    runs: Family<[&'static str; 3], Counter>,
}

/// The health endpoints.
const ENDPOINTS: [&str; 3] = ["healthz", "livez", "readyz"];

impl Default for HealthCheckMetrics {
    fn default() -> Self {
        let mut registry = Registry::default();
        let help = "Health checks run for requests, by result. Served at /metrics/slis.";
        let runs = registry.counter_family("kubernetes_healthchecks_total", help, ["name", "status", "type"]);
        Self { registry, runs }
    }
}

impl HealthCheckMetrics {
    /// Counts the checks of a request for a health path, such as `readyz` or `readyz/raft`.
    pub(crate) fn record(&self, path: &str, checks: &[Check]) {
        let Some(endpoint) = ENDPOINTS.into_iter().find(|endpoint| path.starts_with(*endpoint)) else { return };
        for (name, result) in checks {
            self.runs.get([*name, if result.is_ok() { "success" } else { "error" }, endpoint]).inc();
        }
    }

    /// `run_checks` returns the current results of an endpoint's checks.
    pub(crate) fn render(&self, run_checks: impl Fn(&str) -> Vec<Check>) -> String {
        let series = ENDPOINTS.into_iter().flat_map(|endpoint| {
            run_checks(endpoint).into_iter().map(move |(name, result)| ([name, endpoint], u64::from(result.is_ok())))
        });
        let mut current = Registry::default();
        let help = "1 if the health check passes. Served at /metrics/slis.";
        current.const_gauges("kubernetes_healthcheck", help, ["name", "type"], series);
        [current.encode(), self.registry.encode()].concat()
    }
}
