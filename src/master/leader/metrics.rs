//! Metrics of the scheduler, the controllers and their requests. They are process-wide, so counters outlast a leadership.

use raftsman_reconciler::{Action, work_queue_metrics};
use raftsman_scheduler::SchedulerMetrics;
use raftsman_util::metrics::{Counter, Family, Histogram, Registry};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

/// The `host` label: the requests go to this process' own API server.
const HOST: &str = "in-process";
const DURATION_BUCKETS: [f64; 11] = [0.001, 0.005, 0.025, 0.1, 0.25, 0.5, 1.0, 2.0, 4.0, 15.0, 60.0];
/// Codes whose series start at zero, because `rate()` misses the request that creates a series.
const EXPECTED_ERRORS: [u16; 3] = [409, 500, 503];

pub static SCHEDULER: LazyLock<Arc<SchedulerMetrics>> = LazyLock::new(Arc::default);

struct RequestMetrics {
    registry: Registry,
    requests: Family<(u16, &'static str, &'static str), Counter>,
    durations: Family<[&'static str; 2], Histogram>,
}

static REQUESTS: LazyLock<RequestMetrics> = LazyLock::new(|| {
    let mut registry = Registry::default();
    let help = "Writes of the scheduler and the controllers, and reads from metrics adapters, by HTTP method and code.";
    let requests: Family<(u16, &str, &str), Counter> =
        registry.counter_family("rest_client_requests_total", help, ["code", "host", "method"]);
    let help = "Latency of the writes of the scheduler and the controllers, and of reads from metrics adapters.";
    let durations =
        registry.histogram_family("rest_client_request_duration_seconds", help, ["host", "verb"], &DURATION_BUCKETS);
    for method in ["POST", "PUT", "PATCH", "DELETE"] {
        for code in EXPECTED_ERRORS {
            requests.get((code, HOST, method));
        }
    }
    RequestMetrics { registry, requests, durations }
});

struct ApiServiceMetrics {
    registry: Registry,
    outages: Family<(String, &'static str), Counter>,
}

static API_SERVICES: LazyLock<ApiServiceMetrics> = LazyLock::new(|| {
    let mut registry = Registry::default();
    let help = "Times that this master, as the leader, found an available APIService unavailable.";
    let outages = registry.counter_family("aggregator_unavailable_apiservice_total", help, ["name", "reason"]);
    ApiServiceMetrics { registry, outages }
});

/// The series is created while the APIService is available, so that `increase` sees its first outage.
pub(crate) fn api_service_outages(name: &str, reason: &'static str) -> Counter {
    API_SERVICES.outages.get((name.to_owned(), reason))
}

/// Counts an executed action as the API request that it stands for. `error_code` is `None` after a success.
pub(crate) fn record_write(action: &Action, error_code: Option<u16>, duration: Duration) {
    let (method, success_code) = match action {
        Action::Create { .. } | Action::Bind { .. } => ("POST", 201),
        Action::Update { .. } => ("PUT", 200),
        Action::Patch { .. } | Action::AssignPodCidr { .. } => ("PATCH", 200),
        Action::Delete { .. } => ("DELETE", 200),
        Action::Query { .. } | Action::Event(_) => return,
    };
    record_request(method, error_code.unwrap_or(success_code), duration);
}

/// Counts a read from a metrics adapter. `error_code` is `None` after a success.
pub(crate) fn record_read(error_code: Option<u16>, duration: Duration) {
    record_request("GET", error_code.unwrap_or(200), duration);
}

fn record_request(method: &'static str, code: u16, duration: Duration) {
    REQUESTS.requests.get((code, HOST, method)).inc();
    REQUESTS.durations.get([HOST, method]).observe_duration(duration);
}

/// Renders the metrics in the Prometheus text format.
pub fn render() -> String {
    [SCHEDULER.render(), work_queue_metrics(), REQUESTS.registry.encode(), API_SERVICES.registry.encode()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_are_counted_and_errors_of_writes_have_series_before_the_first_one() {
        record_read(None, Duration::ZERO);
        let text = render();
        for series in [
            r#"rest_client_requests_total{code="200",host="in-process",method="GET"} "#,
            r#"rest_client_requests_total{code="500",host="in-process",method="DELETE"} "#,
        ] {
            assert!(text.contains(series), "{series}\n{text}");
        }
    }
}
