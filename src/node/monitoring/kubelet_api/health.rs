//! `/healthz`, and its results as `/metrics/slis`.

use raftsman_util::metrics::Registry;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use tokio::sync::watch;

pub(super) struct Health {
    network_ready: watch::Receiver<bool>,
    successes: AtomicU64,
    errors: AtomicU64,
}

impl Health {
    pub(super) fn new(network_ready: watch::Receiver<bool>) -> Self {
        Self { network_ready, successes: AtomicU64::new(0), errors: AtomicU64::new(0) }
    }

    /// The error is the response's body.
    pub(super) fn check(&self) -> Result<(), &'static str> {
        if *self.network_ready.borrow() {
            self.successes.fetch_add(1, Relaxed);
            return Ok(());
        }
        self.errors.fetch_add(1, Relaxed);
        Err("[-]network failed: see the Node's Ready condition\nhealthz check failed\n")
    }

    pub(super) fn metrics(&self) -> String {
        let mut registry = Registry::default();
        registry.const_gauges(
            "kubernetes_healthcheck",
            "Whether a health check passes.",
            ["name", "type"],
            [(("network", "healthz"), u64::from(*self.network_ready.borrow()))],
        );
        registry.const_counters(
            "kubernetes_healthchecks_total",
            "Number of health checks, by result.",
            ["name", "status", "type"],
            [
                (("network", "success", "healthz"), self.successes.load(Relaxed)),
                (("network", "error", "healthz"), self.errors.load(Relaxed)),
            ],
        );

        registry.encode()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn follows_the_network_and_counts_results() {
        let (ready, receiver) = watch::channel(false);
        let health = Health::new(receiver);
        assert!(health.check().is_err());

        ready.send_replace(true);
        assert_eq!((health.check(), health.check()), (Ok(()), Ok(())));

        let metrics = health.metrics();
        for series in [
            r#"kubernetes_healthcheck{name="network",type="healthz"} 1"#,
            r#"kubernetes_healthchecks_total{name="network",status="success",type="healthz"} 2"#,
            r#"kubernetes_healthchecks_total{name="network",status="error",type="healthz"} 1"#,
        ] {
            assert!(metrics.contains(series), "{series} in {metrics}");
        }
    }
}
