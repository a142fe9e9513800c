//! Request metrics for Prometheus.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

/// Upper bounds of the duration histogram's buckets, in seconds.
const DURATION_BUCKETS: [f64; 10] = [0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 5.0];

/// Verb and resource.
type RequestLabels = (&'static str, &'static str);

/// Requests of one verb for one resource.
#[derive(Default)]
struct RequestStats {
    codes: BTreeMap<u16, u64>,
    durations: Histogram,
}

#[derive(Default)]
struct Histogram {
    buckets: [u64; DURATION_BUCKETS.len()],
    count: u64,
    sum: f64,
}

#[derive(Default)]
pub(crate) struct Metrics {
    requests: Mutex<BTreeMap<RequestLabels, RequestStats>>,
    watches: AtomicI64,
    in_flight: AtomicI64,
    unauthenticated: AtomicI64,
    panics: AtomicU64,
}

/// Decrements a gauge on drop.
pub(crate) struct GaugeGuard<'a>(&'a AtomicI64);

impl Drop for GaugeGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

fn increment(gauge: &AtomicI64) -> GaugeGuard<'_> {
    gauge.fetch_add(1, Ordering::Relaxed);
    GaugeGuard(gauge)
}

/// Increments the gauge unless that would exceed `limit`.
fn admit(gauge: &AtomicI64, limit: usize) -> Option<GaugeGuard<'_>> {
    let guard = increment(gauge);
    let limit = i64::try_from(limit).unwrap_or(i64::MAX);
    (gauge.load(Ordering::Relaxed) <= limit).then_some(guard)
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
        let Some(duration) = duration else { return };
        let seconds = duration.as_secs_f64();
        durations.count += 1;
        durations.sum += seconds;
        for (bound, bucket) in DURATION_BUCKETS.iter().zip(&mut durations.buckets) {
            *bucket += u64::from(seconds <= *bound);
        }
    }

    pub(crate) fn record_panic(&self) {
        self.panics.fetch_add(1, Ordering::Relaxed);
    }

    #[cfg(test)]
    pub(crate) fn watches(&self) -> i64 {
        self.watches.load(Ordering::Relaxed)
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
        let mut out = String::new();
        let header = |out: &mut String, name: &str, kind: &str, help: &str| {
            let _ = writeln!(out, "# HELP {name} {help}\n# TYPE {name} {kind}");
        };
        header(&mut out, "apiserver_request_total", "counter", "Requests by verb, resource and code.");
        let requests = self.requests.lock();
        for ((verb, resource), RequestStats { codes, .. }) in &*requests {
            for (code, count) in codes {
                let labels = format!("verb=\"{verb}\",resource=\"{resource}\",code=\"{code}\"");
                let _ = writeln!(out, "apiserver_request_total{{{labels}}} {count}");
            }
        }
        let name = "raftsman_request_panics_total";
        header(&mut out, name, "counter", "Requests in which the server panicked.");
        let _ = writeln!(out, "{name} {}", self.panics.load(Ordering::Relaxed));
        let name = "apiserver_request_duration_seconds";
        header(&mut out, name, "histogram", "Response latency in seconds, excluding watches and streams.");
        let timed = requests.iter().filter(|(_, all)| all.durations.count > 0);
        for ((verb, resource), RequestStats { durations, .. }) in timed {
            let labels = format!("verb=\"{verb}\",resource=\"{resource}\"");
            for (bound, count) in DURATION_BUCKETS.iter().zip(durations.buckets) {
                let _ = writeln!(out, "{name}_bucket{{{labels},le=\"{bound}\"}} {count}");
            }
            let _ = writeln!(out, "{name}_bucket{{{labels},le=\"+Inf\"}} {}", durations.count);
            let _ = writeln!(out, "{name}_sum{{{labels}}} {}", durations.sum);
            let _ = writeln!(out, "{name}_count{{{labels}}} {}", durations.count);
        }
        for (name, help, value) in [
            ("apiserver_longrunning_requests", "Number of active watches.", self.watches.load(Ordering::Relaxed)),
            (
                "apiserver_current_inflight_requests",
                "Number of requests in flight.",
                self.in_flight.load(Ordering::Relaxed),
            ),
            (
                "raftsman_stranger_requests",
                "Number of unauthenticated requests in flight.",
                self.unauthenticated.load(Ordering::Relaxed),
            ),
        ] {
            header(&mut out, name, "gauge", help);
            let _ = writeln!(out, "{name} {value}");
        }
        out
    }
}
