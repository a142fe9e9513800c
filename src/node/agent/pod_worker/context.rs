//! The parts of the node from which each pod worker is built.

use crate::encryption::SecretCipher;
use crate::fencing::{LeaseEpochs, NodeFencing};
use crate::images::PodImages;
use crate::logs::LogDrain;
use crate::network::{HostPortTable, PolicyEnforcer};
use crate::stream::Outbox;
use crate::tokens::TokenClient;
use parking_lot::RwLock;
use raftsman_config::HostConfig;
use raftsman_network::interface::Network;
use raftsman_node_devices::DeviceManager;
use raftsman_node_host::MachineInfo;
use raftsman_node_monitoring::metrics::{OperationMetrics, PodInventory};
use raftsman_node_objects::cache::ObjectCache;
use raftsman_node_volumes::VolumeHost;
use raftsman_runtime::interface::Pods;
use std::net::IpAddr;
use std::sync::Arc;
use tokio::sync::{Semaphore, watch};

/// Limit on concurrent create and start operations, across all pods.
pub const MAX_CONCURRENT_RUNTIME_OPS: usize = 8;

/// One for all workers of the node. Only constructors receive it: each component of a worker keeps the handles that it
/// uses, and nothing keeps the context.
pub struct WorkerContext {
    pub config: Arc<HostConfig>,
    pub machine: Arc<MachineInfo>,
    pub cluster_dns: IpAddr,

    /// Objects received from the masters.
    pub cache: Arc<RwLock<ObjectCache>>,
    /// Reports to send to the masters.
    pub outbox: Arc<Outbox>,
    pub tokens: Arc<TokenClient>,
    pub cipher: Arc<SecretCipher>,

    pub pods: Arc<dyn Pods>,
    /// Has [`MAX_CONCURRENT_RUNTIME_OPS`] permits.
    pub runtime_permits: Arc<Semaphore>,
    pub images: Arc<PodImages>,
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
    pub logs: Arc<LogDrain>,
}
