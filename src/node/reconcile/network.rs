//! The node's own network, its peers and its services, brought to what the masters say.

use super::health::{Check, Checks};
use super::host_ports::HostPorts;
use super::outside::{self, Outside};
use super::services::{entry, zone};
use super::shared::Shared;
use crate::spec::servers;
use crate::world::{Change, Name, World};
use ipnet::IpNet;
use k8s_openapi::api::core::v1::{Node, ObjectReference};
use raftsman_api::backend::{Backend, REACH_ANNOTATION, Reach};
use raftsman_api::config::HostConfig;
use raftsman_network::border::{FamilyNetwork, HostPort, NetworkError, NodeNetwork, PeerNode, ServiceEntry, Services};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

const GATHER: Duration = Duration::from_millis(10);
const AGAIN: Duration = Duration::from_secs(2);
/// Resync for what sends no netlink notification: sysctls, iptables-legacy, the host's resolv.conf.
const VERIFY: Duration = Duration::from_secs(30);
/// Least time between two repairs, so that a program which changes rules all the time costs little.
const REPAIR_INTERVAL: Duration = Duration::from_millis(500);

/// The addresses that other nodes reach it by.
fn addresses(node: &Node) -> Vec<IpAddr> {
    let all = node.status.as_ref().and_then(|status| status.addresses.as_deref()).unwrap_or_default();
    all.iter().filter(|address| address.type_ == "InternalIP").filter_map(|it| it.address.parse().ok()).collect()
}

/// The node's ranges for pods.
pub fn pod_cidrs(node: &Node) -> Vec<IpNet> {
    let Some(spec) = &node.spec else { return Vec::new() };
    let mut texts: Vec<&String> = spec.pod_cidrs.iter().flatten().collect();
    if texts.is_empty() {
        texts.extend(&spec.pod_cidr);
    }
    texts.into_iter().filter_map(|text| text.parse().ok()).collect()
}

/// The node's place in each family of which it has a range for pods and an address. The cluster's first family is needed.
fn families(config: &HostConfig, own: &Node) -> Vec<FamilyNetwork> {
    let own = pod_cidrs(own);
    let (addresses, network) = (config.addresses(), &config.network);
    // What does not fit together in the first family is for the network to refuse, with the reason.
    let first = own.first().map(|range| FamilyNetwork {
        node_ip: addresses.iter().copied().find(|ip| ip.is_ipv4() == range.addr().is_ipv4()).unwrap_or(config.address),
        pod_cidr: *range,
        cluster_cidr: network.pod_cidr.first,
        service_cidr: network.service_cidr.first,
    });
    let second = network.pod_cidr.second.zip(network.service_cidr.second).and_then(|(cluster_cidr, service_cidr)| {
        let v4 = cluster_cidr.addr().is_ipv4();
        Some(FamilyNetwork {
            node_ip: addresses.iter().copied().find(|ip| ip.is_ipv4() == v4)?,
            pod_cidr: own.iter().copied().skip(1).find(|range| range.addr().is_ipv4() == v4)?,
            cluster_cidr,
            service_cidr,
        })
    });
    first.into_iter().chain(second).collect()
}

/// The node's first range for pods, if it has one yet.
pub fn pod_cidr(node: &Node) -> Option<IpNet> {
    pod_cidrs(node).first().copied()
}

/// How another node's pods are reached.
fn reach(node: &Node) -> Reach {
    let said = node.metadata.annotations.as_ref().and_then(|all| all.get(REACH_ANNOTATION));
    let mut reach = said.map_or_else(Reach::by_host_gw, |said| Reach::from(said.as_str()));
    let conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    if !conditions.into_iter().any(|one| one.type_ == "Ready" && one.status == "True") {
        // Nobody keeps an old way open for a node that is away.
        reach.sends.clear();
    }
    reach
}

/// The other nodes and what is behind them.
pub fn peers(world: &World, own: &str) -> Vec<PeerNode> {
    let others = world.nodes().filter(|(name, _)| *name != own);
    let peers = others.map(|(name, node)| PeerNode {
        name: name.clone(),
        ips: addresses(node),
        pod_cidrs: pod_cidrs(node),
        reach: reach(node),
    });
    peers.filter(|peer| !peer.ips.is_empty() && !peer.pod_cidrs.is_empty()).collect()
}

/// Resolvers of the host's own `/etc/resolv.conf`.
pub fn host_resolvers(text: &str) -> Vec<SocketAddr> {
    servers(text).filter_map(|server| Some(SocketAddr::new(server.parse().ok()?, 53))).collect()
}

/// Brings the network to what the masters say.
pub struct Networking {
    shared: Arc<Shared>,
    configured: Option<NodeNetwork>,
    backend: Option<Backend>,
    peers: Option<Vec<PeerNode>>,
    wanted_ports: watch::Receiver<HostPorts>,
    host_ports: Option<Vec<HostPort>>,
    outside: Outside,
    /// A node or what is said of names outside changed, or it is time to look at the host again.
    look: bool,
    entries: BTreeMap<Name, Arc<ServiceEntry>>,
    touched: BTreeSet<Name>,
    /// Nothing was handed over yet, or the last time failed.
    all: bool,
    /// Where others' load balancers ask whether Services have endpoints here.
    checks: Checks,
    /// This node's zone: which endpoints are near depends on it.
    zone: Option<String>,
}

impl Networking {
    /// From the kept state on.
    pub fn new(shared: Arc<Shared>) -> Self {
        let touched = shared.world.read().service_names().cloned().collect();
        Self {
            wanted_ports: shared.host_ports.subscribe(),
            shared,
            configured: None,
            backend: None,
            peers: None,
            host_ports: None,
            outside: Outside::default(),
            look: true,
            entries: BTreeMap::new(),
            touched,
            all: true,
            checks: Checks::default(),
            zone: None,
        }
    }

    /// Works until nobody can tell it anything any more.
    pub async fn run(mut self, changes: &mut mpsc::UnboundedReceiver<Vec<Change>>) {
        let mut verify = tokio::time::interval(VERIFY);
        verify.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let (network, mut next_repair) = (Arc::clone(&self.shared.network), Instant::now());
        loop {
            let done = self.bring().await;
            let repair_after = tokio::time::sleep_until(next_repair);
            let changed_externally = async {
                repair_after.await;
                network.changed_externally().await;
            };
            tokio::select! {
                news = changes.recv() => match news {
                    Some(news) => self.note(news),
                    None => return,
                },
                Ok(()) = self.wanted_ports.changed() => {}
                _ = verify.tick() => {
                    self.verify().await;
                    self.look = true;
                }
                () = changed_externally => {
                    self.verify().await;
                    next_repair = Instant::now() + REPAIR_INTERVAL;
                }
                // The kernel refused: again after a while, or when told.
                () = tokio::time::sleep(AGAIN), if !done => {}
            }
            // A rollout comes as many messages: one transaction for those of the same moment.
            tokio::time::sleep(GATHER).await;
            while let Ok(news) = changes.try_recv() {
                self.note(news);
            }
        }
    }

    fn note(&mut self, changes: Vec<Change>) {
        for change in changes {
            match change {
                Change::Service(name) => {
                    self.touched.insert(name);
                }
                Change::Node(_) | Change::Backend => self.look = true,
                change if outside::concerns(&change) => self.look = true,
                Change::Silence => self.touched.extend(self.shared.world.read().service_names().cloned()),
                _ => {}
            }
        }
    }

    /// Has what somebody else took away put back.
    async fn verify(&self) {
        if self.configured.is_none() {
            return;
        }
        if let Err(error) = self.shared.network.verify().await {
            tracing::error!(%error, "cannot make the node's network whole again");
        }
        self.try_forwarding().await;
    }

    /// Learns whether others' rules let pods' packets through this host. Where they do not, the node says so.
    async fn try_forwarding(&self) {
        let blocked = match self.shared.network.forwards().await {
            Ok(()) => None,
            Err(NetworkError::Blocked(by)) => Some(by),
            Err(error) => {
                tracing::warn!(%error, "cannot find out whether this host forwards packets of pods");
                return;
            }
        };
        self.shared.network_blocked.send_if_modified(|known| {
            let news = *known != blocked;
            match &blocked {
                Some(by) if news => tracing::error!("pods have no network: {by}"),
                None if news => tracing::info!("packets of pods pass this host again"),
                _ => {}
            }
            *known = blocked;
            news
        });
    }

    async fn bring(&mut self) -> bool {
        let mut well = true;
        if self.look {
            // Before there are pods that it is for.
            well = self.tell_backend().await;
            if !self.configure().await {
                return false;
            }
            well &= self.tell_peers().await;
            self.look = !well;
            self.say_reach().await;
        }
        well &= self.policies().await;
        well &= self.ports().await;
        self.services().await && well
    }

    async fn policies(&self) -> bool {
        if self.configured.is_none() {
            return true;
        }
        let isolated = self.shared.isolate().await;
        if let Err(error) = &isolated {
            tracing::error!(%error, "cannot carry out network policies: those of before stay in force");
        }
        isolated.is_ok()
    }

    async fn tell_backend(&mut self) -> bool {
        let wanted = self.shared.world.read().backend().clone();
        if self.backend.as_ref() == Some(&wanted) {
            return true;
        }
        match self.shared.network.set_backend(&wanted).await {
            Ok(()) => {
                self.backend = Some(wanted);
                true
            }
            Err(error) => {
                tracing::error!(%error, backend = %wanted.name, "cannot reach other nodes' pods as the masters want it");
                false
            }
        }
    }

    /// Tells the other nodes how this one's pods are reached from here on.
    async fn say_reach(&self) {
        let reach = self.shared.network.reach().await;
        self.shared.reach.send_if_modified(|said| {
            let news = *said != reach;
            *said = reach;
            news
        });
    }

    async fn tell_peers(&mut self) -> bool {
        let peers = peers(&self.shared.world.read(), &self.shared.config.name);
        if self.configured.is_none() || self.peers.as_ref() == Some(&peers) {
            return true;
        }
        match self.shared.network.set_peers(&peers).await {
            Ok(()) => {
                self.peers = Some(peers);
                true
            }
            Err(error) => {
                tracing::error!(%error, "cannot set the routes to other nodes");
                false
            }
        }
    }

    async fn ports(&mut self) -> bool {
        let wanted: Vec<HostPort> = self.wanted_ports.borrow_and_update().values().flatten().cloned().collect();
        if self.configured.is_none() || self.host_ports.as_ref() == Some(&wanted) {
            return true;
        }
        match self.shared.network.set_host_ports(&wanted).await {
            Ok(()) => {
                self.host_ports = Some(wanted);
                true
            }
            Err(error) => {
                tracing::error!(%error, "cannot set the pods' host ports");
                self.host_ports = None;
                false
            }
        }
    }

    async fn configure(&mut self) -> bool {
        let config = &self.shared.config;
        let families = self.shared.world.read().node(&config.name).map(|node| families(config, node));
        let (Some(families), Some(dns_ip)) = (families.filter(|all| !all.is_empty()), config.network.resolver()) else {
            return true;
        };
        let looked = self.outside.look(&self.shared.world.read());
        if let Err((map, problem)) = looked {
            tracing::error!(problem, "cannot read what the cluster says of names outside it");
            let regarding = ObjectReference {
                api_version: Some("v1".to_owned()),
                kind: Some("ConfigMap".to_owned()),
                namespace: map.metadata.namespace.clone(),
                name: map.metadata.name.clone(),
                uid: map.metadata.uid.clone(),
                ..ObjectReference::default()
            };
            self.shared.warn_of(&regarding, "InvalidDNSConfig", problem);
        }
        let outside = self.outside.names(&config.network);
        let wanted = NodeNetwork { families, dns_ip, cluster_domain: config.network.domain.clone(), outside };
        if self.configured.as_ref() == Some(&wanted) {
            return true;
        }
        let configured = match self.shared.network.configure(&wanted).await {
            // Before any pod is attached.
            Ok(()) => self.shared.isolate().await,
            failed => failed,
        };
        match configured {
            Ok(()) => {
                let ranges: Vec<String> = wanted.families.iter().map(|one| one.pod_cidr.to_string()).collect();
                tracing::info!(podCIDRs = ranges.join(","), "network is configured");
                self.configured = Some(wanted);
                self.all = true;
                self.shared.network_problem.send_replace(None);
                // Before the node is ready, so that no pod comes to it in vain.
                self.try_forwarding().await;
                self.say_reach().await;
                self.shared.network_ready.send_replace(true);
                true
            }
            Err(error) => {
                tracing::error!(%error, "cannot configure the node's network");
                let problem = Some(error.to_string());
                self.shared.network_problem.send_if_modified(|known| {
                    let news = *known != problem;
                    *known = problem;
                    news
                });
                false
            }
        }
    }

    async fn services(&mut self) -> bool {
        if self.configured.is_none() {
            return true;
        }
        let changed = self.changed();
        let news = match self.all {
            true => Services::All(self.entries.values().cloned().collect()),
            false if changed.is_empty() => return true,
            false => Services::Changed(changed),
        };
        match self.shared.network.set_services(news).await {
            Ok(()) => {
                self.all = false;
                true
            }
            Err(error) => {
                tracing::error!(%error, "cannot set the services' rules");
                self.all = true;
                false
            }
        }
    }

    /// The touched services of which the network does not know yet how they are.
    fn changed(&mut self) -> Vec<(Name, Option<Arc<ServiceEntry>>)> {
        let (world, own) = (self.shared.world.read(), &self.shared.config.name);
        let mut changed = Vec::new();
        let zone = zone(&world, own).map(str::to_owned);
        if std::mem::replace(&mut self.zone, zone.clone()) != zone {
            self.touched.extend(world.service_names().cloned());
        }
        for name in std::mem::take(&mut self.touched) {
            let mut new = entry(&world, &name, own);
            if let Some(new) = &mut new {
                let service_cidr = &self.shared.config.network.service_cidr;
                new.grown = new.cluster_ips.iter().any(|ip| !service_cidr.contains(ip));
                // Whoever may create a Service could otherwise intercept the ClusterIP of another, such as `kubernetes`.
                for ip in new.external_ips.extract_if(.., |ip| service_cidr.contains(ip)) {
                    let (namespace, service) = (&name.0, &name.1);
                    tracing::warn!(namespace, service, %ip, "ignoring an external IP inside the Service CIDR");
                }
            }
            let new = new.map(Arc::new);
            self.checks
                .set(&name, world.service(&name).zip(new.as_ref()).and_then(|(service, new)| Check::of(service, new)));
            if self.entries.get(&name) == new.as_ref() {
                continue;
            }
            match &new {
                Some(new) => self.entries.insert(name.clone(), Arc::clone(new)),
                None => self.entries.remove(&name),
            };
            changed.push((name, new));
        }
        changed
    }
}
