//! The responses to authorized requests.

use super::configz::configz;
use super::health::Health;
use super::log_files;
use super::route::Route;
use crate::http_server::{Body, JSON, buffered, text};
use crate::metrics::{CONTENT_TYPE, NodeMetrics};
use bytes::Bytes;
use http::{Response, StatusCode};
use k8s_openapi::api::core::v1::Pod;
use parking_lot::RwLock;
use raftsman_config::HostConfig;
use raftsman_node_host::log_dir;
use raftsman_node_objects::cache::ObjectCache;
use std::fmt::Display;
use std::net::IpAddr;
use std::sync::Arc;
use tokio::sync::watch;

const NOT_FOUND: &str = "this path is not served; a node serves /metrics, /metrics/cadvisor, /metrics/probes, \
    /metrics/resource, /metrics/slis, /stats/summary, /pods, /healthz, /configz and /logs/";

#[async_trait::async_trait]
pub(super) trait Endpoints: Send + Sync {
    async fn respond(&self, route: Route, query: &str) -> Response<Body>;
}

/// What the kubelet API serves.
pub struct NodeEndpoints {
    config: Arc<HostConfig>,
    cluster_dns: IpAddr,
    cache: Arc<RwLock<ObjectCache>>,
    metrics: NodeMetrics,
    health: Health,
}

impl NodeEndpoints {
    /// The node is healthy once `network_ready` is true.
    pub fn new(
        config: Arc<HostConfig>,
        cluster_dns: IpAddr,
        cache: Arc<RwLock<ObjectCache>>,
        metrics: NodeMetrics,
        network_ready: watch::Receiver<bool>,
    ) -> Self {
        Self { config, cluster_dns, cache, metrics, health: Health::new(network_ready) }
    }

    fn pod_list(&self) -> Result<String, serde_json::Error> {
        let pods: Vec<Arc<Pod>> = self.cache.read().pods().map(|(_, pod)| Arc::clone(pod)).collect();
        let items = serde_json::to_string(&pods)?;
        Ok(format!(r#"{{"kind":"PodList","apiVersion":"v1","metadata":{{}},"items":{items}}}"#))
    }

    async fn logs(&self, path: &str, query: &str) -> Response<Body> {
        if !self.config.kubelet.serves_system_logs() {
            return text(StatusCode::METHOD_NOT_ALLOWED, "/logs is disabled by kubelet.enableSystemLogHandler");
        }
        if parameter(query, "query").is_some() {
            return text(StatusCode::NOT_IMPLEMENTED, "log queries are not supported; request a file below /logs/");
        }
        log_files::respond(log_dir(&self.config), path).await
    }
}

#[async_trait::async_trait]
impl Endpoints for NodeEndpoints {
    async fn respond(&self, route: Route, query: &str) -> Response<Body> {
        match route {
            Route::Metrics(path) => rendered(CONTENT_TYPE, self.metrics.render(path).await),
            Route::Slis => buffered(StatusCode::OK, CONTENT_TYPE, self.health.metrics()),
            Route::Summary => {
                let only_cpu_and_memory = parameter(query, "only_cpu_and_memory").is_some_and(|value| value == "true");
                rendered(JSON, self.metrics.summary(only_cpu_and_memory).await)
            }
            Route::Pods => rendered(JSON, self.pod_list()),
            Route::Healthz => match self.health.check() {
                Ok(()) => text(StatusCode::OK, "ok"),
                Err(failure) => text(StatusCode::INTERNAL_SERVER_ERROR, failure),
            },
            Route::Configz => buffered(StatusCode::OK, JSON, configz(&self.config, self.cluster_dns).to_string()),
            Route::Logs(path) => self.logs(&path, query).await,
            Route::Unknown => text(StatusCode::NOT_FOUND, NOT_FOUND),
        }
    }
}

fn parameter(query: &str, name: &str) -> Option<String> {
    url::form_urlencoded::parse(query.as_bytes()).find(|(key, _)| key == name).map(|(_, value)| value.into_owned())
}

fn rendered(content_type: &'static str, body: Result<impl Into<Bytes>, impl Display>) -> Response<Body> {
    match body {
        Ok(body) => buffered(StatusCode::OK, content_type, body),
        Err(error) => text(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()),
    }
}
