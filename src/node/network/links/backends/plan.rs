//! Chooses a backend for each peer. During a migration, a node uses the new backend for peers that already accept it,
//! and keeps the old one until no node sends with it.

use super::conflicts::Owners;
use super::{BackendContext, Conflict, Device, EncryptedPeer, Neighbour, PeerPath, by_name};
use crate::interface::{PathError, PeerNode, UnreachableNode};
use raftsman_api::backend::Reachability;
use raftsman_config::BackendName;
use std::collections::{BTreeMap, BTreeSet};

/// Desired inter-node routing state.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// Inter-node interfaces. Other backend interfaces are removed.
    pub devices: Vec<Device>,
    /// The backend and path for each peer, by node name.
    pub paths: BTreeMap<String, (BackendName, PeerPath)>,
    /// The peers whose routes may fail without that being an error.
    pub across_nat: BTreeSet<String>,
    /// The peers of each encrypting backend. Includes peers that this node now reaches through another backend, because
    /// they may not have switched yet.
    pub encrypted_peers: BTreeMap<BackendName, Vec<EncryptedPeer>>,
    /// The smallest MTU of all backends.
    pub mtu: u32,
    /// Backends on which this node accepts packets.
    pub accepts: BTreeSet<BackendName>,
    /// Backends with which this node sends.
    pub sends: BTreeSet<BackendName>,
    pub unreachable: Vec<UnreachableNode>,
    pub conflicts: BTreeSet<Conflict>,
}

impl Plan {
    /// The peers on a backend's overlay.
    pub fn neighbours(&self, backend: BackendName) -> Vec<Neighbour> {
        let paths = self.paths.values().filter(|(name, _)| *name == backend);

        paths.filter_map(|(_, path)| path.neighbour).collect()
    }

    pub fn encrypted_peers_of(&self, backend: BackendName) -> &[EncryptedPeer] {
        self.encrypted_peers.get(&backend).map_or(&[], Vec::as_slice)
    }
}

/// Plans for a node with the `active` backends. `desired` is preferred only if it is active: the kernel may not support
/// it.
pub fn plan<'a>(
    context: &BackendContext<'_>,
    desired: BackendName,
    active: &BTreeSet<BackendName>,
    peers: impl IntoIterator<Item = &'a PeerNode>,
) -> Plan {
    let mut plan = Plan::default();
    let first = active.get(&desired);
    let others = active.iter().filter(|name| **name != desired);
    let usable: Vec<BackendName> = first.into_iter().chain(others).copied().collect();

    let is_own = |peer: &&PeerNode| {
        context
            .families
            .iter()
            .any(|config| peer.ips.contains(&config.node_ip) || peer.pod_cidr(config.family) == Some(config.pod_cidr))
    };
    let mut others: Vec<&PeerNode> = peers.into_iter().filter(|peer| !is_own(peer)).collect();

    // The first one wins a conflict. A node that is not Ready, such as one that was replaced, sends with no backend.
    others.sort_by_key(|&peer| (peer.reach.sends.is_empty(), &peer.name));
    let mut owners = Owners::default();

    for &peer in &others {
        match choose_path(context, &usable, peer) {
            Ok((name, path)) => {
                plan.sends.insert(name);
                plan.across_nat.extend(peer.across_nat.then(|| peer.name.clone()));
                plan.paths.insert(peer.name.clone(), (name, owners.restrict(&peer.name, path)));
            }
            // The peer has just joined and has not published its backends yet.
            Err(_) if peer.reach.accepts.is_empty() => {}
            Err(source) => plan.unreachable.push(UnreachableNode { node: peer.name.clone(), source }),
        }
    }

    let is_used = |name: &BackendName| plan.sends.contains(name) || others.iter().any(|p| p.reach.sends.contains(name));
    plan.accepts = usable.iter().copied().filter(|name| usable.first() == Some(name) || is_used(name)).collect();
    plan.devices = plan.accepts.iter().filter_map(|name| by_name(*name)?.device(context)).collect();

    for backend in plan.devices.iter().filter_map(|device| by_name(device.backend)) {
        let accepting = others.iter().filter(|peer| peer.reach.accepts.contains(&backend.name()));
        let encrypted_peers = accepting
            .filter_map(|&peer| owners.restrict(&peer.name, backend.path_to(context, peer).ok()?).encrypted_peer)
            .collect();
        plan.encrypted_peers.insert(backend.name(), encrypted_peers);
    }

    plan.conflicts = owners.conflicts;
    plan.mtu = plan.devices.iter().map(|device| device.mtu).min().unwrap_or(context.mtu).min(context.mtu);
    plan
}

/// Picks the first usable backend that both nodes have.
fn choose_path(
    context: &BackendContext<'_>,
    usable: &[BackendName],
    peer: &PeerNode,
) -> Result<(BackendName, PeerPath), PathError> {
    let mut errors = Vec::new();
    for name in usable.iter().filter(|name| peer.reach.accepts.contains(name)) {
        match by_name(*name).map(|backend| backend.path_to(context, peer)) {
            Some(Ok(path)) => return Ok((*name, path)),
            Some(Err(error)) => errors.push((*name, error)),
            None => {}
        }
    }

    if !errors.is_empty() {
        return Err(PathError::Backends(errors));
    }

    let Reachability { accepts, problem, .. } = &peer.reach;
    Err(PathError::NoCommonBackend { accepts: accepts.clone(), problem: problem.clone(), sends: usable.to_vec() })
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::interface::{ExternalDnsConfig, FamilyNetwork, NodeNetwork};
    use crate::rules::FamilyConfig;
    use BackendName::{Cloud, HostGw, Tunnel, Vxlan};
    use raftsman_api::backend::PublicKey;
    use raftsman_config::OverlayConfig;

    /// The dual-stack configuration of node `n`.
    pub fn family_configs(n: u8) -> Vec<FamilyConfig> {
        let families = [
            (format!("10.89.0.{n}"), format!("10.244.{n}.0/24"), "10.244.0.0/16", "10.96.0.0/16"),
            (format!("fd00:89::{n}"), format!("fd00:244:{n}::/64"), "fd00:244::/32", "fd00:96::/112"),
        ];
        let families = families.map(|(node, pods, cluster, services)| FamilyNetwork {
            node_ip: node.parse().unwrap(),
            pod_cidr: pods.parse().unwrap(),
            cluster_cidr: cluster.parse().unwrap(),
            service_cidr: services.parse().unwrap(),
        });

        let node = NodeNetwork {
            families: families.to_vec(),
            dns_ip: "10.96.0.10".parse().unwrap(),
            dns_port: crate::interface::DnsPort::Mapped,
            cluster_domain: "cluster.local".to_owned(),
            external_dns: ExternalDnsConfig::default(),
        };
        FamilyConfig::from_node(&node).unwrap()
    }

    pub fn context(configs: &[FamilyConfig]) -> BackendContext<'_> {
        BackendContext { families: configs, mtu: 1500, overlay: OverlayConfig::default() }
    }

    /// Node `n` as a peer.
    pub fn peer(n: u8) -> PeerNode {
        let configs = family_configs(n);
        PeerNode {
            name: format!("n{n}"),
            ips: configs.iter().map(|config| config.node_ip).collect(),
            pod_cidrs: configs.iter().map(|config| config.pod_cidr).collect(),
            reach: Reachability::host_gw_only(),
            across_nat: false,
        }
    }

    fn peer_with(n: u8, accepts: &[BackendName], sends: &[BackendName]) -> PeerNode {
        let accepts = accepts.iter().copied().collect();
        let sends = sends.iter().copied().collect();
        PeerNode { reach: Reachability { accepts, sends, ..Reachability::default() }, ..peer(n) }
    }

    fn paths(plan: &Plan) -> Vec<(&str, BackendName)> {
        plan.paths.iter().map(|(name, (backend, _))| (name.as_str(), *backend)).collect()
    }

    #[test]
    fn host_gw_routes_pod_cidrs_via_their_nodes() {
        let own = family_configs(1);
        let plan = plan(&context(&own), HostGw, &[HostGw].into(), &[peer(1), peer(2)]);
        let hops: Vec<String> = plan.paths["n2"].1.routes.iter().map(ToString::to_string).collect();
        assert_eq!(
            hops,
            ["10.244.2.0/24 by 10.89.0.2 from 10.89.0.1", "fd00:244:2::/64 by fd00:89::2 from fd00:89::1"]
        );
        assert_eq!((plan.paths.len(), plan.devices.len(), plan.mtu), (1, 0, 1500));
    }

    #[test]
    fn migrates_peer_by_peer() {
        let own = family_configs(1);
        let step = |active: &[BackendName], peers: &[PeerNode]| {
            plan(&context(&own), Vxlan, &active.iter().copied().collect(), peers)
        };

        // The peers have not switched yet.
        let first = step(&[HostGw, Vxlan], &[peer(2), peer(3)]);
        assert_eq!(paths(&first), [("n2", HostGw), ("n3", HostGw)]);
        assert_eq!((first.accepts, first.mtu), ([HostGw, Vxlan].into(), 1450));

        // One peer accepts the new backend but still sends with the old one.
        let second = step(&[HostGw, Vxlan], &[peer_with(2, &[HostGw, Vxlan], &[HostGw]), peer(3)]);
        assert_eq!(paths(&second), [("n2", Vxlan), ("n3", HostGw)]);

        // All peers accept it, but one has not noticed that this node does.
        let third =
            step(&[HostGw, Vxlan], &[peer_with(2, &[Vxlan], &[Vxlan]), peer_with(3, &[HostGw, Vxlan], &[HostGw])]);
        assert_eq!(paths(&third), [("n2", Vxlan), ("n3", Vxlan)]);
        assert_eq!(third.accepts, [HostGw, Vxlan].into());

        let last = step(&[HostGw, Vxlan], &[peer_with(2, &[Vxlan], &[Vxlan]), peer_with(3, &[Vxlan], &[Vxlan])]);
        assert_eq!(last.accepts, [Vxlan].into());
    }

    #[test]
    fn removes_interface_once_no_node_sends_with_it() {
        let own = family_configs(1);
        let plan_for = |sends: &[BackendName]| {
            plan(&context(&own), Cloud, &[Vxlan, Cloud].into(), &[peer_with(2, &[Vxlan, Cloud], sends)])
        };
        let used = plan_for(&[Vxlan]);
        let unused = plan_for(&[Cloud]);
        assert_eq!((used.devices.len(), used.mtu), (1, 1450));
        assert_eq!((unused.devices.len(), unused.mtu), (0, 1500));
        assert!(unused.paths["n2"].1.routes.is_empty(), "the default router has the routes");
    }

    #[test]
    fn a_shared_pod_cidr_goes_to_the_ready_node_and_then_to_the_first_name() {
        let own = family_configs(1);
        let second = PeerNode { pod_cidrs: peer(2).pod_cidrs, ..peer_with(3, &[HostGw], &[HostGw]) };

        for (sends, winner, loser) in [(&[HostGw][..], "n2", "n3"), (&[][..], "n3", "n2")] {
            let first = peer_with(2, &[HostGw], sends);

            for peers in [[&first, &second], [&second, &first]] {
                let plan = plan(&context(&own), HostGw, &[HostGw].into(), peers);
                assert_eq!((plan.paths[winner].1.routes.len(), plan.paths[loser].1.routes.len()), (2, 0));
                assert_eq!(plan.conflicts, [Conflict { winner: winner.to_owned(), loser: loser.to_owned() }].into());
            }
        }
    }

    #[test]
    fn a_node_that_loses_its_address_keeps_its_pods() {
        let own = family_configs(1);
        let mut peers = [2, 3].map(|n| PeerNode { ips: peer(2).ips, ..peer_with(n, &[Tunnel], &[Tunnel]) });
        peers[0].reach.key = Some(PublicKey([2; 32]));
        peers[1].reach.key = Some(PublicKey([3; 32]));

        let plan = plan(&context(&own), Tunnel, &[Tunnel].into(), &peers);

        let routed: Vec<_> = plan.paths["n3"].1.routes.iter().map(|hop| hop.destination).collect();
        assert_eq!(routed, peer(3).pod_cidrs);
        assert_eq!(plan.encrypted_peers_of(Tunnel)[1].allowed_ips, routed);
        assert_eq!(plan.paths["n2"].1.routes.len(), 4);
    }

    #[test]
    fn reports_unreachable_peers_with_reason() {
        let own = family_configs(1);
        let unsupported = PeerNode {
            reach: Reachability {
                problem: Some("this kernel has no VXLAN".to_owned()),
                ..Reachability::host_gw_only()
            },
            ..peer(2)
        };

        let plan = plan(&context(&own), Vxlan, &[Vxlan].into(), &[unsupported, peer_with(3, &[], &[])]);

        let reason = "pods of node n2 cannot be reached: it accepts host-gw (this kernel has no VXLAN), and this node sends with vxlan";
        let messages: Vec<String> = plan.unreachable.iter().map(ToString::to_string).collect();
        assert_eq!(messages, [reason], "a peer that has just joined is not reported");
    }
}
