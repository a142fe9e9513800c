//! kube-proxy's status ports, over plain HTTP: health for external load balancers, and metrics.

use crate::http_server::{Body, Handler, JSON, buffered, reject_method, serve_http, text};
use crate::listener::{NodeWarnings, host_addresses, listen};
use crate::metrics::{CONTENT_TYPE, OperationMetrics};
use futures::FutureExt as _;
use http::request::Parts;
use http::{Response, StatusCode};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use parking_lot::{Mutex, RwLock};
use raftsman_config::HostConfig;
use raftsman_node_objects::cache::ObjectCache;
use raftsman_node_objects::time::until;
use raftsman_util::metrics::{Counter, Gauge, Histogram, Registry, process_metrics};
use serde_json::json;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::Instant;

/// How long the rules may be out of date before the node is unhealthy. The same as kube-proxy's default.
const STALE_TIMEOUT: Duration = Duration::from_secs(60);
/// The cluster autoscaler sets it before it deletes a node.
const DELETION_TAINT: &str = "ToBeDeletedByClusterAutoscaler";
const SYNC_BUCKETS: &[f64] =
    &[0.001, 0.002, 0.004, 0.008, 0.016, 0.032, 0.064, 0.128, 0.256, 0.512, 1.024, 2.048, 4.096, 8.192, 16.384];
const PROGRAMMING_BUCKETS: &[f64] = &[0.25, 0.5, 1.0, 2.0, 3.0, 4.0, 5.0, 10.0, 20.0, 30.0, 60.0, 120.0, 300.0];

/// The outcomes of programming the Service rules.
pub struct ServiceSyncs {
    registry: Registry,
    duration: Histogram,
    programming_duration: Histogram,
    failures: Counter,
    last_success: Gauge,
    /// Since when the rules are out of date: the agent's start, or the first of the current failures.
    stale_since: Mutex<Option<Instant>>,
}

impl Default for ServiceSyncs {
    fn default() -> Self {
        let mut registry = Registry::default();
        let duration = registry.histogram(
            "kubeproxy_sync_proxy_rules_duration_seconds",
            "Time to program the Service rules.",
            SYNC_BUCKETS,
        );
        let programming_duration = registry.histogram(
            "kubeproxy_network_programming_duration_seconds",
            "Time from when a pod became ready until the Service rules include it.",
            PROGRAMMING_BUCKETS,
        );
        let failures = registry.counter(
            "kubeproxy_sync_proxy_rules_nftables_sync_failures_total",
            "Number of failures to program the Service rules.",
        );
        let last_success = registry.gauge(
            "kubeproxy_sync_proxy_rules_last_timestamp_seconds",
            "When the Service rules were last programmed, in Unix time.",
        );

        Self {
            registry,
            duration,
            programming_duration,
            failures,
            last_success,
            stale_since: Mutex::new(Some(Instant::now())),
        }
    }
}

impl ServiceSyncs {
    /// Records an attempt that has just ended.
    pub fn record(&self, started: Instant, succeeded: bool) {
        self.duration.observe_duration(started.elapsed());
        let mut stale_since = self.stale_since.lock();
        if succeeded {
            self.last_success.set(Timestamp::now().as_second());
            *stale_since = None;
        } else {
            self.failures.inc();
            stale_since.get_or_insert(started);
        }
    }

    /// Records that the rules now reflect a change that happened at `trigger_time`.
    pub fn record_programmed(&self, trigger_time: Timestamp) {
        self.programming_duration.observe_duration(until(Timestamp::now(), trigger_time));
    }

    fn is_healthy(&self) -> bool {
        self.stale_since.lock().is_none_or(|since| since.elapsed() < STALE_TIMEOUT)
    }

    /// `node_eligible` is absent for `/livez`.
    fn health(&self, node_eligible: Option<bool>) -> Response<Body> {
        let healthy = self.is_healthy() && node_eligible != Some(false);
        let mut report = json!({
            "lastUpdated": Timestamp::from_second(self.last_success.get()).unwrap_or_default().to_string(),
            "currentTime": Timestamp::now().to_string(),
            "healthy": healthy,
        });
        if let Some(eligible) = node_eligible {
            report["nodeEligible"] = eligible.into();
        }
        buffered(if healthy { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }, JSON, report.to_string())
    }
}

/// Whether load balancers should send new connections to the node.
fn is_eligible(node: &Node) -> bool {
    let mut taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    node.metadata.deletion_timestamp.is_none() && !taints.any(|taint| taint.key == DELETION_TAINT)
}

#[derive(Clone, Copy)]
enum Port {
    Health,
    Metrics,
}

/// The server of both ports.
pub struct ProxyStatus {
    pub config: Arc<HostConfig>,
    pub syncs: Arc<ServiceSyncs>,
    /// For the `rest_client_*` metrics, which kube-proxy has too.
    pub operations: Arc<OperationMetrics>,
    pub cache: Arc<RwLock<ObjectCache>>,
    pub shutting_down: watch::Receiver<bool>,
    pub warnings: Arc<dyn NodeWarnings>,
}

impl ProxyStatus {
    /// Serves until it is dropped.
    pub async fn serve(self: Arc<Self>) {
        let health = host_addresses(&self.config, self.config.kubelet.proxy_health_port());
        let metrics = BTreeSet::from([self.config.kubelet.proxy_metrics_address()]);

        tokio::join!(
            self.serve_port("kubelet.proxyHealthzPort", health, Port::Health),
            self.serve_port("kubelet.proxyMetricsBindAddress", metrics, Port::Metrics),
        );
    }

    async fn serve_port(self: &Arc<Self>, setting: &str, addresses: BTreeSet<SocketAddr>, port: Port) {
        let status: Arc<dyn Handler> = Arc::new(StatusHandler { status: Arc::clone(self), port });
        let handler = move |stream: TcpStream, _: IpAddr| serve_http(Box::new(stream), Arc::clone(&status)).boxed();

        listen(self.warnings.as_ref(), setting, addresses, &handler).await;
    }

    /// Whether load balancers should send new connections to this node.
    fn is_node_eligible(&self) -> bool {
        let is_kept = self.cache.read().node(&self.config.name).is_none_or(|node| is_eligible(node));
        is_kept && !*self.shutting_down.borrow()
    }
}

struct StatusHandler {
    status: Arc<ProxyStatus>,
    port: Port,
}

#[async_trait::async_trait]
impl Handler for StatusHandler {
    async fn handle(&self, request: &Parts) -> Response<Body> {
        if let Some(response) = reject_method(request) {
            return response;
        }

        let syncs = &self.status.syncs;
        match (self.port, request.uri.path()) {
            (_, "/healthz") => syncs.health(Some(self.status.is_node_eligible())),
            (Port::Health, "/livez") => syncs.health(None),
            (Port::Metrics, "/proxyMode") => text(StatusCode::OK, "nftables"),
            (Port::Metrics, "/metrics") => {
                let parts = [syncs.registry.encode(), self.status.operations.encode_requests(), process_metrics()];
                buffered(StatusCode::OK, CONTENT_TYPE, parts.concat())
            }
            (Port::Health, _) => text(StatusCode::NOT_FOUND, "this port serves /healthz and /livez"),
            (Port::Metrics, _) => text(StatusCode::NOT_FOUND, "this port serves /healthz, /metrics and /proxyMode"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn unhealthy_after_a_minute_of_failures() {
        let syncs = ServiceSyncs::default();
        syncs.record(Instant::now(), true);
        tokio::time::advance(2 * STALE_TIMEOUT).await;
        for expected in [200, 200, 503] {
            syncs.record(Instant::now(), false);
            assert_eq!(syncs.health(Some(true)).status().as_u16(), expected);
            tokio::time::advance(STALE_TIMEOUT / 2).await;
        }
        syncs.record(Instant::now(), true);
        assert_eq!([None, Some(false)].map(|eligible| syncs.health(eligible).status().as_u16()), [200, 503]);
        assert!(syncs.registry.encode().contains("sync_failures_total 3"));
    }

    #[test]
    fn programming_duration_starts_at_the_trigger_time() {
        let syncs = ServiceSyncs::default();
        // The second change comes from a host whose clock is ahead.
        for offset in [-3600, 3600] {
            syncs.record_programmed(Timestamp::from_second(Timestamp::now().as_second() + offset).unwrap());
        }
        let snapshot = syncs.programming_duration.snapshot();
        assert_eq!((snapshot.count(), snapshot.buckets[0].1), (2, 1));
        assert!(snapshot.sum >= 3600.0, "{snapshot:?}");
    }

    #[test]
    fn a_node_that_is_about_to_be_deleted_is_not_eligible() {
        let tainted = |key: &str| json!({ "spec": { "taints": [{ "key": key, "effect": "NoSchedule" }] } });
        let deleting = json!({ "metadata": { "deletionTimestamp": "2026-01-01T00:00:00Z" } });
        let eligible = [tainted("other"), tainted(DELETION_TAINT), deleting]
            .map(|node| is_eligible(&serde_json::from_value(node).unwrap()));
        assert_eq!(eligible, [true, false, false]);
    }
}
