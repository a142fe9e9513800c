//! Node and pod metrics, under the names of the kubelet and cAdvisor.
//!
//! Pod workers count their operations ([`OperationMetrics`]) and publish what they last observed ([`PodMetrics`]).
//! Kernel counters and file systems are read only when a request, or the usage history, asks for them.

mod cadvisor;
mod cgroup;
mod exposition;
mod file_systems;
mod interfaces;
mod kubelet;
mod measurement;
mod operations;
mod pods;
mod probes;
mod resource;
mod summary;
#[cfg(test)]
mod tests;

pub use operations::OperationMetrics;
pub use pods::{PodInventory, PodMetrics};

use crate::shared::Shared;
use crate::stream::Identity;
use bytes::Bytes;
use cgroup::Cgroup;
use parking_lot::Mutex;
use raftsman_runtime::interface::{CounterScope, RuntimeError};
use raftsman_util::panic_guard::try_catch_blocking;
use std::sync::Arc;
use std::time::SystemTime;
use summary::SummaryCollector;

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

/// The metrics that the agent's components record for [`NodeMetrics`].
pub struct AgentMetrics {
    pub operations: Arc<OperationMetrics>,
    pub pods: PodInventory,
    identity: Identity,
}

impl AgentMetrics {
    pub fn new(identity: Identity, operations: Arc<OperationMetrics>) -> Self {
        Self { operations, pods: PodInventory::default(), identity }
    }
}

/// Produces the bodies of the kubelet API's metrics and statistics paths. Create one per agent.
pub struct NodeMetrics {
    shared: Arc<Shared>,
    host: Arc<Cgroup>,
    summary: SummaryCollector,
    /// The last body of `/metrics/cadvisor`. Page faults in a new buffer would cost as much as filling it.
    cadvisor_buffer: Mutex<Bytes>,
}

impl NodeMetrics {
    pub fn new(shared: Arc<Shared>) -> Self {
        let host = Arc::new(Cgroup::new(shared.pods.counter_source(CounterScope::Host), boot_time()));
        Self {
            summary: SummaryCollector::new(Arc::clone(&shared), Arc::clone(&host)),
            shared,
            host,
            cadvisor_buffer: Mutex::default(),
        }
    }

    /// The body of a metrics path, in the Prometheus text format.
    ///
    /// # Errors
    /// A collector panicked.
    pub async fn render(&self, path: MetricsPath) -> Result<Bytes, RuntimeError> {
        let shared = Arc::clone(&self.shared);
        let host = Arc::clone(&self.host);
        let pods = shared.metrics.pods.snapshots();

        match path {
            MetricsPath::Kubelet => {
                let claims = file_systems::claim_usage(&pods, &shared.volumes.drivers);
                let (claims, dns) = tokio::join!(claims, kubelet::dns_metrics(&shared));
                collect(move || kubelet::render(&shared, &pods, &claims, dns)).await.map(Bytes::from)
            }
            MetricsPath::Cadvisor => {
                // This copies if the last response is still being sent.
                let buffer = Vec::from(std::mem::take(&mut *self.cadvisor_buffer.lock()));
                let body = Bytes::from(collect(move || cadvisor::render(&shared.machine, &host, &pods, buffer)).await?);
                *self.cadvisor_buffer.lock() = body.clone();
                Ok(body)
            }
            MetricsPath::Resource => {
                collect(move || resource::render(&host, &pods, SystemTime::now())).await.map(Bytes::from)
            }
            MetricsPath::Probes => collect(move || probes::render(&pods)).await.map(Bytes::from),
        }
    }

    /// The whole JSON body of `/stats/summary`. `only_cpu_and_memory` is the query parameter of that name.
    ///
    /// # Errors
    /// A collector panicked.
    pub async fn summary(&self, only_cpu_and_memory: bool) -> Result<String, RuntimeError> {
        self.summary.render(only_cpu_and_memory).await
    }
}

/// Runs a collector on a blocking thread.
async fn collect<T: Send + 'static>(collector: impl FnOnce() -> T + Send + 'static) -> Result<T, RuntimeError> {
    let result = try_catch_blocking(collector).await;
    result.map_err(|panic| RuntimeError::Transient(panic.record("node", "collecting metrics").to_string()))
}

fn boot_time() -> SystemTime {
    SystemTime::now().checked_sub(raftsman_sys::boottime()).unwrap_or(SystemTime::UNIX_EPOCH)
}
