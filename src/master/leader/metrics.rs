//! Metrics of the scheduler, the controllers and their writes. They are process-wide, so counters outlast a leadership.

use raftsman_controller::{Action, work_queue_metrics};
use raftsman_scheduler::SchedulerMetrics;
use raftsman_util::metrics::{Counter, Family, Histogram, Registry};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

/// The `host` label: the writes do not leave the process.
const HOST: &str = "in-process";
const DURATION_BUCKETS: [f64; 11] = [0.001, 0.005, 0.025, 0.1, 0.25, 0.5, 1.0, 2.0, 4.0, 15.0, 60.0];

pub(super) static SCHEDULER: LazyLock<Arc<SchedulerMetrics>> = LazyLock::new(Arc::default);

struct WriteMetrics {
    registry: Registry,
    requests: Family<(u16, &'static str, &'static str), Counter>,
    durations: Family<[&'static str; 2], Histogram>,
}

static WRITES: LazyLock<WriteMetrics> = LazyLock::new(|| {
    let mut registry = Registry::default();
    let help = "Writes of the scheduler and the controllers, by the HTTP method and code that a client would have.";
    let requests = registry.counter_family("rest_client_requests_total", help, ["code", "host", "method"]);
    let help = "Latency of the writes of the scheduler and the controllers.";
    let durations =
        registry.histogram_family("rest_client_request_duration_seconds", help, ["host", "verb"], &DURATION_BUCKETS);
    WriteMetrics { registry, requests, durations }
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
pub(super) fn api_service_outages(name: &str, reason: &'static str) -> Counter {
    API_SERVICES.outages.get((name.to_owned(), reason))
}

/// Counts an executed action as the API request that it stands for. `error_code` is `None` after a success.
pub(super) fn record_write(action: &Action, error_code: Option<u16>, duration: Duration) {
    let (method, success_code) = match action {
        Action::Create { .. } | Action::Bind { .. } => ("POST", 201),
        Action::Update { .. } => ("PUT", 200),
        Action::Patch { .. } | Action::AssignPodCidr { .. } => ("PATCH", 200),
        Action::Delete { .. } => ("DELETE", 200),
        Action::Query { .. } | Action::Event(_) => return,
    };
    WRITES.requests.get((error_code.unwrap_or(success_code), HOST, method)).inc();
    WRITES.durations.get([HOST, method]).observe_duration(duration);
}

/// Renders the metrics in the Prometheus text format.
pub fn render() -> String {
    [SCHEDULER.render(), work_queue_metrics(), WRITES.registry.encode(), API_SERVICES.registry.encode()].concat()
}
