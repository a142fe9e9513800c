//! Counts and times the agent's operations. Names and labels are the kubelet's (`pkg/kubelet/metrics`).

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ContainerStateTerminated, ContainerStatus, Pod, PodStatus};
use parking_lot::Mutex;
use raftsman_node_host::pressure::Signal;
use raftsman_node_objects::pod::{ContainerKind, Containers};
use raftsman_node_objects::time::until;
use raftsman_util::metrics::{Counter, Family, Histogram, Registry};
use std::time::{Duration, Instant};
use tonic::Code;

pub(super) const DEFAULT_BUCKETS: [f64; 11] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];
/// For operations that may take minutes. Stock alerts compare quantiles with 10 s and 60 s.
const LONG_BUCKETS: [f64; 16] =
    [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 120.0, 300.0, 600.0];

/// A pod's volumes are set up in one operation, whatever their types.
const VOLUME_SETUP: [&str; 2] = ["volume_mount", "all"];

/// Statuses whose series start at zero, because `rate()` misses the request that creates a series.
const EXPECTED_ERRORS: [&str; 3] = ["403", "503", "<error>"];

type ByName<M> = Family<[&'static str; 1], M>;

pub struct OperationMetrics {
    registry: Registry,
    runtime_operations: ByName<Counter>,
    runtime_errors: ByName<Counter>,
    runtime_duration: ByName<Histogram>,
    cgroup_duration: ByName<Histogram>,
    status_read_duration: Histogram,
    status_read_interval: Histogram,
    last_status_read: Mutex<Option<Instant>>,
    worker_duration: ByName<Histogram>,
    pod_start_duration: Histogram,
    image_pull_duration: Histogram,
    started_pods: StartCounters,
    started_user_namespaced_pods: StartCounters,
    started_containers: ByName<Counter>,
    container_start_errors: ByName<Counter>,
    terminated_containers: Family<(&'static str, i32, String), Counter>,
    volume_duration: Family<[&'static str; 3], Histogram>,
    volume_errors: Family<[&'static str; 2], Counter>,
    evictions: ByName<Counter>,
    renewal_errors: [Counter; 2],
    /// Holds `requests` and `request_duration`, which the Service proxy's port serves too.
    client_registry: Registry,
    requests: Family<(&'static str, String, &'static str), Counter>,
    request_duration: Family<(String, &'static str), Histogram>,
}

struct StartCounters {
    attempts: Counter,
    errors: Counter,
}

impl StartCounters {
    fn record(&self, succeeded: bool) {
        self.attempts.inc();
        self.errors.inc_by(u64::from(!succeeded));
    }
}

impl Default for OperationMetrics {
    fn default() -> Self {
        let mut registry = Registry::default();
        let mut client_registry = Registry::default();
        let metrics = Self {
            runtime_operations: registry.counter_family("kubelet_runtime_operations_total", "Number of calls to the container runtime.", ["operation_type"]),
            runtime_errors: registry.counter_family("kubelet_runtime_operations_errors_total", "Number of failed calls to the container runtime.", ["operation_type"]),
            runtime_duration: registry.histogram_family("kubelet_runtime_operations_duration_seconds", "Duration of calls to the container runtime.", ["operation_type"], &LONG_BUCKETS),
            cgroup_duration: registry.histogram_family("kubelet_cgroup_manager_duration_seconds", "Duration of the runtime calls that create, update and destroy a pod's cgroup.", ["operation_type"], &DEFAULT_BUCKETS),
            status_read_duration: registry.histogram("kubelet_pleg_relist_duration_seconds", "Duration of reading a pod's state from the runtime.", &LONG_BUCKETS),
            status_read_interval: registry.histogram("kubelet_pleg_relist_interval_seconds", "Time between two reads of any pod's state. Reads follow events, so it is long on an idle node.", &LONG_BUCKETS),
            last_status_read: Mutex::default(),
            worker_duration: registry.histogram_family("kubelet_pod_worker_duration_seconds", "Duration of one round of a pod worker.", ["operation_type"], &LONG_BUCKETS),
            pod_start_duration: registry.histogram("kubelet_pod_start_duration_seconds", "Time from first seeing a pod until it is running.", &LONG_BUCKETS),
            image_pull_duration: registry.histogram("kubelet_image_pull_duration_seconds", "Duration of successful pulls of container images.", &LONG_BUCKETS),
            started_pods: StartCounters {
                attempts: registry.counter("kubelet_started_pods_total", "Number of attempts to create a pod sandbox."),
                errors: registry.counter("kubelet_started_pods_errors_total", "Number of failures to create a pod sandbox."),
            },
            started_user_namespaced_pods: StartCounters {
                attempts: registry.counter("kubelet_started_user_namespaced_pods_total", "Number of attempts to create a pod sandbox with a user namespace."),
                errors: registry.counter("kubelet_started_user_namespaced_pods_errors_total", "Number of failures to create a sandbox with a user namespace, or to first start a container in it."),
            },
            started_containers: registry.counter_family("kubelet_started_containers_total", "Number of attempts to start a container.", ["container_type"]),
            container_start_errors: registry.counter_family("kubelet_started_containers_errors_total", "Number of failures to start a container.", ["container_type"]),
            terminated_containers: registry.counter_family("kubelet_terminated_containers_total", "Number of container terminations.", ["container_type", "exit_code", "reason"]),
            volume_duration: registry.histogram_family("storage_operation_duration_seconds", "Duration of setting up all volumes of a pod.", ["operation_name", "volume_plugin", "status"], &LONG_BUCKETS),
            volume_errors: registry.counter_family("storage_operation_errors_total", "Number of failures to set up the volumes of a pod.", ["operation_name", "volume_plugin"]),
            evictions: registry.counter_family("kubelet_evictions", "Number of pods evicted because of node pressure.", ["eviction_signal"]),
            renewal_errors: [
                registry.counter("kubelet_certificate_manager_client_expiration_renew_errors", "Number of failures to renew the node's certificate."),
                registry.counter("kubelet_server_expiration_renew_errors", "Number of failures to renew the node's certificate, which it also serves with."),
            ],
            requests: client_registry.counter_family("rest_client_requests_total", "Number of requests to masters for a stream (GET) or for pods' tokens and certificates (POST), by equivalent HTTP status.", ["code", "host", "method"]),
            request_duration: client_registry.histogram_family("rest_client_request_duration_seconds", "Duration of requests to masters for a stream (GET) or for pods' tokens and certificates (POST).", ["host", "verb"], &DEFAULT_BUCKETS),
            registry,
            client_registry,
        };

        // `rate()` misses the event that creates a series.
        for signal in Signal::ALL {
            metrics.evictions.get([signal.name()]);
        }
        metrics
    }
}

impl OperationMetrics {
    pub(super) fn encode(&self) -> String {
        self.registry.encode() + self.encode_requests().as_str()
    }

    /// Only `rest_client_*`.
    pub(crate) fn encode_requests(&self) -> String {
        self.client_registry.encode()
    }

    /// Awaits and records a call to the runtime. `operation` is the kubelet's name for the equivalent CRI call.
    pub async fn runtime_call<T, E>(
        &self,
        operation: &'static str,
        call: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let start = Instant::now();
        let result = call.await;
        self.record_runtime_call(operation, start.elapsed(), result.is_ok());
        result
    }

    fn record_runtime_call(&self, operation: &'static str, duration: Duration, succeeded: bool) {
        self.runtime_operations.get([operation]).inc();
        self.runtime_errors.get([operation]).inc_by(u64::from(!succeeded));
        self.runtime_duration.get([operation]).observe_duration(duration);
        let cgroup_operation = match operation {
            "run_podsandbox" => "create",
            "update_container" => "update",
            "stop_podsandbox" | "remove_podsandbox" => "destroy",
            _ => return,
        };
        self.cgroup_duration.get([cgroup_operation]).observe_duration(duration);
    }

    /// Records a read of a pod's state from the runtime that began at `start`.
    pub fn record_status_read(&self, start: Instant, succeeded: bool) {
        let duration = start.elapsed();
        self.record_runtime_call("podsandbox_status", duration, succeeded);
        self.status_read_duration.observe_duration(duration);
        if let Some(previous) = self.last_status_read.lock().replace(start) {
            self.status_read_interval.observe_duration(start.saturating_duration_since(previous));
        }
    }

    /// `operation` is `create` before the pod has a sandbox, `update` if the round acted, and otherwise `sync`.
    pub fn record_worker_round(&self, operation: &'static str, start: Instant) {
        self.worker_duration.get([operation]).observe_duration(start.elapsed());
    }

    pub fn record_sandbox_start(&self, pod: &Pod, succeeded: bool) {
        self.started_pods.record(succeeded);
        if has_user_namespace(pod) {
            self.started_user_namespaced_pods.record(succeeded);
        }
    }

    pub fn record_container_start(&self, pod: &Pod, container: &str, attempt: u32, succeeded: bool) {
        let container_type = container_type(pod, container);
        self.started_containers.get([container_type]).inc();
        self.container_start_errors.get([container_type]).inc_by(u64::from(!succeeded));
        if !succeeded && attempt == 0 && has_user_namespace(pod) {
            self.started_user_namespaced_pods.errors.inc();
        }
    }

    /// `duration` is `None` if the pull failed.
    pub fn record_image_pull(&self, duration: Option<Duration>) {
        match duration {
            Some(duration) => {
                self.record_runtime_call("pull_image", duration, true);
                self.image_pull_duration.observe_duration(duration);
            }
            None => {
                self.runtime_operations.get(["pull_image"]).inc();
                self.runtime_errors.get(["pull_image"]).inc();
            }
        }
    }

    pub fn record_volume_setup(&self, since: Timestamp, succeeded: bool) {
        let [operation, plugin] = VOLUME_SETUP;
        let status = if succeeded { "success" } else { "fail-unknown" };
        self.volume_duration.get([operation, plugin, status]).observe_duration(until(Timestamp::now(), since));
        self.volume_errors.get(VOLUME_SETUP).inc_by(u64::from(!succeeded));
    }

    /// Records the pod's start and the terminations that `new` shows and the previous status did not. After an agent
    /// restart there is no `previous`, and the pod's stored status takes its place.
    pub fn record_status(&self, pod: &Pod, previous: Option<&PodStatus>, new: &PodStatus, first_seen: Timestamp) {
        let previous = previous.or(pod.status.as_ref());
        let was_pending = previous.and_then(|status| status.phase.as_deref()).is_none_or(|phase| phase == "Pending");
        if was_pending && new.phase.as_deref() == Some("Running") {
            self.pod_start_duration.observe_duration(until(Timestamp::now(), first_seen));
        }

        let known = previous.map(terminations).unwrap_or_default();
        for (container, exit) in terminations(new) {
            let is_known = known.iter().any(|(name, old)| {
                *name == container && old.container_id == exit.container_id && old.finished_at == exit.finished_at
            });
            if !is_known {
                let reason = exit.reason.clone().unwrap_or_default();
                self.terminated_containers.get((container_type(pod, container), exit.exit_code, reason)).inc();
            }
        }
    }

    pub fn record_eviction(&self, signal: Signal) {
        self.evictions.get([signal.name()]).inc();
    }

    pub fn record_renewal_error(&self) {
        for counter in &self.renewal_errors {
            counter.inc();
        }
    }

    /// Records a request for a token or a certificate. `code` is `None` if it timed out.
    pub fn record_request(&self, master: &str, code: Option<Code>, duration: Duration) {
        self.record_call(master, ("POST", "201"), code, duration);
    }

    /// Records a request for a stream, which takes the place of the kubelet's lists and watches. `code` is `None` if
    /// the master was unreachable or did not respond.
    pub fn record_stream_request(&self, master: &str, code: Option<Code>, duration: Duration) {
        self.record_call(master, ("GET", "200"), code, duration);
    }

    fn record_call(
        &self,
        master: &str,
        (method, success): (&'static str, &'static str),
        code: Option<Code>,
        duration: Duration,
    ) {
        let status = match code {
            Some(Code::Ok) => success,
            Some(Code::InvalidArgument) => "400",
            Some(Code::Unauthenticated) => "401",
            Some(Code::PermissionDenied) => "403",
            Some(Code::NotFound) => "404",
            Some(Code::FailedPrecondition | Code::AlreadyExists) => "409",
            Some(Code::Unavailable) => "503",
            Some(_) => "500",
            None => "<error>",
        };

        for expected in EXPECTED_ERRORS {
            self.requests.get((expected, master.to_owned(), method));
        }
        self.requests.get((status, master.to_owned(), method)).inc();
        self.request_duration.get((master.to_owned(), method)).observe_duration(duration);
    }
}

fn has_user_namespace(pod: &Pod) -> bool {
    pod.spec.as_ref().is_some_and(|spec| spec.host_users == Some(false))
}

fn container_type(pod: &Pod, container: &str) -> &'static str {
    match Containers::find(pod, container) {
        Some((ContainerKind::Init | ContainerKind::Sidecar, _)) => "init_container",
        Some((ContainerKind::Ephemeral, _)) => "ephemeral_container",
        _ => "container",
    }
}

/// Includes last states, because a container that restarts at once is never reported as terminated.
fn terminations(status: &PodStatus) -> Vec<(&str, &ContainerStateTerminated)> {
    let lists = [&status.init_container_statuses, &status.container_statuses, &status.ephemeral_container_statuses];
    let mut terminated_containers = Vec::new();
    for ContainerStatus { name, state, last_state, .. } in lists.into_iter().flatten().flatten() {
        let exits = state.iter().chain(last_state).filter_map(|state| state.terminated.as_ref());
        terminated_containers.extend(exits.map(|exit| (name.as_str(), exit)));
    }
    terminated_containers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_counted_by_method_and_errors_start_at_zero() {
        let metrics = OperationMetrics::default();
        metrics.record_request("m1", Some(Code::Ok), Duration::ZERO);
        metrics.record_stream_request("m1", Some(Code::Ok), Duration::ZERO);
        metrics.record_stream_request("m1", Some(Code::Unavailable), Duration::ZERO);

        let text = metrics.encode_requests();
        for expected in [
            r#"rest_client_requests_total{code="201",host="m1",method="POST"} 1"#,
            r#"rest_client_requests_total{code="503",host="m1",method="POST"} 0"#,
            r#"rest_client_requests_total{code="200",host="m1",method="GET"} 1"#,
            r#"rest_client_requests_total{code="503",host="m1",method="GET"} 1"#,
            r#"rest_client_request_duration_seconds_count{host="m1",verb="GET"} 2"#,
        ] {
            assert!(text.lines().any(|line| line == expected), "missing {expected} in:\n{text}");
        }
    }
}
