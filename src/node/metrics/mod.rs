//! What the node reports about itself and its pods, under the names of the kubelet and cAdvisor.
//!
//! Everything is read when it is requested. Between requests only event counters are incremented.

use crate::shared::Shared;
use raftsman_runtime::interface::RuntimeError;
use std::sync::Arc;

/// The `Content-Type` of [`NodeMetrics::render`]'s result.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// A metrics path of the kubelet API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetricsPath {
    /// `/metrics`
    Kubelet,
    /// `/metrics/cadvisor`
    Cadvisor,
    /// `/metrics/resource`
    Resource,
    /// `/metrics/probes`
    Probes,
}

/// Produces the bodies of the kubelet API's metrics and statistics paths. Create one per agent.
pub struct NodeMetrics {
    shared: Arc<Shared>,
}

impl NodeMetrics {
    pub fn new(shared: Arc<Shared>) -> Self {
        Self { shared }
    }

    /// The body of a metrics path, in the Prometheus text format.
    ///
    /// # Errors
    /// The runtime cannot list its pods.
    pub async fn render(&self, path: MetricsPath) -> Result<String, RuntimeError> {
        self.exposition(path).await
    }

    /// The whole JSON body of `/stats/summary`. `only_cpu_and_memory` is the query parameter of that name.
    ///
    /// # Errors
    /// The runtime cannot list its pods.
    pub async fn summary(&self, only_cpu_and_memory: bool) -> Result<String, RuntimeError> {
        self.summary_json(only_cpu_and_memory).await
    }
}
