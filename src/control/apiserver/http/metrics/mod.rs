//! The API server's metrics for Prometheus.

mod requests;
mod scrape;
mod slis;

pub(crate) use requests::RequestLabels;

use raftsman_resources::registry::Kinds;
use raftsman_util::metrics::{Counter, Gauge, Histogram, Registry};
use requests::Requests;
use slis::HealthCheckMetrics;
use std::sync::Arc;
use std::time::Duration;

const DAY: f64 = 86_400.0;
/// Upper bounds of a client certificate's remaining lifetime, in seconds.
const CERTIFICATE_BUCKETS: [f64; 9] =
    [0.0, 3_600.0, 21_600.0, DAY, 2.0 * DAY, 7.0 * DAY, 30.0 * DAY, 90.0 * DAY, 360.0 * DAY];

/// Clones share their series.
#[derive(Clone)]
pub(crate) struct Metrics {
    registry: Arc<Registry>,
    requests: Arc<Requests>,
    pub(super) health_checks: Arc<HealthCheckMetrics>,
    client_certificates: Histogram,
    watches: Gauge,
    in_flight: Gauge,
    unauthenticated: Gauge,
    /// The part of `unauthenticated` that came through this listener. Each listener has its own limit.
    admitted: Gauge,
    panics: Counter,
}

impl Default for Metrics {
    fn default() -> Self {
        let mut registry = Registry::default();
        Self {
            requests: Arc::default(),
            health_checks: Arc::default(),
            admitted: Gauge::default(),
            client_certificates: registry.histogram(
                "apiserver_client_certificate_expiration_seconds",
                "Remaining lifetime of the client certificate of each request.",
                &CERTIFICATE_BUCKETS,
            ),
            panics: registry.counter("raftsman_request_panics_total", "Requests in which the server panicked."),
            watches: registry.gauge("apiserver_longrunning_requests", "Number of active watches."),
            in_flight: registry.gauge("apiserver_current_inflight_requests", "Number of requests in flight."),
            unauthenticated: registry
                .gauge("raftsman_stranger_requests", "Number of unauthenticated requests in flight."),
            registry: Arc::new(registry),
        }
    }
}

/// Decrements a gauge on drop.
pub(crate) struct GaugeGuard<'a>(&'a Gauge);

impl Drop for GaugeGuard<'_> {
    fn drop(&mut self) {
        self.0.dec();
    }
}

fn increment(gauge: &Gauge) -> GaugeGuard<'_> {
    gauge.inc();
    GaugeGuard(gauge)
}

/// Increments the gauge unless that would exceed `limit`.
fn admit(gauge: &Gauge, limit: usize) -> Option<GaugeGuard<'_>> {
    let guard = increment(gauge);
    let limit = i64::try_from(limit).unwrap_or(i64::MAX);
    (gauge.get() <= limit).then_some(guard)
}

impl Metrics {
    /// A master has listeners on its own address, on loopback and on the virtual IP. Each reports the requests of all.
    pub(crate) fn for_listener(&self) -> Self {
        Self { admitted: Gauge::default(), ..self.clone() }
    }

    /// Counts a completed request that has no resource path. Long-running ones have no duration.
    pub(crate) fn record_request(
        &self,
        verb: &'static str,
        resource: &'static str,
        code: u16,
        duration: Option<Duration>,
    ) {
        self.requests.record(RequestLabels::unscoped(verb, resource), code, duration);
    }

    /// Counts a completed resource request. Long-running ones (watches, streams) have no duration.
    pub(crate) fn record_resource_request(&self, labels: RequestLabels, code: u16, duration: Option<Duration>) {
        self.requests.record(labels, code, duration);
    }

    /// Keeps the series of deleted CRDs from accumulating. Cheap enough to call for every request.
    pub(crate) fn remove_unserved_series(&self, kinds: &Kinds) {
        self.requests.remove_unserved(kinds);
    }

    pub(crate) fn record_client_certificate(&self, remaining_seconds: i64) {
        self.client_certificates.observe(remaining_seconds.max(0) as f64);
    }

    pub(crate) fn record_panic(&self) {
        self.panics.inc();
    }

    #[cfg(test)]
    pub(crate) fn watches(&self) -> i64 {
        self.watches.get()
    }

    /// Counts a watch until the guard is dropped.
    pub(crate) fn track_watch(&self) -> GaugeGuard<'_> {
        increment(&self.watches)
    }

    /// Counts an in-flight request until the guard is dropped.
    pub(crate) fn track_request(&self) -> GaugeGuard<'_> {
        increment(&self.in_flight)
    }

    /// Admits an unauthenticated request that will take time. These have their own limit, so they cannot crowd out
    /// users.
    pub(crate) fn admit_unauthenticated(&self, limit: usize) -> Option<[GaugeGuard<'_>; 2]> {
        Some([admit(&self.admitted, limit)?, increment(&self.unauthenticated)])
    }

    /// Renders the metrics in the Prometheus text format.
    fn render(&self) -> String {
        [self.requests.render(), self.registry.encode()].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listeners_share_their_series_but_not_the_limit_of_unauthenticated_requests() {
        let master = Metrics::default();
        let own = master.for_listener();
        let vip = master.for_listener();
        vip.record_request("get", "", 200, None);
        let admitted = [vip.admit_unauthenticated(1), vip.admit_unauthenticated(1), own.admit_unauthenticated(1)];
        assert_eq!(admitted.each_ref().map(Option::is_some), [true, false, true]);
        let text = own.render();
        assert!(text.contains("verb=\"GET\",version=\"\"} 1\n"), "{text}");
        assert!(text.contains("\nraftsman_stranger_requests 2\n"), "{text}");
    }
}
