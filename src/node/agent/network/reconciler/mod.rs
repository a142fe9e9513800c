//! Reconciles the node's network: its own configuration, routes to peers, host ports, network policies and Services.

mod service_sync;
#[cfg(test)]
mod tests;

use super::dns::UpstreamDns;
use super::federation::remote_clusters;
use super::health_check::HealthCheckServers;
use super::host_ports::HostPorts;
use super::localhost_ports::LocalhostPorts;
use super::node_table::NodeTable;
use super::nodes::families;
use super::reconnection::ReconnectionGrace;
use super::repair::{RESYNC_INTERVAL, check_forwarding};
use super::reserved::{Reserved, ReservedTracker};
use super::service_cidrs::ServiceCidrs;
use super::service_filter::ServiceFilter;
use super::trigger_times::TriggerTimes;
use super::{ClusterAddresses, HostPortTable, NetworkStatus, PolicyEnforcer, dns};
use crate::events::EventRecorder;
use parking_lot::RwLock;
use raftsman_api::backend::Backend;
use raftsman_api::nat::private_network;
use raftsman_config::HostConfig;
use raftsman_network::interface::{
    HostPort, Network, NodeNetwork, PeerUpdate, RemoteClusters, RemoteHealth, ServiceEntry,
};
use raftsman_node_monitoring::ServiceSyncs;
use raftsman_node_objects::cache::{Change, Name, ObjectCache};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};

const BATCH_DELAY: Duration = Duration::from_millis(10);
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// What the reconciler reads, programs and publishes. It outlives a reconciler that panics.
#[derive(Clone)]
pub struct ReconcilerContext {
    pub config: Arc<HostConfig>,
    pub cache: Arc<RwLock<ObjectCache>>,
    /// The masters' peer addresses, as `ip:port`.
    pub known_masters: Arc<RwLock<Vec<String>>>,
    pub host_ports: HostPortTable,
    pub network: Arc<dyn Network>,
    pub policies: Arc<PolicyEnforcer>,
    pub status: Arc<NetworkStatus>,
    pub cluster_addresses: Arc<ClusterAddresses>,
    pub service_syncs: Arc<ServiceSyncs>,
    pub events: EventRecorder,
}

/// Reconciles the node's network with the cluster state.
pub struct NetworkReconciler {
    context: ReconcilerContext,
    nodes: NodeTable,
    /// `nodes` must be built again: at the start and at every resync.
    nodes_dirty: bool,
    reserved_tracker: ReservedTracker,
    reserved: Reserved,
    service_cidrs: ServiceCidrs,
    /// The network has the hosts of `reserved`.
    hosts_synced: bool,
    service_filter: ServiceFilter,
    configured: Option<NodeNetwork>,
    backend: Option<Backend>,
    /// The network has the peers of `nodes`, apart from `dirty_peers`.
    peers_synced: bool,
    dirty_peers: BTreeSet<String>,
    remote_clusters: Option<RemoteClusters>,
    /// Why remote clusters or nodes are left out, as last reported.
    remote_problems: Vec<String>,
    remote_health_updates: watch::Receiver<RemoteHealth>,
    /// The health that `entries` reflect.
    remote_health: RemoteHealth,
    /// The Services that have endpoints in other clusters.
    remote_services: BTreeSet<Name>,
    desired_ports: watch::Receiver<HostPorts>,
    host_ports: Option<Vec<HostPort>>,
    dns: UpstreamDns,
    /// This node or the DNS configuration changed, or the host is due to be checked again.
    config_dirty: bool,
    entries: BTreeMap<Name, Arc<ServiceEntry>>,
    dirty_services: BTreeSet<Name>,
    reconnection: ReconnectionGrace,
    trigger_times: TriggerTimes,
    /// All Services must be sent: none were yet, or the last update failed.
    needs_full_sync: bool,
    /// The `healthCheckNodePort` servers.
    health_checks: HealthCheckServers,
    localhost_ports: LocalhostPorts,
    /// This node's zone, for topology-aware routing.
    zone: Option<String>,
    /// Each node's private network, on which the choice of endpoints depends. A node that is not behind NAT is listed
    /// too: from behind NAT it is unreachable, while an unknown node counts as reachable.
    private_networks: BTreeMap<String, Option<String>>,
}

impl NetworkReconciler {
    pub fn new(context: ReconcilerContext) -> Self {
        let dirty_services = context.cache.read().service_names().cloned().collect();
        let private_networks = {
            let cache = context.cache.read();
            cache.nodes().map(|(name, node)| (name.clone(), private_network(node).map(str::to_owned))).collect()
        };

        Self {
            desired_ports: context.host_ports.subscribe(),
            remote_health_updates: context.network.remote_health(),
            localhost_ports: LocalhostPorts::new(context.config.address),
            context,
            nodes: NodeTable::default(),
            nodes_dirty: true,
            reserved_tracker: ReservedTracker::default(),
            reserved: Reserved::default(),
            service_cidrs: ServiceCidrs::default(),
            hosts_synced: false,
            service_filter: ServiceFilter::default(),
            configured: None,
            backend: None,
            peers_synced: false,
            dirty_peers: BTreeSet::new(),
            remote_clusters: None,
            remote_problems: Vec::new(),
            remote_health: RemoteHealth::default(),
            remote_services: BTreeSet::new(),
            host_ports: None,
            dns: UpstreamDns::default(),
            config_dirty: true,
            entries: BTreeMap::new(),
            dirty_services,
            reconnection: ReconnectionGrace::default(),
            trigger_times: TriggerTimes::new(jiff::Timestamp::now()),
            needs_full_sync: true,
            health_checks: HealthCheckServers::default(),
            zone: None,
            private_networks,
        }
    }

    /// Runs until the channel closes.
    pub async fn run(mut self, changes: &mut mpsc::UnboundedReceiver<Vec<Change>>) {
        let mut used_ports = self.context.status.subscribe_used_ports();
        let mut resync = tokio::time::interval(RESYNC_INTERVAL);
        resync.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

        loop {
            let succeeded = self.reconcile().await;
            tokio::select! {
                batch = changes.recv() => match batch {
                    Some(batch) => self.mark_dirty(batch),
                    None => return,
                },
                Ok(()) = self.desired_ports.changed() => {}
                Ok(()) = self.remote_health_updates.changed() => {}
                Ok(()) = used_ports.changed() => self.config_dirty = true,
                services = self.reconnection.expire() => self.dirty_services.extend(services),
                _ = resync.tick() => {
                    self.nodes_dirty = true;
                    self.config_dirty = true;
                    // A new address or route of the host may conflict with another cluster, which must be reported.
                    self.remote_clusters.take_if(|remote| !remote.clusters.is_empty());
                }
                // After a failure, retry following a delay or on the next change.
                () = tokio::time::sleep(RETRY_DELAY), if !succeeded => {}
            }

            // A rollout arrives as many messages; batch them into one transaction.
            tokio::time::sleep(BATCH_DELAY).await;
            while let Ok(batch) = changes.try_recv() {
                self.mark_dirty(batch);
            }
        }
    }

    fn mark_dirty(&mut self, changes: Vec<Change>) {
        for change in changes {
            match change {
                Change::Service(name) => {
                    self.dirty_services.insert(name);
                }
                Change::Node(name) => {
                    self.update_node(&name);
                    self.reconnection.observe(&self.context.cache.read(), &self.context.config.name);
                    self.update_private_network(name);
                }
                Change::Backend => {
                    self.config_dirty = true;
                    self.reserved_tracker.mark_dirty();
                }
                Change::ServiceCidrs | Change::Address(_) => self.service_cidrs.mark_dirty(),
                change if dns::is_dns_config(&change) => self.config_dirty = true,
                Change::Responsiveness(node) => {
                    self.dirty_services.extend(self.context.cache.read().services_on(&node))
                }
                _ => {}
            }
        }
    }

    fn update_node(&mut self, name: &str) {
        // Every step reads this node's own.
        self.config_dirty |= name == self.context.config.name;

        let altered = self.nodes.update(&self.context.cache.read(), name);
        self.dirty_peers.extend(altered.peers.then(|| name.to_owned()));
        if altered.addresses {
            self.reserved_tracker.mark_dirty();
        }
    }

    fn update_private_network(&mut self, node: String) {
        let cache = self.context.cache.read();
        let current = cache.node(&node).map(|node| private_network(node).map(str::to_owned));
        let previous = match &current {
            Some(network) => self.private_networks.insert(node.clone(), network.clone()),
            None => self.private_networks.remove(&node),
        };

        match previous == current {
            true => {}
            false if node == self.context.config.name => self.dirty_services.extend(cache.service_names().cloned()),
            false => self.dirty_services.extend(cache.services_on(&node)),
        }
    }

    fn update_reserved(&mut self) {
        let masters = self.context.known_masters.read().clone();
        let used_ports = self.context.status.used_ports();
        let cache = self.context.cache.read();
        let updated = self.reserved_tracker.update(&self.context.config, &cache, &self.nodes, masters, used_ports);
        let Some(reserved) = updated else { return };

        self.service_cidrs.mark_dirty();
        if reserved == self.reserved {
            return;
        }

        self.context.cluster_addresses.set_host_ips(&reserved.hosts.ips | &reserved.hosts.other_ips);
        self.hosts_synced = false;
        self.dirty_services.extend(self.service_filter.exposed());
        self.host_ports.take_if(|ports| !ports.is_empty());
        self.reserved = reserved;
    }

    fn rebuild_nodes_if_due(&mut self) {
        let cache = self.context.cache.read();
        if !std::mem::take(&mut self.nodes_dirty) && !self.nodes.is_outdated(&cache) {
            return;
        }

        let nodes = NodeTable::new(&cache, &self.context.config.name);
        self.dirty_peers.extend(self.nodes.differing_peers(&nodes));
        self.nodes = nodes;
        self.reserved_tracker.mark_dirty();
    }

    async fn reconcile(&mut self) -> bool {
        if self.config_dirty {
            self.rebuild_nodes_if_due();
            self.service_cidrs.mark_dirty();
        }

        self.update_reserved();
        if !self.hosts_synced {
            match self.context.network.set_hosts(&self.reserved.hosts).await {
                Ok(()) => self.hosts_synced = true,
                Err(error) => tracing::error!(%error, "failed to program the rules that protect the hosts"),
            }
        }

        // First, so that no other failure keeps a range in force that now contains a host.
        let cidrs_synced = self.service_cidrs.sync(&self.context, &self.reserved).await;

        let mut succeeded = true;
        if self.config_dirty {
            // Set the backend before any pod uses it.
            succeeded = self.sync_backend().await;
            if !self.configure().await {
                return false;
            }
            succeeded &= self.sync_peers().await;
            succeeded &= self.sync_remote_clusters().await;
            self.config_dirty = !succeeded;
            self.publish_reachability().await;
        } else if !self.dirty_peers.is_empty() {
            succeeded = self.sync_peers().await;
            self.config_dirty = !succeeded;
            // The peers decide when an earlier backend is no longer needed.
            self.publish_reachability().await;
        }
        succeeded &= self.sync_policies().await;
        succeeded &= self.sync_host_ports().await;
        self.sync_services().await && succeeded && cidrs_synced && self.hosts_synced
    }

    async fn sync_policies(&self) -> bool {
        if self.configured.is_none() {
            return true;
        }
        let applied = self.context.policies.apply().await;
        if let Err(error) = &applied {
            tracing::error!(%error, "failed to apply network policies; the previous ones stay in force");
        }
        applied.is_ok()
    }

    async fn sync_backend(&mut self) -> bool {
        let desired = self.context.cache.read().backend().clone();
        if self.backend.as_ref() == Some(&desired) {
            return true;
        }

        match self.context.network.set_backend(&desired).await {
            Ok(()) => {
                self.backend = Some(desired);
                true
            }
            Err(error) => {
                tracing::error!(%error, backend = %desired.name, "failed to set the pod network backend");
                false
            }
        }
    }

    /// Publishes how other nodes reach this node's pods.
    async fn publish_reachability(&self) {
        let reachability = self.context.network.reach().await;
        self.context.status.set_reachability(reachability);
    }

    async fn sync_peers(&mut self) -> bool {
        let names = std::mem::take(&mut self.dirty_peers);
        let update = match self.peers_synced {
            _ if self.configured.is_none() => return true,
            false => PeerUpdate::All(self.nodes.peers()),
            true if names.is_empty() => return true,
            true => PeerUpdate::Changed(self.nodes.peers_named(names)),
        };

        let result = self.context.network.set_peers(update).await;
        if let Err(error) = &result {
            tracing::error!(%error, "cannot set the routes to other nodes");
        }

        self.peers_synced = result.is_ok();
        self.peers_synced
    }

    async fn sync_remote_clusters(&mut self) -> bool {
        let Some(configured) = &self.configured else { return true };
        let clusters = remote_clusters(&self.context.cache.read(), &self.context.config, &configured.external_dns);
        if self.remote_clusters.as_ref() == Some(&clusters) {
            return true;
        }

        let result = self.context.network.set_remote_clusters(&clusters).await;
        self.remote_clusters = result.is_ok().then_some(clusters);

        let problems = result.unwrap_or_else(|error| vec![error.to_string()]);
        for problem in problems.iter().filter(|problem| !self.remote_problems.contains(problem)) {
            tracing::error!(problem, "cannot connect to pods of other clusters");
            self.context.events.node_warning("RemoteClusterUnreachable", problem.clone());
        }

        self.remote_problems = problems;
        self.remote_clusters.is_some()
    }

    async fn sync_host_ports(&mut self) -> bool {
        let desired: Vec<HostPort> = self.desired_ports.borrow_and_update().values().flatten().cloned().collect();
        if self.configured.is_none() || self.host_ports.as_ref() == Some(&desired) {
            return true;
        }

        let mut allowed = desired.clone();
        for port in allowed.extract_if(.., |port| self.reserved.has_local_port(port.protocol, port.port)) {
            self.report_reserved_host_port(&port);
        }

        self.localhost_ports.set_host_ports(&allowed);
        match self.context.network.set_host_ports(&allowed).await {
            Ok(()) => {
                self.host_ports = Some(desired);
                true
            }
            Err(error) => {
                tracing::error!(%error, "cannot set the pods' host ports");
                self.host_ports = None;
                false
            }
        }
    }

    fn report_reserved_host_port(&self, port: &HostPort) {
        let cache = self.context.cache.read();
        let owner = cache.pods().find(|(_, pod)| pod.metadata.uid.as_ref() == Some(&port.uid));
        let Some((_, pod)) = owner else { return };

        let message = format!("hostPort {} is ignored: it is reserved on this host. Use another port.", port.port);
        self.context.events.warning("Pod", &pod.metadata, "ReservedAddress", message);
    }

    async fn configure(&mut self) -> bool {
        let config = &self.context.config;
        let families = self.context.cache.read().node(&config.name).map(|node| families(config, node));
        let (Some(families), Some(dns_ip)) = (families.filter(|all| !all.is_empty()), config.network.cluster_dns_ip())
        else {
            return true;
        };

        let updated = self.dns.update(&self.context.cache.read());
        if let Err((map, problem)) = updated {
            tracing::error!(problem, "invalid cluster DNS configuration");
            self.context.events.warning("ConfigMap", &map.metadata, "InvalidDNSConfig", problem);
        }

        let external_dns = self.dns.resolver_config(&config.network);
        let dns_port = dns::port(self.context.cache.read().node(&config.name).map(Arc::as_ref));
        let cluster_domain = config.network.domain.clone();
        let desired = NodeNetwork { families, dns_ip, dns_port, cluster_domain, external_dns };
        if self.configured.as_ref() == Some(&desired) {
            return true;
        }

        let configured = match self.context.network.configure(&desired).await {
            // Before any pod is attached.
            Ok(()) => self.context.policies.apply().await,
            failed => failed,
        };

        match configured {
            Ok(()) => {
                let ranges: Vec<String> = desired.families.iter().map(|item| item.pod_cidr.to_string()).collect();
                tracing::info!(podCIDRs = ranges.join(","), "network is configured");

                self.configured = Some(desired);
                self.remote_clusters = None;
                self.needs_full_sync = true;
                self.context.status.clear_problem();

                // Check before the node becomes Ready, so that no pod is scheduled to a blocked node.
                check_forwarding(self.context.network.as_ref(), &self.context.status).await;
                self.publish_reachability().await;
                self.context.status.set_ready();
                true
            }
            Err(error) => {
                tracing::error!(%error, "cannot configure the node's network");
                self.context.status.set_problem(error.to_string());
                false
            }
        }
    }
}
