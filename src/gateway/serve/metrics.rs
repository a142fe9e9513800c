//! Proxy metrics in the Prometheus text format.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

/// Upper bounds of the histogram buckets, in microseconds and as label values in seconds.
const BUCKET_BOUNDS: [(u64, &str); 11] = [
    (1_000, "0.001"),
    (2_500, "0.0025"),
    (5_000, "0.005"),
    (10_000, "0.01"),
    (25_000, "0.025"),
    (50_000, "0.05"),
    (100_000, "0.1"),
    (250_000, "0.25"),
    (1_000_000, "1"),
    (5_000_000, "5"),
    (30_000_000, "30"),
];

/// Counters of one Ingress or HTTPRoute.
#[derive(Debug, Default)]
pub struct RouteStats {
    /// 1xx to 5xx.
    codes: [AtomicU64; 5],
    /// Non-cumulative histogram buckets.
    buckets: [AtomicU64; BUCKET_BOUNDS.len()],
    total_micros: AtomicU64,
    response_bytes: AtomicU64,
}

impl RouteStats {
    /// Records a finished request.
    pub fn record(&self, status: http::StatusCode, duration: Duration, bytes: u64) {
        let micros = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        if let Some(code) = self.codes.get(usize::from(status.as_u16() / 100).wrapping_sub(1)) {
            code.fetch_add(1, Ordering::Relaxed);
        }
        if let Some(bucket) =
            BUCKET_BOUNDS.iter().position(|(bound, _)| micros <= *bound).and_then(|at| self.buckets.get(at))
        {
            bucket.fetch_add(1, Ordering::Relaxed);
        }
        self.total_micros.fetch_add(micros, Ordering::Relaxed);
        self.response_bytes.fetch_add(bytes, Ordering::Relaxed);
    }
}

/// Process-wide metrics.
#[derive(Debug, Default)]
pub struct Metrics {
    /// Open client connections.
    pub open: AtomicI64,
    /// Total accepted client connections.
    pub accepted: AtomicU64,
    pub retries: AtomicU64,
    /// Failed upstream attempts.
    pub failures: AtomicU64,
    /// Upgraded connections, such as WebSockets.
    pub upgrades: AtomicU64,
    routes: Mutex<BTreeMap<String, Arc<RouteStats>>>,
}

impl Metrics {
    /// Returns the counters of an Ingress or HTTPRoute. They persist across routing tables.
    pub fn route(&self, name: &str) -> Arc<RouteStats> {
        let mut routes = self.routes.lock();
        if let Some(found) = routes.get(name) {
            return Arc::clone(found);
        }
        Arc::clone(routes.entry(name.to_owned()).or_default())
    }

    /// Drops the counters of removed routes.
    pub fn retain_routes(&self, keep: impl Fn(&str) -> bool) {
        self.routes.lock().retain(|name, _| keep(name));
    }

    pub fn render(&self) -> String {
        let get = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let single = [
            ("connections_total", "counter", "Total accepted client connections.", get(&self.accepted)),
            ("retries_total", "counter", "Total upstream retries.", get(&self.retries)),
            ("upstream_failures_total", "counter", "Total failed upstream attempts.", get(&self.failures)),
            ("upgrades_total", "counter", "WebSockets and other upgraded connections.", get(&self.upgrades)),
            (
                "connections",
                "gauge",
                "Open client connections.",
                u64::try_from(self.open.load(Ordering::Relaxed)).unwrap_or(0),
            ),
        ];
        let mut text = String::new();
        for (name, kind, help, value) in single {
            // Writing to a String does not fail.
            let _ = write!(
                text,
                "# HELP raftsman_proxy_{name} {help}\n# TYPE raftsman_proxy_{name} {kind}\nraftsman_proxy_{name} {value}\n"
            );
        }
        self.write_routes(&mut text);
        text
    }

    fn write_routes(&self, text: &mut String) {
        let routes = self.routes.lock().clone();
        let labels = |name: &str| {
            let (kind, object) = name.split_once(' ').unwrap_or(("", name));
            let (namespace, name) = object.split_once('/').unwrap_or(("", object));
            format!(r#"kind="{kind}",namespace="{namespace}",name="{name}""#)
        };
        let get = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        text.push_str("# HELP raftsman_proxy_requests_total Total completed requests.\n");
        text.push_str("# TYPE raftsman_proxy_requests_total counter\n");
        for (name, stats) in &routes {
            for (class, count) in stats.codes.iter().enumerate().filter(|(_, count)| get(count) > 0) {
                let (labels, class, count) = (labels(name), class + 1, get(count));
                let _ = writeln!(text, "raftsman_proxy_requests_total{{{labels},code=\"{class}xx\"}} {count}");
            }
        }
        text.push_str("# HELP raftsman_proxy_response_bytes_total Total response bytes, excluding headers.\n");
        text.push_str("# TYPE raftsman_proxy_response_bytes_total counter\n");
        for (name, stats) in &routes {
            let _ = writeln!(
                text,
                "raftsman_proxy_response_bytes_total{{{}}} {}",
                labels(name),
                get(&stats.response_bytes)
            );
        }
        text.push_str("# HELP raftsman_proxy_request_duration_seconds Time from the request headers to the end of the response.\n");
        text.push_str("# TYPE raftsman_proxy_request_duration_seconds histogram\n");
        for (name, stats) in &routes {
            let (labels, mut sum) = (labels(name), 0);
            for ((_, bound), count) in BUCKET_BOUNDS.iter().zip(&stats.buckets) {
                sum += get(count);
                let _ =
                    writeln!(text, "raftsman_proxy_request_duration_seconds_bucket{{{labels},le=\"{bound}\"}} {sum}");
            }
            let total: u64 = stats.codes.iter().map(get).sum();
            let seconds = get(&stats.total_micros) as f64 / 1e6;
            let _ = writeln!(
                text,
                "raftsman_proxy_request_duration_seconds_bucket{{{labels},le=\"+Inf\"}} {total}\n\
                 raftsman_proxy_request_duration_seconds_sum{{{labels}}} {seconds}\n\
                 raftsman_proxy_request_duration_seconds_count{{{labels}}} {total}"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn routes_are_counted_by_name() {
        let metrics = Metrics::default();
        metrics.route("Ingress default/web").record(http::StatusCode::OK, Duration::from_millis(2), 10);
        metrics.route("Ingress default/web").record(http::StatusCode::NOT_FOUND, Duration::from_secs(60), 0);
        let text = metrics.render();
        let labels = r#"kind="Ingress",namespace="default",name="web""#;
        for line in [
            format!("raftsman_proxy_requests_total{{{labels},code=\"2xx\"}} 1"),
            format!("raftsman_proxy_requests_total{{{labels},code=\"4xx\"}} 1"),
            format!("raftsman_proxy_request_duration_seconds_bucket{{{labels},le=\"0.0025\"}} 1"),
            format!("raftsman_proxy_request_duration_seconds_bucket{{{labels},le=\"+Inf\"}} 2"),
            format!("raftsman_proxy_response_bytes_total{{{labels}}} 10"),
            "raftsman_proxy_connections 0".to_owned(),
        ] {
            assert!(text.lines().any(|found| found == line), "{line} is not in\n{text}");
        }
        metrics.retain_routes(|_| false);
        assert!(!metrics.render().contains("default"));
    }
}
