//! The parts of the node that the pod workers use.

use crate::fencing::{LeaseEpochs, NodeFencing};
use crate::images::PodImages;
use crate::logs::LogDrain;
use crate::network::{HostPortTable, PolicyEnforcer};
use crate::node_status::allocatable;
use crate::resolv_conf::host_resolv_conf;
use crate::spec::DnsSettings;
use crate::stream::Outbox;
use crate::tokens::TokenClient;
use parking_lot::RwLock;
use raftsman_config::HostConfig;
use raftsman_network::interface::Network;
use raftsman_node_devices::DeviceManager;
use raftsman_node_host::MachineInfo;
use raftsman_node_monitoring::metrics::{OperationMetrics, PodInventory};
use raftsman_node_objects::cache::ObjectCache;
use raftsman_node_objects::pod::DownwardInfo;
use raftsman_node_volumes::VolumeHost;
use raftsman_runtime::interface::Pods;
use std::net::IpAddr;
use std::sync::Arc;
use tokio::sync::{Semaphore, watch};

/// Limit on concurrent create and start operations, across all pods.
pub const MAX_CONCURRENT_RUNTIME_OPS: usize = 8;

/// One for all workers of the node.
pub struct WorkerContext {
    pub config: Arc<HostConfig>,
    pub machine: Arc<MachineInfo>,
    pub cluster_dns: IpAddr,

    /// Objects received from the masters.
    pub cache: Arc<RwLock<ObjectCache>>,
    /// Reports to send to the masters.
    pub outbox: Arc<Outbox>,
    pub tokens: Arc<TokenClient>,

    pub pods: Arc<dyn Pods>,
    /// Has [`MAX_CONCURRENT_RUNTIME_OPS`] permits.
    pub runtime_permits: Semaphore,
    pub images: PodImages,
    pub volumes: Arc<VolumeHost>,
    pub devices: Arc<DeviceManager>,

    pub network: Arc<dyn Network>,
    /// Whether the node's network is configured.
    pub network_ready: watch::Receiver<bool>,
    pub policies: Arc<PolicyEnforcer>,
    pub host_ports: HostPortTable,

    /// Decides which pods are fenced.
    pub fencing: Arc<NodeFencing>,
    pub epochs: LeaseEpochs,

    pub metrics: Arc<OperationMetrics>,
    pub pod_inventory: Arc<PodInventory>,
    pub logs: LogDrain,
}

impl WorkerContext {
    /// Returns the current cluster and host DNS settings.
    pub(super) fn dns_settings(&self) -> DnsSettings {
        let domain = self.config.network.domain.clone();
        DnsSettings { cluster: self.cluster_dns, domain, host: host_resolv_conf() }
    }

    /// Returns the downward API values for a pod with these IPs.
    pub(super) fn downward_info(&self, pod_ips: &[IpAddr]) -> DownwardInfo {
        DownwardInfo {
            host_ips: self.config.addresses(),
            pod_ips: pod_ips.to_vec(),
            memory: self.machine.memory,
            allocatable: allocatable(&self.machine, &self.config.kubelet),
        }
    }
}
