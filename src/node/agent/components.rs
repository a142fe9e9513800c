//! Constructs the agent's components. Nothing here starts a task.

use super::{Dependencies, state_dir};
use crate::conn_sync::ConnSyncService;
use crate::error::AgentError;
use crate::eviction::PressureConditions;
use crate::fencing::{FencingService, LeaseRenewer, LeaseState, NodeFencing};
use crate::images::NodePeers;
use crate::kubelet_api::{KubeletApi, ServiceSyncs};
use crate::metrics::AgentMetrics;
use crate::network::{AppliedPolicies, HostPorts};
use crate::node_status::MachineInfo;
use crate::object_cache::ObjectCache;
use crate::service::{AgentService, ImageStoreService, LayersService, Services, UsageHistory};
use crate::shared::Shared;
use crate::static_pods::Sources;
use crate::stream::Client;
use crate::tokens::TokenClient;
use parking_lot::RwLock;
use raftsman_config::HostConfig;
use raftsman_logs::host::HostLogs;
use std::net::IpAddr;
use std::sync::Arc;
use tokio::sync::{Notify, watch};

pub(super) fn cluster_dns(config: &HostConfig) -> Result<IpAddr, AgentError> {
    config.network.cluster_dns_ip().ok_or_else(|| {
        AgentError::Config(format!(
            "network.serviceCidr {} is too small to hold the cluster DNS address: make it larger",
            config.network.service_cidr
        ))
    })
}

pub(super) fn static_pod_sources(config: &HostConfig) -> Sources {
    Sources {
        directory: config.static_pod_path.clone(),
        url: config.static_pod_url.clone(),
        cache: state_dir(config).join("static-pods-of-url"),
        node: config.name.clone(),
    }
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

pub(super) fn shared(
    config: HostConfig,
    deps: &Dependencies,
    client: &Client,
    cache: Arc<RwLock<ObjectCache>>,
    cluster_dns: IpAddr,
    host_ports: HostPorts,
    logs: HostLogs,
) -> Shared {
    let metrics = AgentMetrics::new(client.identity.clone(), Arc::clone(&client.metrics));
    let tokens = TokenClient::new(
        client.identity.clone(),
        config.cluster_id.clone(),
        config.name.clone(),
        Arc::clone(&client.known_masters),
        Arc::clone(&metrics.operations),
    );

    Shared {
        machine: MachineInfo::detect(&state_dir(&config)),
        metrics,
        cluster_dns,
        network_ready: watch::Sender::new(false),
        network_problem: watch::Sender::new(None),
        network_blocked: watch::Sender::new(None),
        path_failures: watch::Sender::new(None),
        host_ips: Default::default(),
        used_ports: watch::Sender::new(String::new()),
        reachability: watch::Sender::default(),
        host_ports: watch::Sender::new(host_ports),
        pressure: watch::Sender::new(PressureConditions::new()),
        shutting_down: watch::Sender::new(false),
        is_host_shutting_down: deps.is_shutting_down,
        runtime_permits: Shared::runtime_permits(),
        tokens: Arc::new(tokens),
        volumes: Shared::volumes(&config),
        applied_policies: AppliedPolicies::default(),
        service_syncs: ServiceSyncs::default(),
        node_changed: Notify::new(),
        fencing: NodeFencing::new(&config, client.desired.voters(), Arc::clone(&cache)),
        lease_epoch: client.lease_epoch.clone(),
        synced_epoch: watch::Sender::new(0),
        pods: Arc::clone(&deps.pods),
        images: Arc::clone(&deps.images),
        network: Arc::clone(&deps.network),
        log_collector: crate::logs::collector(&config, &logs, Arc::clone(&cache)),
        logs,
        cache,
        outbox: Arc::clone(&client.outbox),
        config,
    }
}

/// The node's gRPC services. Also registers the other nodes as a source of blobs with the image store, because that
/// client shares state with the service for blobs.
pub(super) fn services(
    shared: &Arc<Shared>,
    deps: &Dependencies,
    client: &Client,
    fencing: FencingService,
    history: Arc<UsageHistory>,
) -> Services {
    let rendezvous = Arc::default();
    let peers = NodePeers::new(
        client.identity.clone(),
        client.node.clone(),
        Arc::clone(&shared.cache),
        Arc::clone(&rendezvous),
    );
    deps.images.set_peers(Arc::new(peers));

    Services {
        fencing,
        kubelet_api: KubeletApi::for_node(shared, client),
        witness: ConnSyncService {
            addresses: Arc::clone(&deps.addresses),
            unresponsive: client.desired.silent_nodes(),
        },
        support: raftsman_support::ReportService(serde_json::json!(shared.config)),
        layers: LayersService { images: Arc::clone(&deps.images), rendezvous },
        store: ImageStoreService { images: Arc::clone(&deps.images) },
        agent: AgentService {
            faults: Arc::new(crate::faults::Faults::new(&shared.config)),
            pods: Arc::clone(&deps.pods),
            images: Arc::clone(&deps.images),
            network: Arc::clone(&deps.network),
            history,
            logs: shared.logs.clone(),
            host_ips: shared.config.addresses().iter().copied().collect(),
            cache: Arc::clone(&shared.cache),
        },
    }
}
