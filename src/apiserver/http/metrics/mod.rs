//! Request metrics for Prometheus.

use parking_lot::Mutex;
use raftsman_util::metrics::{Counter, Gauge, Histogram, Registry};
use std::collections::BTreeMap;
use std::time::Duration;

/// Upper bounds of the duration histogram's buckets, in seconds.
const DURATION_BUCKETS: [f64; 10] = [0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 5.0];

/// Verb and resource.
type RequestLabels = (&'static str, &'static str);

/// Requests of one verb for one resource.
struct RequestStats {
    codes: BTreeMap<u16, u64>,
    durations: Histogram,
}

impl Default for RequestStats {
    fn default() -> Self {
        Self { codes: BTreeMap::new(), durations: Histogram::new(&DURATION_BUCKETS) }
    }
}

pub(crate) struct Metrics {
    registry: Registry,
    /// One map serves both the counter and the histogram, so that a request takes a single lock.
    requests: Mutex<BTreeMap<RequestLabels, RequestStats>>,
    watches: Gauge,
    in_flight: Gauge,
    unauthenticated: Gauge,
    panics: Counter,
}

impl Default for Metrics {
    fn default() -> Self {
        let mut registry = Registry::default();
        Self {
            requests: Mutex::default(),
            panics: registry.counter("raftsman_request_panics_total", "Requests in which the server panicked."),
            watches: registry.gauge("apiserver_longrunning_requests", "Number of active watches."),
            in_flight: registry.gauge("apiserver_current_inflight_requests", "Number of requests in flight."),
            unauthenticated: registry
                .gauge("raftsman_stranger_requests", "Number of unauthenticated requests in flight."),
            registry,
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
    /// Counts a completed request. Long-running ones (watches, streams) have no duration.
    pub(crate) fn record_request(
        &self,
        verb: &'static str,
        resource: &'static str,
        code: u16,
        duration: Option<Duration>,
    ) {
        let mut all = self.requests.lock();
        let RequestStats { codes, durations } = all.entry((verb, resource)).or_default();
        *codes.entry(code).or_default() += 1;
        if let Some(duration) = duration {
            durations.observe_duration(duration);
        }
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
    pub(crate) fn admit_unauthenticated(&self, limit: usize) -> Option<GaugeGuard<'_>> {
        admit(&self.unauthenticated, limit)
    }

    /// Renders the metrics in the Prometheus text format.
    pub(crate) fn render(&self) -> String {
        let (mut totals, mut latencies) = (Vec::new(), Vec::new());
        for (&(verb, resource), RequestStats { codes, durations }) in &*self.requests.lock() {
            totals.extend(codes.iter().map(|(code, count)| ((verb, resource, *code), *count)));
            let durations = durations.snapshot();
            if durations.count() > 0 {
                latencies.push(([verb, resource], durations));
            }
        }
        let mut requests = Registry::default();
        let help = "Requests by verb, resource and code.";
        requests.const_counters("apiserver_request_total", help, ["verb", "resource", "code"], totals);
        let help = "Response latency in seconds, excluding watches and streams.";
        requests.const_histograms("apiserver_request_duration_seconds", help, ["verb", "resource"], latencies);
        [requests.encode(), self.registry.encode()].concat()
    }
}
