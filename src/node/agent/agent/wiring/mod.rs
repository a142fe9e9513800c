//! Gives each of the agent's tasks, servers and loops the parts that it uses.
//!
//! This is the only place that knows all parts. A task names what it needs in a struct or in parameters of its own, and
//! never receives the [`Wiring`]. A value that one task publishes reaches the others as a receiver.

mod background;
mod pods;
mod servers;

use super::Dependencies;
use crate::error::AgentError;
use crate::events::EventRecorder;
use crate::fencing::{LeaseEpochs, LeaseRenewer, LeaseState, NodeFencing};
use crate::network::{ClusterAddresses, HostPortTable, NetworkStatus, PolicyEnforcer};
use crate::node_status::StatusTrigger;
use crate::reservations::add_default_reservations;
use crate::static_pods::Sources;
use crate::stream::Client;
use parking_lot::RwLock;
use raftsman_config::HostConfig;
use raftsman_logs::collect::ContainerCollector;
use raftsman_logs::host::HostLogs;
use raftsman_node_devices::DeviceManager;
use raftsman_node_host::pressure::{PressureConditions, pid_capacity};
use raftsman_node_host::{KubeletDir, MachineInfo, state_dir};
use raftsman_node_monitoring::ServiceSyncs;
use raftsman_node_monitoring::metrics::PodInventory;
use raftsman_node_objects::cache::ObjectCache;
use raftsman_node_replicated::Manager;
use raftsman_node_volumes::VolumeHost;
use raftsman_runtime::interface::Pods;
use std::net::IpAddr;
use std::sync::Arc;
use tokio::sync::watch;

/// The parts that more than one task uses, while the agent starts. Those that concern the masters are the [`Client`]'s.
pub(super) struct Wiring {
    config: Arc<HostConfig>,
    machine: Arc<MachineInfo>,
    deps: Dependencies,
    cache: Arc<RwLock<ObjectCache>>,
    events: EventRecorder,
    status_trigger: StatusTrigger,
    pressure: watch::Sender<PressureConditions>,
    shutting_down: watch::Sender<bool>,
    network: NetworkParts,
    fencing: Arc<NodeFencing>,
    epochs: LeaseEpochs,
    volumes: Arc<VolumeHost>,
    devices: Arc<DeviceManager>,
    pod_inventory: Arc<PodInventory>,
    logs: HostLogs,
    /// `None` if logs are disabled.
    log_collector: Option<ContainerCollector>,
}

/// What the network's tasks share with each other and with the rest of the agent.
struct NetworkParts {
    cluster_dns: IpAddr,
    status: Arc<NetworkStatus>,
    host_ports: HostPortTable,
    policies: Arc<PolicyEnforcer>,
    cluster_addresses: Arc<ClusterAddresses>,
    service_syncs: Arc<ServiceSyncs>,
}

impl Wiring {
    /// Inspects the machine and loads the checkpoints of devices. Starts no task.
    pub(super) fn new(
        mut config: HostConfig,
        deps: Dependencies,
        client: &Client,
        cache: Arc<RwLock<ObjectCache>>,
        cluster_dns: IpAddr,
        host_ports: HostPortTable,
        logs: HostLogs,
    ) -> Result<Self, AgentError> {
        let machine = MachineInfo::detect(&state_dir(&config));
        if machine.memory == 0 || machine.disk == 0 {
            tracing::error!(
                memory = machine.memory,
                disk = machine.disk,
                "failed to measure the node's capacity; check /proc/meminfo and the disk of dataDir, then restart"
            );
        }

        add_default_reservations(&mut config.kubelet, &config.roles, machine.memory, pid_capacity());
        let events = EventRecorder::new(config.name.clone(), Arc::clone(&client.outbox));

        let kubelet = KubeletDir::new(config.kubelet_dir.clone());
        let devices = DeviceManager::new(kubelet.root());
        let mut volumes = volume_host(&config, kubelet);
        let replicated = Manager::new(&config, deps.pods.pods_dir(), Arc::clone(&cache));
        volumes.replicated = Some(Arc::new(replicated.map_err(|error| AgentError::Preflight(error.to_string()))?));

        let policies =
            PolicyEnforcer::new(config.network.pod_cidr, Arc::clone(&deps.network), Arc::clone(&cache), events.clone());
        let network = NetworkParts {
            cluster_dns,
            status: Arc::default(),
            host_ports,
            policies: Arc::new(policies),
            cluster_addresses: Arc::new(ClusterAddresses::new(&config.network, Arc::clone(&cache))),
            service_syncs: Arc::default(),
        };

        let fencing = NodeFencing::new(&config, client.desired.voters(), Arc::clone(&cache));
        let log_collector = crate::logs::collector(&config, &logs, Arc::clone(&cache));

        Ok(Self {
            config: Arc::new(config),
            machine: Arc::new(machine),
            deps,
            cache,
            events,
            status_trigger: StatusTrigger::default(),
            pressure: watch::Sender::default(),
            shutting_down: watch::Sender::new(false),
            network,
            fencing: Arc::new(fencing),
            epochs: LeaseEpochs::new(client.lease_epoch.clone()),
            volumes: Arc::new(volumes),
            devices: Arc::new(devices),
            pod_inventory: Arc::default(),
            logs,
            log_collector,
        })
    }
}

fn volume_host(config: &HostConfig, kubelet: KubeletDir) -> VolumeHost {
    let mut host = VolumeHost::new(state_dir(config).join("local-path"), kubelet);
    host.allows_faults = crate::faults::are_allowed(config);
    host.log_dir.clone_from(&config.log_dir);

    host
}

pub(super) fn cluster_dns(config: &HostConfig) -> Result<IpAddr, AgentError> {
    config.network.cluster_dns_ip().ok_or_else(|| {
        AgentError::Config(format!(
            "network.serviceCidr {} is too small to hold the cluster DNS address: make it larger",
            config.network.service_cidr
        ))
    })
}

pub(super) async fn static_pod_sources(config: &HostConfig, pods: &dyn Pods) -> Result<Sources, AgentError> {
    let is_configured = config.static_pod_path.is_some() || config.static_pod_url.is_some();
    let existing = if is_configured { pods.pods().await? } else { Vec::new() };

    Ok(Sources {
        directory: config.static_pod_path.clone(),
        url: config.static_pod_url.clone(),
        cache: state_dir(config).join("static-pods-of-url"),
        directory_cache: state_dir(config).join("static-pods-of-directory"),
        node: config.name.clone(),
        existing: existing.into_iter().map(|pod| pod.spec.uid).collect(),
    })
}

pub(super) fn lease_renewer(client: &Client, state: Arc<LeaseState>) -> LeaseRenewer {
    LeaseRenewer {
        lineage: Arc::clone(&client.lineage),
        identity: client.identity.clone(),
        cluster_id: client.cluster_id.clone(),
        node: client.node.clone(),
        masters: Arc::clone(&client.known_masters),
        stream_master: Arc::clone(&client.stream_master),
        address: client.address,
        state,
    }
}
