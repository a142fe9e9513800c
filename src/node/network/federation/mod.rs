//! Pod traffic between the clusters of a federation.
//!
//! Whatever the cluster's own backend, each node has a userspace WireGuard tunnel to every node of the other clusters.
//! Their whole pod CIDRs are routed into it, so a packet for an unknown node is dropped and never leaves unencrypted.
//! A table of its own confines what enters and leaves the tunnel.
//!
//! A node's *tunnel address* is the network address of its pod CIDR, which no pod gets. It is the source of the node's
//! own traffic to other clusters, and the target of their probes.

mod health;
mod plan;
mod prober;
mod rules;

pub use rules::{TABLE_SUFFIX, TunnelRules};

use crate::interface::{IpFamily, KernelError, NetworkError, PeerNode, RemoteClusters, RemoteHealth};
use crate::links::{Namespace, Route, RouteConn, address_of, sysctl};
use crate::rules::FamilyConfig;
use crate::tunnel::{PrivateKey, Tunnel};
use ipnet::IpNet;
use parking_lot::Mutex;
use plan::{LocalNetworks, Plan};
use prober::Prober;
use rtnetlink::packet_route::address::AddressScope;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::watch;

/// The tunnel's interface.
pub const DEVICE: &str = "raft-federation";
/// UDP port of the tunnel, on the node's address.
pub const TUNNEL_PORT: u16 = 51822;
/// UDP port of the probes, inside the tunnel.
const PROBE_PORT: u16 = 51823;

/// IPv6, UDP and WireGuard headers, and the authentication tag.
const OVERHEAD_BYTES: u32 = 80;
/// Paths between sites often carry less than the local link: this fits a path MTU of 1460.
const MAX_MTU: u32 = 1380;
/// The minimum MTU of IPv6 (RFC 8200).
const MIN_MTU: u32 = 1280;

/// The tunnel's inputs from this node and its cluster.
pub struct LocalNode<'a> {
    pub families: &'a [FamilyConfig],
    pub peers: &'a [PeerNode],
    pub underlay_mtu: u32,
    pub key: PrivateKey,
}

/// This node's tunnel to the other clusters.
pub struct FederationTunnel {
    health: watch::Sender<RemoteHealth>,
    rules: Arc<Mutex<TunnelRules>>,
    running: Option<Running>,
}

struct Running {
    tunnel: Tunnel,
    prober: Prober,
    /// Index of the interface that both use.
    link: u32,
}

impl FederationTunnel {
    pub fn new(rules: TunnelRules, health: watch::Sender<RemoteHealth>) -> Self {
        Self { health, rules: Arc::new(Mutex::new(rules)), running: None }
    }

    /// Makes the next [`Self::sync`] rebuild the rules, which another program may have changed.
    pub fn invalidate_rules(&self) {
        self.rules.lock().invalidate();
    }

    /// Opens or repairs the tunnel and its routes. Returns a message for each cluster or node that is left out.
    pub async fn sync(
        &mut self,
        host: &RouteConn,
        namespace: &Namespace,
        local: &LocalNode<'_>,
        remote: &RemoteClusters,
    ) -> Result<Vec<String>, NetworkError> {
        let plan = plan::plan(&local_networks(host, local).await?, remote);
        // First, so that remote endpoints are avoided if the tunnel fails to open.
        self.health.send_if_modified(|health| {
            std::mem::replace(&mut health.cluster_cidrs, plan.cluster_cidrs.clone()) != plan.cluster_cidrs
        });

        // The tunnel never runs without its rules.
        if let Err(error) = self.sync_rules(local.families, &plan.cluster_cidrs).await {
            self.stop();
            return Err(error);
        }

        let running = self.ensure_running(host, namespace, local).await?;
        running.tunnel.set_peers(&plan.peers);
        let routed = sync_routes(host, running.link, local.families, &plan).await;
        running.prober.set_targets(plan.targets);
        routed.map(|()| plan.problems)
    }

    /// Closes the port, and removes the interface, routes and rules, also those that an earlier process left.
    pub async fn remove(&mut self, host: &RouteConn) -> Result<(), NetworkError> {
        self.running = None;
        self.health.send_if_modified(|health| std::mem::take(health) != RemoteHealth::default());
        if let Some(link) = host.link(DEVICE).await? {
            host.delete_link(link.index, DEVICE).await?;
        }
        self.sync_rules(&[], &BTreeSet::new()).await
    }

    fn stop(&mut self) {
        self.running = None;
        self.health.send_if_modified(|health| !std::mem::take(&mut health.reachable_cidrs).is_empty());
    }

    async fn sync_rules(&self, families: &[FamilyConfig], cidrs: &BTreeSet<IpNet>) -> Result<(), NetworkError> {
        let rules = Arc::clone(&self.rules);
        let families = families.to_vec();
        let cidrs = cidrs.clone();
        let result = tokio::task::spawn_blocking(move || rules.lock().sync(&families, &cidrs)).await;

        result.map_err(|error| NetworkError::kernel("update the rules of the tunnel to other clusters", error))?
    }

    async fn ensure_running(
        &mut self,
        host: &RouteConn,
        namespace: &Namespace,
        local: &LocalNode<'_>,
    ) -> Result<&Running, NetworkError> {
        let primary = local.families.first().ok_or(NetworkError::NoNodeAddress)?;
        let listen = SocketAddr::new(primary.node_ip, TUNNEL_PORT);
        let mtu = local.underlay_mtu.saturating_sub(OVERHEAD_BYTES).clamp(MIN_MTU, MAX_MTU);

        // The alias records the settings in the kernel, so that a change can be detected.
        let alias = format!("tunnel at {listen} for {}", primary.pod_cidr);
        let existing = host.link(DEVICE).await?;
        let matching = existing.as_ref().filter(|link| link.alias.as_ref() == Some(&alias)).map(|link| link.index);

        let intact = |running: &Running| Some(running.link) == matching && running.tunnel.is_healthy_with_mtu(mtu);
        if let Some(running) = self.running.take().filter(intact) {
            let running = self.running.insert(running);
            configure_link(host, running.link, mtu, local.families).await?;
            return Ok(running);
        }

        self.stop();
        if let Some(stale) = existing.filter(|_| matching.is_none()) {
            host.delete_link(stale.index, DEVICE).await?;
        }

        let failed = move |error: KernelError| {
            NetworkError::kernel(format!("open the tunnel to other clusters at {listen} and interface {DEVICE}"), error)
        };
        let key = local.key.clone();
        let open = move || {
            let tunnel = Tunnel::open(DEVICE, listen, mtu, &key).map_err(|error| failed(KernelError::Tunnel(error)))?;
            sysctl::configure_overlay_interface(DEVICE).map(|()| tunnel)
        };
        let tunnel = namespace.run(open).await?;

        let link = host.link(DEVICE).await?.ok_or_else(|| failed(KernelError::InterfaceVanished))?.index;
        configure_link(host, link, mtu, local.families).await?;
        host.set_alias(link, DEVICE, &alias).await?;

        let address = SocketAddr::new(primary.pod_cidr.network(), PROBE_PORT);
        let bind = move || prober::bind(address).map_err(|source| failed(KernelError::ProbeSocket { address, source }));
        let prober = Prober::start(namespace.run(bind).await?, self.health.clone());

        Ok(self.running.insert(Running { tunnel, prober, link }))
    }
}

async fn local_networks<'a>(host: &RouteConn, local: &LocalNode<'a>) -> Result<LocalNetworks<'a>, NetworkError> {
    let addresses = host.addresses().await?;
    let subnets =
        addresses.iter().filter_map(|message| IpNet::new(address_of(message)?, message.header.prefix_len).ok());

    Ok(LocalNetworks {
        families: local.families,
        nodes: local.peers,
        key: local.key.public(),
        subnets: subnets.map(|subnet| subnet.trunc()).collect(),
        routes: host.foreign_routes().await?.into_iter().map(|route| route.destination).collect(),
    })
}

async fn configure_link(host: &RouteConn, link: u32, mtu: u32, families: &[FamilyConfig]) -> Result<(), NetworkError> {
    host.set_mtu(link, DEVICE, mtu).await?;
    host.set_up(link, DEVICE).await?;
    for config in families {
        // Host scope, so that it is the source only where a route says so.
        host.add_address(link, config.pod_cidr.network(), AddressScope::Host, None).await?;
    }
    Ok(())
}

async fn sync_routes(host: &RouteConn, link: u32, families: &[FamilyConfig], plan: &Plan) -> Result<(), NetworkError> {
    let existing: Vec<Route> = host.routes().await?.into_iter().filter(|route| route.link == link).collect();

    let mut errors = Vec::new();
    for stale in existing.iter().filter(|route| !plan.cluster_cidrs.contains(&route.destination)) {
        errors.extend(host.delete_route(stale).await.err());
    }

    for &destination in &plan.cluster_cidrs {
        let Some(config) = families.iter().find(|config| config.family == IpFamily::of_cidr(destination)) else {
            continue;
        };
        let route = Route { destination, link, source: Some(config.pod_cidr.network()), ..Route::default() };
        if !existing.contains(&route) {
            errors.extend(host.replace_route(&route).await.err());
        }
    }

    NetworkError::combine("routes to other clusters", errors)
}
