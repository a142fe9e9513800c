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
pub use probes::ProbeOutcome;

use bytes::Bytes;
use cgroup::Cgroup;
use kubelet::KubeletCollector;
use parking_lot::{Mutex, RwLock};
use raftsman_config::HostConfig;
use raftsman_logs::host::HostLogs;
use raftsman_network::interface::Network;
use raftsman_node_host::MachineInfo;
use raftsman_node_objects::cache::ObjectCache;
use raftsman_node_volumes::CsiDrivers;
use raftsman_pki::HostCredentials;
use raftsman_runtime::interface::{CounterScope, Images, Pods, RuntimeError};
use raftsman_util::panic_guard::try_catch_blocking;
use std::sync::Arc;
use std::time::SystemTime;
use summary::SummaryCollector;

/// The `Content-Type` of [`NodeMetrics::render`]'s result.
pub(crate) const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// A metrics path of the kubelet API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MetricsPath {
    /// `/metrics`
    Kubelet,
    /// `/metrics/cadvisor`
    Cadvisor,
    /// `/metrics/resource`
    Resource,
    /// `/metrics/probes`
    Probes,
}

/// Where the metrics come from. Each collector keeps only the sources that it reads.
pub struct MetricSources {
    pub config: Arc<HostConfig>,
    pub machine: Arc<MachineInfo>,
    pub credentials: HostCredentials,
    pub operations: Arc<OperationMetrics>,
    pub pods: Arc<PodInventory>,
    pub cache: Arc<RwLock<ObjectCache>>,
    pub runtime: Arc<dyn Pods>,
    pub images: Arc<dyn Images>,
    pub network: Arc<dyn Network>,
    pub drivers: Arc<CsiDrivers>,
    pub logs: HostLogs,
}

/// Produces the bodies of the kubelet API's metrics and statistics paths. Create one per agent.
pub struct NodeMetrics {
    pods: Arc<PodInventory>,
    machine: Arc<MachineInfo>,
    host: Arc<Cgroup>,
    drivers: Arc<CsiDrivers>,
    kubelet: Arc<KubeletCollector>,
    summary: SummaryCollector,
    /// The last body of `/metrics/cadvisor`. Page faults in a new buffer would cost as much as filling it.
    cadvisor_buffer: Mutex<Bytes>,
}

impl NodeMetrics {
    pub fn new(sources: MetricSources) -> Self {
        let host = Arc::new(Cgroup::new(sources.runtime.counter_source(CounterScope::Host), boot_time()));

        Self {
            kubelet: Arc::new(KubeletCollector::new(&sources)),
            summary: SummaryCollector::new(&sources, Arc::clone(&host)),
            pods: sources.pods,
            machine: sources.machine,
            host,
            drivers: sources.drivers,
            cadvisor_buffer: Mutex::default(),
        }
    }

    /// The body of a metrics path, in the Prometheus text format.
    ///
    /// # Errors
    /// A collector panicked.
    pub(crate) async fn render(&self, path: MetricsPath) -> Result<Bytes, RuntimeError> {
        let host = Arc::clone(&self.host);
        let pods = self.pods.snapshots();

        match path {
            MetricsPath::Kubelet => {
                let claims = file_systems::claim_usage(&pods, &self.drivers);
                let (claims, dns) = tokio::join!(claims, self.kubelet.dns_metrics());

                let kubelet = Arc::clone(&self.kubelet);
                collect(move || kubelet.render(&pods, &claims, dns)).await.map(Bytes::from)
            }
            MetricsPath::Cadvisor => {
                // This copies if the last response is still being sent.
                let buffer = Vec::from(std::mem::take(&mut *self.cadvisor_buffer.lock()));
                let machine = Arc::clone(&self.machine);

                let body = Bytes::from(collect(move || cadvisor::render(&machine, &host, &pods, buffer)).await?);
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
    pub(crate) async fn summary(&self, only_cpu_and_memory: bool) -> Result<String, RuntimeError> {
        self.summary.render(self.pods.snapshots(), only_cpu_and_memory).await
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
