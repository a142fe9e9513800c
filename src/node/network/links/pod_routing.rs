//! Inter-node pod routing: applies the plan of the [`backends`](crate::links::backends) to the kernel.

use crate::interface::{NetworkError, PeerNode};
use crate::links::backends::{
    BackendContext, Claims, Conflict, DEVICE_PREFIX, Device, DeviceKind, PeerRoute, Plan, by_name, plan,
};
use crate::links::conn::{Link, RouteConn};
use crate::links::devices::Devices;
use crate::links::namespace::Namespace;
use crate::links::routes::Route;
use crate::links::{routing_rules, sysctl};
use crate::rules::FamilyConfig;
use crate::tunnel::PrivateKey;
use ipnet::IpNet;
use raftsman_api::backend::{Backend, Reachability};
use raftsman_config::BackendName;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// The desired and the active backends of this node.
#[derive(Default)]
pub struct PodRouting {
    desired: Backend,
    devices: Devices,
    /// The backends on which this node accepts packets. `None` until they have been read from the kernel.
    active: Option<BTreeSet<BackendName>>,
    sends: BTreeSet<BackendName>,
    /// Why the desired backend is not active.
    problem: Option<String>,
    /// The link between the nodes.
    underlay: Option<Link>,
    /// The path MTU to all other nodes.
    mtu: u32,
    /// The underlay's `rp_filter` value from before a backend migration began.
    saved_rp_filter: Option<String>,
    /// The conflicts between peers, as last logged.
    conflicts: BTreeSet<Conflict>,
    /// `None` while a change of one peer needs a pass over all.
    settled: Option<Settled>,
}

/// The kernel has all that the last plan wanted, and one backend is in use, so each peer's path depends on it alone.
struct Settled {
    claims: Claims,
    /// The index of the backend's interface, if it has one.
    link: Option<u32>,
}

/// The result of [`PodRouting::replace_peers`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Replacement {
    Done,
    /// Nothing was changed; call [`PodRouting::sync_peers`].
    NeedsAllPeers,
}

impl PodRouting {
    pub fn new(key_file: Option<PathBuf>) -> Self {
        Self { devices: Devices::new(key_file), ..Self::default() }
    }

    pub fn set_backend(&mut self, backend: &Backend) {
        self.desired = backend.clone();
        self.settled = None;
    }

    /// Returns what other nodes need in order to reach this node's pods.
    pub fn reach(&self) -> Reachability {
        let accepts = self.active.clone().unwrap_or_default();
        Reachability {
            accepts,
            sends: self.sends.clone(),
            key: self.devices.public_key(),
            problem: self.problem.clone(),
        }
    }

    /// The path MTU to all other nodes.
    pub fn mtu(&self) -> u32 {
        self.mtu
    }

    /// The VXLAN port, if that backend is desired or still accepts traffic.
    pub fn vxlan_port(&self) -> Option<u16> {
        self.uses(BackendName::Vxlan).then_some(self.desired.overlay.vxlan_port)
    }

    /// Whether the backend is desired or still accepts traffic.
    pub fn uses(&self, backend: BackendName) -> bool {
        self.desired.name == backend || self.active.as_ref().is_some_and(|active| active.contains(&backend))
    }

    pub fn underlay_mtu(&self) -> u32 {
        let link_mtu = self.underlay.as_ref().map_or(1500, |link| link.mtu);
        self.desired.mtu.map_or(link_mtu, |path_mtu| path_mtu.min(link_mtu))
    }

    /// The node's key. From the first call on, [`Self::reach`] includes its public half.
    pub fn private_key(&mut self) -> Result<PrivateKey, NetworkError> {
        self.devices.private_key()
    }

    fn context<'a>(&self, configs: &'a [FamilyConfig]) -> BackendContext<'a> {
        BackendContext { families: configs, mtu: self.underlay_mtu(), overlay: self.desired.overlay }
    }

    /// Starts accepting packets on the desired backend and on those already in use. Does not change routes.
    pub async fn prepare(
        &mut self,
        host: &RouteConn,
        namespace: &Namespace,
        underlay: &Link,
        configs: &[FamilyConfig],
    ) -> Result<(), NetworkError> {
        self.settled = None;
        self.underlay = Some(underlay.clone());
        let context = self.context(configs);
        let links = host.links().await?;

        let mut active = match &self.active {
            Some(active) => active.clone(),
            None => {
                // A report without the key would make the other clusters of a federation drop this node.
                if links.iter().any(|link| link.name == crate::federation::DEVICE) {
                    self.devices.private_key()?;
                }
                self.sends = backends_in_use(&links, &host.routes().await?, configs);
                self.sends.clone()
            }
        };

        let name = self.desired.name;
        let result = match by_name(name) {
            Some(backend) => match backend.device(&context) {
                Some(device) => self.devices.ensure(host, namespace, &links, &device).await,
                None => Ok(()),
            },
            None => Err(NetworkError::UnknownBackend(name)),
        };

        let problem = result.err().map(|error| error.to_string());
        if problem.is_none() {
            active.insert(name);
        } else {
            active.remove(&name);
        }

        if let Some(problem) = problem.as_ref().filter(|problem| self.problem.as_ref() != Some(*problem)) {
            tracing::error!(backend = %name, problem, "failed to set up the configured network backend");
        }
        self.problem = problem;

        let devices: Vec<Device> = active.iter().filter_map(|name| by_name(*name)?.device(&context)).collect();
        for device in devices.iter().filter(|device| device.backend != name) {
            self.devices.ensure(host, namespace, &links, device).await?;
        }

        self.mtu = devices.iter().map(|device| device.mtu).min().unwrap_or(context.mtu);
        self.active = Some(active);
        Ok(())
    }

    /// Programs the routes to other nodes' pods and removes stale state. One bad peer does not stop the others.
    pub async fn sync_peers(
        &mut self,
        host: &RouteConn,
        namespace: &Namespace,
        configs: &[FamilyConfig],
        peers: &BTreeMap<String, PeerNode>,
    ) -> Result<(), NetworkError> {
        self.settled = None;
        let Some(active) = &self.active else { return Ok(()) };
        let plan = plan(&self.context(configs), self.desired.name, active, peers.values());

        if plan.accepts.len() > 1 {
            self.loosen_rp_filter(namespace).await?;
        } else {
            self.restore_rp_filter(namespace).await?;
        }

        let links = host.links().await?;
        let index = |name: BackendName| {
            let device = plan.devices.iter().find(|device| device.backend == name)?.name();
            links.iter().find(|link| link.name == device).map(|link| link.index)
        };

        let mut errors: Vec<NetworkError> =
            plan.unreachable.iter().cloned().map(NetworkError::UnreachableNode).collect();
        for device in &plan.devices {
            if let (DeviceKind::Vxlan { .. }, Some(index)) = (&device.kind, index(device.backend)) {
                errors.extend(host.set_neighbours(index, &plan.neighbours(device.backend)).await.err());
            }

            let encrypted_peers = plan.encrypted_peers_of(device.backend);
            errors.extend(self.devices.set_peers(namespace, device, encrypted_peers).await.err());
        }

        let existing = host.routes().await?;
        let desired = planned_routes(&plan, index);
        errors.extend(change_routes(host, &existing, &desired, |old| is_peer_route(old, configs)).await);

        let pod_traffic_only = plan.paths.values().any(|(_, path)| path.routes.iter().any(|hop| hop.pod_traffic_only));
        let pods: Vec<IpNet> = configs.iter().filter(|_| pod_traffic_only).map(|config| config.pod_cidr).collect();
        errors.extend(routing_rules::set(host, &pods).await.err());

        let unused = |link: &&Link| {
            link.name.starts_with(DEVICE_PREFIX)
                && link.name != crate::federation::DEVICE
                && !plan.devices.iter().any(|device| device.name() == link.name)
        };
        for name in BackendName::ALL.into_iter().filter(|name| !plan.accepts.contains(name)) {
            self.devices.stop(name);
        }
        for link in links.iter().filter(unused) {
            errors.extend(host.delete_link(link.index, &link.name).await.err());
        }

        if errors.is_empty() && plan.accepts.len() == 1 {
            let link = plan.accepts.first().and_then(|name| index(*name));
            self.settled = Claims::of(&plan).map(|claims| Settled { claims, link });
        }

        for Conflict { winner, loser } in plan.conflicts.difference(&self.conflicts) {
            tracing::warn!(winner, loser, "two nodes have the same address, pod CIDR or key; delete the obsolete Node");
        }

        self.conflicts = plan.conflicts;
        self.mtu = plan.mtu;
        self.sends = plan.sends;
        self.active = Some(plan.accepts);
        NetworkError::combine("routes to other nodes", errors)
    }

    /// Changes the paths to some peers from `old` to `new`, without reading the kernel's state.
    pub async fn replace_peers(
        &mut self,
        host: &RouteConn,
        namespace: &Namespace,
        configs: &[FamilyConfig],
        old: &[PeerNode],
        new: &[PeerNode],
    ) -> Result<Replacement, NetworkError> {
        let context = self.context(configs);
        let Some(active) = &self.active else { return Ok(Replacement::NeedsAllPeers) };
        let old = plan(&context, self.desired.name, active, old);
        let new = plan(&context, self.desired.name, active, new);

        // Taken out, so that a failure leaves the next change to a pass over all peers.
        let Some(Settled { claims, link }) = self.settled.take() else { return Ok(Replacement::NeedsAllPeers) };
        if old == new {
            self.settled = Some(Settled { claims, link });
            return Ok(Replacement::Done);
        }

        // If the kernel rejected a route across NAT, it may still have an earlier one to that destination.
        let is_known = old.across_nat.is_empty() && new.unreachable.is_empty();
        let Some(claims) = claims.replace(&old, &new).filter(|_| is_known) else {
            return Ok(Replacement::NeedsAllPeers);
        };

        let mut errors = Vec::new();
        for device in &new.devices {
            let backend = device.backend;
            if let (DeviceKind::Vxlan { .. }, Some(link)) = (&device.kind, link) {
                let replaced = host.replace_neighbours(link, &old.neighbours(backend), &new.neighbours(backend)).await;
                errors.extend(replaced.err());
            }

            let old_peers = old.encrypted_peers_of(backend);
            let replaced = self.devices.replace_peers(namespace, device, old_peers, new.encrypted_peers_of(backend));
            errors.extend(replaced.await.err());
        }

        // Without the source, which an adopted route may have from an earlier configuration.
        let existing = planned_routes(&old, |_| link).into_iter().map(|old| Route { source: None, ..old.route });
        errors.extend(change_routes(host, &Vec::from_iter(existing), &planned_routes(&new, |_| link), |_| true).await);

        NetworkError::combine("routes to other nodes", errors)?;
        self.settled = Some(Settled { claims, link });
        Ok(Replacement::Done)
    }

    /// During a backend migration, routing is asymmetric: packets arrive on one interface and replies leave on another.
    async fn loosen_rp_filter(&mut self, namespace: &Namespace) -> Result<(), NetworkError> {
        let Some(underlay) = self.underlay.as_ref().filter(|_| self.saved_rp_filter.is_none()) else { return Ok(()) };

        let name = underlay.name.clone();
        self.saved_rp_filter = namespace.run(move || sysctl::loosen_rp_filter(&name)).await?;

        Ok(())
    }

    async fn restore_rp_filter(&mut self, namespace: &Namespace) -> Result<(), NetworkError> {
        let Some(underlay) = &self.underlay else { return Ok(()) };
        let Some(before) = self.saved_rp_filter.take() else { return Ok(()) };

        let setting = format!("net/ipv4/conf/{}/rp_filter", underlay.name);
        namespace.run(move || sysctl::set_best_effort(&setting, &before)).await
    }

    /// Removes everything except the routes.
    pub async fn teardown(&mut self, host: &RouteConn, namespace: &Namespace) -> Result<(), NetworkError> {
        let mut errors = Vec::new();

        errors.extend(self.restore_rp_filter(namespace).await.err());
        errors.extend(routing_rules::set(host, &[]).await.err());
        for link in host.links().await?.iter().filter(|link| link.name.starts_with(DEVICE_PREFIX)) {
            errors.extend(host.delete_link(link.index, &link.name).await.err());
        }

        BackendName::ALL.into_iter().for_each(|name| self.devices.stop(name));
        let devices = std::mem::take(&mut self.devices);
        *self = Self { desired: self.desired.clone(), devices, ..Self::default() };

        NetworkError::combine("teardown of the network backends", errors)
    }
}

/// Detects the backends that an earlier process used.
fn backends_in_use(links: &[Link], routes: &[Route], configs: &[FamilyConfig]) -> BTreeSet<BackendName> {
    let device = |name: BackendName| {
        let link = crate::links::backends::device_name(name);
        links.iter().find(|l| l.name == link).map(|l| l.index)
    };
    let devices: BTreeMap<BackendName, u32> =
        BackendName::ALL.into_iter().filter_map(|name| Some((name, device(name)?))).collect();
    let uses_host_gw = routes.iter().any(|route| {
        is_peer_route(route, configs) && !route.pod_traffic_only && !devices.values().any(|index| *index == route.link)
    });
    devices.keys().copied().chain(uses_host_gw.then_some(BackendName::HostGw)).collect()
}

/// Whether the route leads to another node or its pods.
fn is_peer_route(route: &Route, configs: &[FamilyConfig]) -> bool {
    let is_subnet = route.destination.prefix_len() < route.destination.max_prefix_len();
    route.pod_traffic_only
        || route.gateway.is_some()
        || (is_subnet && configs.iter().any(|config| config.cluster_cidr.contains(&route.destination)))
}

struct PlannedRoute {
    backend: BackendName,
    route: Route,
    /// The kernel may reject it.
    is_across_nat: bool,
}

fn planned_routes(plan: &Plan, index: impl Fn(BackendName) -> Option<u32>) -> Vec<PlannedRoute> {
    let mut routes = Vec::new();

    for (node, (backend, path)) in &plan.paths {
        let link = index(*backend).unwrap_or(0);
        let is_across_nat = plan.across_nat.contains(node);
        for hop in &path.routes {
            routes.push(PlannedRoute { backend: *backend, route: route(hop, link), is_across_nat });
        }
    }

    routes
}

/// Adds the desired routes that are missing, and deletes the other `existing` ones that `leads_to_peer` accepts. Returns
/// the errors of individual routes.
async fn change_routes(
    host: &RouteConn,
    existing: &[Route],
    desired: &[PlannedRoute],
    leads_to_peer: impl Fn(&Route) -> bool,
) -> Vec<NetworkError> {
    let mut errors = Vec::new();
    let mut by_target: BTreeMap<(IpNet, bool), Vec<&Route>> = BTreeMap::new();
    for route in existing {
        by_target.entry(target(route)).or_default().push(route);
    }

    let exists = |new: &Route| {
        let mut same_target = by_target.get(&target(new)).into_iter().flatten();
        same_target.any(|old| old.gateway == new.gateway && (new.link == 0 || new.link == old.link))
    };
    for new in desired.iter().filter(|new| !exists(&new.route)) {
        match host.replace_route(&new.route).await {
            Ok(()) => {}
            Err(_) if new.is_across_nat => {}
            Err(error) if new.backend == BackendName::HostGw => errors.push(NetworkError::HostGwRoute(Box::new(error))),
            Err(error) => errors.push(error),
        }
    }

    let desired_targets: BTreeSet<(IpNet, bool)> = desired.iter().map(|new| target(&new.route)).collect();
    for stale in existing.iter().filter(|old| leads_to_peer(old) && !desired_targets.contains(&target(old))) {
        errors.extend(host.delete_route(stale).await.err());
    }

    errors
}

/// What identifies a route: its destination, and whether it is in the pods' table.
fn target(route: &Route) -> (IpNet, bool) {
    (route.destination, route.pod_traffic_only)
}

fn route(hop: &PeerRoute, link: u32) -> Route {
    let PeerRoute { destination, gateway, source, pod_traffic_only } = *hop;
    let on_link = gateway.is_some() && link != 0;
    Route { destination, gateway, link, source: Some(source), pod_traffic_only, on_link }
}
