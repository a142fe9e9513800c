//! The addresses and ports by which hosts reach each other, which no Service or host port may use. No I/O.
//!
//! A rule that cuts a node off from the masters is permanent, because the node never learns that its object is gone.

use super::node_table::NodeTable;
use super::nodes::reachability;
use super::used_ports::port_name;
use ipnet::IpNet;
use raftsman_config::{BackendName, HostConfig, Role};
use raftsman_network::FEDERATION_TUNNEL_PORT;
use raftsman_network::interface::{ClusterHosts, Protocol, ServiceEntry};
use raftsman_node_objects::cache::ObjectCache;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

/// Bounds what another member's report adds to this node's rules.
const MAX_OVERLAY_PORTS: usize = 4;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Reserved {
    host_ips: BTreeSet<IpAddr>,
    /// Unlike `host_ips`, this includes the nodes of other clusters.
    pub hosts: ClusterHosts,
    /// The ports on which any host listens.
    ports: BTreeSet<(Protocol, u16)>,
    /// The ports on which this host listens.
    local_ports: BTreeSet<(Protocol, u16)>,
    own_ips: Vec<IpAddr>,
    /// The ports of all servers on this host, as in `TCP/22,UDP/123`. Empty unless Services get the nodes' addresses.
    used_ports: String,
}

/// The part of [`Reserved`]'s inputs whose size does not depend on the cluster's.
#[derive(Debug, PartialEq, Eq)]
struct Inputs {
    masters: Vec<String>,
    used_ports: String,
    /// During a change of backend, the node still accepts the previous one.
    accepted_backends: BTreeSet<BackendName>,
    has_replicated_volume: bool,
}

/// Builds [`Reserved`], which reads all nodes, only when an input has changed. Most changes of this node's own Node, such
/// as a pulled image, alter none.
#[derive(Default)]
pub(super) struct ReservedTracker {
    built_from: Option<Inputs>,
}

impl ReservedTracker {
    /// Call it when a host's addresses, the backend or another cluster's network may have changed.
    pub fn mark_dirty(&mut self) {
        self.built_from = None;
    }

    /// `None` if the last result still holds. `masters` holds the current masters as `ADDRESS:PORT`.
    pub fn update(
        &mut self,
        config: &HostConfig,
        cache: &ObjectCache,
        nodes: &NodeTable,
        masters: Vec<String>,
        used_ports: String,
    ) -> Option<Reserved> {
        let inputs = Inputs {
            masters,
            used_ports,
            accepted_backends: cache.node(&config.name).map(|node| reachability(node).accepts).unwrap_or_default(),
            has_replicated_volume: cache.volumes().any(|volume| raftsman_api::replicated::group_name(volume).is_some()),
        };
        if self.built_from.as_ref() == Some(&inputs) {
            return None;
        }

        Some(Reserved::new(config, cache, nodes, self.built_from.insert(inputs)))
    }
}

impl Reserved {
    fn new(config: &HostConfig, cache: &ObjectCache, nodes: &NodeTable, inputs: &Inputs) -> Self {
        let own_ips: Vec<IpAddr> = std::iter::once(config.address).chain(config.second_address).collect();

        let mut host_ips: BTreeSet<IpAddr> = own_ips.iter().copied().collect();
        host_ips.extend(config.vip);
        host_ips.extend(config.masters.iter().map(|master| master.address));
        let masters: BTreeSet<SocketAddr> = inputs.masters.iter().filter_map(|master| master.parse().ok()).collect();
        host_ips.extend(masters.iter().map(SocketAddr::ip));
        host_ips.extend(nodes.internal_ips());

        let backend = cache.backend();
        let overlay_port = |name| backend.overlay.port(name);

        let mut tunnel_ports: BTreeSet<u16> =
            inputs.accepted_backends.iter().copied().chain([backend.name]).filter_map(overlay_port).collect();

        let mut ips = host_ips.clone();
        for (_, remote) in cache.cluster_networks() {
            tunnel_ports.insert(FEDERATION_TUNNEL_PORT);
            ips.extend(remote.nodes.iter().map(|node| node.address));
        }

        let mut node_ports = BTreeSet::from([(Protocol::Tcp, config.ports.node)]);
        if inputs.has_replicated_volume {
            node_ports.insert((Protocol::Tcp, config.ports.volumes));
        }
        node_ports.extend(tunnel_ports.iter().map(|port| (Protocol::Udp, *port)));

        let mut ports = node_ports.clone();
        ports.extend([(Protocol::Tcp, config.ports.api), (Protocol::Tcp, config.ports.peer)]);
        let local_ports = if config.has_role(Role::Master) { ports.clone() } else { node_ports };

        let dns_ip = config.network.cluster_dns_ip();
        let other_ips = cache.master_addresses.values().flatten().copied().chain(nodes.reported_ips()).collect();
        let remote_overlays = remote_overlays(config, cache, &host_ips);
        let hosts =
            ClusterHosts { ips, other_ips, masters, api_port: config.ports.api, dns_ip, tunnel_ports, remote_overlays };

        Self { host_ips, hosts, ports, local_ports, own_ips, used_ports: inputs.used_ports.clone() }
    }

    pub fn host_ip_in(&self, cidr: IpNet) -> Option<IpAddr> {
        self.host_ips.range(cidr.network()..=cidr.broadcast()).next().copied()
    }

    pub fn has_local_port(&self, protocol: Protocol, port: u16) -> bool {
        self.local_ports.contains(&(protocol, port))
    }

    /// Removes the addresses and node ports that would capture or reject traffic between hosts. Returns a message for
    /// each.
    pub fn restrict(&self, service: &mut ServiceEntry) -> Vec<String> {
        let mut problems = Vec::new();

        // The leader withdraws such an address too, but there may be no leader.
        let mut names = service.ports.iter().map(|port| port_name(port.protocol, port.port));
        if let Some(name) = names.find(|name| self.used_ports.split(',').any(|used| used == name.as_str())) {
            for ip in service.balanced_ips.extract_if(.., |ip| self.own_ips.contains(ip)) {
                problems.push(format!("Address {ip} is ignored: its host uses port {name}. Use another port."));
            }
        }

        // A load balancer IP rejects all other ports. An external IP does not, but has no source ranges.
        for ip in service.balanced_ips.extract_if(.., |ip| self.hosts.ips.contains(ip)) {
            if service.sources.is_empty() {
                service.external_ips.push(ip);
            } else {
                problems
                    .push(format!("Address {ip} is ignored: a host's address cannot have source ranges. Use another."));
            }
        }

        if let Some(conflict) = service.ports.iter().find(|port| self.ports.contains(&(port.protocol, port.port))) {
            let port = conflict.port;
            for ip in service.external_ips.extract_if(.., |ip| self.hosts.ips.contains(ip)) {
                problems.push(format!("Address {ip} is ignored: port {port} is reserved on hosts. Use another port."));
            }
        }

        for port in &mut service.ports {
            let protocol = port.protocol;
            if let Some(number) = port.node_port.take_if(|number| self.has_local_port(protocol, *number)) {
                problems.push(format!("Node port {number} is ignored: it is reserved on hosts. Use another port."));
            }
        }

        problems
    }
}

/// A member's ports apply only to its own nodes, so that it cannot close a port of this cluster's hosts or pods.
fn remote_overlays(config: &HostConfig, cache: &ObjectCache, local_hosts: &BTreeSet<IpAddr>) -> BTreeSet<SocketAddr> {
    let is_local =
        |ip: IpAddr| local_hosts.contains(&ip) || config.network.pod_cidr.iter().any(|range| range.contains(&ip));

    let mut overlays = BTreeSet::new();
    for (_, remote) in cache.cluster_networks() {
        for node in remote.nodes.iter().filter(|node| !is_local(node.address)) {
            let ports = remote.overlay_ports.iter().take(MAX_OVERLAY_PORTS);
            overlays.extend(ports.map(|port| SocketAddr::new(node.address, *port)));
        }
    }

    overlays
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_api::backend::{BACKEND, PublicKey, REACHABILITY_ANNOTATION, SETTINGS_RESOURCE};
    use raftsman_api::federation::CLUSTER_NETWORKS;
    use raftsman_network::MASTER_ADDRESSES;
    use raftsman_network::interface::{Affinity, ServicePort};
    use raftsman_node_objects::cache::Change;
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};
    use serde_json::json;

    fn config() -> HostConfig {
        serde_json::from_value(json!({
            "cluster": "test", "clusterId": "c-1", "name": "n1", "roles": ["node"], "address": "127.0.0.1",
            "dataDir": "/data", "pki": { "dir": "/pki" }, "masters": [],
        }))
        .unwrap()
    }

    fn hosts(cache: &ObjectCache) -> ClusterHosts {
        let nodes = NodeTable::new(cache, "n1");

        ReservedTracker::default().update(&config(), cache, &nodes, Vec::new(), String::new()).unwrap().hosts
    }

    #[test]
    fn following_changes_reserves_what_a_rebuild_does() {
        let config = config();
        let mut skipped = 0;

        for seed in 0..20 {
            let mut rng = StdRng::seed_from_u64(seed);
            let mut choose =
                |usual: &'static str, other: &'static str| if rng.random_bool(0.9) { usual } else { other };
            let mut cache = ObjectCache::default();
            let mut nodes = NodeTable::new(&cache, "n1");
            let mut tracker = ReservedTracker::default();
            let mut reserved = Reserved::default();

            for step in 0..100 {
                let name = (String::new(), choose("n1", "n2").to_owned());
                let node = json!({
                    "metadata": { "annotations": { REACHABILITY_ANNOTATION: choose("accepts=vxlan", "accepts=tunnel") } },
                    "status": {
                        "addresses": [{ "type": "InternalIP", "address": choose("192.0.2.1", "192.0.2.2") }],
                        "images": [{ "names": [format!("web:{step}")] }],
                    },
                });
                cache.put("nodes", &name, node.to_string().as_bytes()).unwrap();
                if nodes.update(&cache, &name.1).addresses {
                    tracker.mark_dirty();
                }

                let masters = vec![choose("192.0.2.8:7000", "192.0.2.9:7000").to_owned()];
                let used_ports = choose("", "TCP/22").to_owned();
                match tracker.update(&config, &cache, &nodes, masters.clone(), used_ports.clone()) {
                    Some(updated) => reserved = updated,
                    None => skipped += 1,
                }

                let rebuilt = ReservedTracker::default().update(&config, &cache, &nodes, masters, used_ports);
                assert_eq!(Some(&reserved), rebuilt.as_ref(), "seed {seed}, step {step}");
            }
        }

        assert!(skipped > 500, "only {skipped} rebuilds were skipped");
    }

    #[test]
    fn a_masters_addresses_count_while_it_reports_them() {
        let mut cache = ObjectCache::default();
        let name = (String::new(), "1".to_owned());

        assert_eq!(cache.put(MASTER_ADDRESSES, &name, br#"["192.0.2.1"]"#).unwrap(), [Change::Backend]);
        assert!(hosts(&cache).other_ips.contains(&IpAddr::from([192, 0, 2, 1])));

        assert_eq!(cache.delete(MASTER_ADDRESSES, &name), [Change::Backend]);
        assert!(hosts(&cache).other_ips.is_empty());
    }

    /// The guard's rules depend on nothing else, so those for the kernel's WireGuard are those for the agent's tunnel.
    #[test]
    fn every_overlay_gets_the_same_guard() {
        let expected = ClusterHosts { tunnel_ports: [5000].into(), ..hosts(&ObjectCache::default()) };

        for (backend, field) in [("vxlan", "vxlanPort"), ("tunnel", "tunnelPort"), ("wireguard", "wireguardPort")] {
            let settings = json!({ "name": backend, "overlay": { field: 5000 } }).to_string();

            let mut cache = ObjectCache::default();
            cache.put(SETTINGS_RESOURCE, &(String::new(), BACKEND.to_owned()), settings.as_bytes()).unwrap();

            assert_eq!(hosts(&cache), expected, "{backend}");
        }
    }

    #[test]
    fn a_members_overlay_port_is_closed_only_on_its_nodes() {
        let key = PublicKey([1; 32]);
        let nodes = ["192.0.2.1", "127.0.0.1", "10.244.1.2"]
            .map(|address| json!({ "name": "n", "address": address, "publicKey": key, "podCidrs": [] }));
        let network = json!({ "spec": { "podCidrs": [], "nodes": nodes, "overlayPorts": [4789] } }).to_string();

        let mut cache = ObjectCache::default();
        cache.put(CLUSTER_NETWORKS, &(String::new(), "west".to_owned()), network.as_bytes()).unwrap();

        assert_eq!(hosts(&cache).remote_overlays, BTreeSet::from([SocketAddr::from(([192, 0, 2, 1], 4789))]));
        assert!(!hosts(&cache).tunnel_ports.contains(&4789));
    }

    #[test]
    fn a_federation_closes_its_tunnel_port() {
        let closed_ports = |cache: &ObjectCache| hosts(cache).tunnel_ports;

        let mut cache = ObjectCache::default();
        assert!(closed_ports(&cache).is_empty());

        let name = (String::new(), "west".to_owned());
        cache.put(CLUSTER_NETWORKS, &name, br#"{"spec": {"podCidrs": [], "nodes": []}}"#).unwrap();
        assert_eq!(closed_ports(&cache), BTreeSet::from([FEDERATION_TUNNEL_PORT]));
    }

    #[test]
    fn load_balancer_yields_to_a_server_on_the_host() {
        let own = IpAddr::from([192, 0, 2, 1]);
        let other = IpAddr::from([192, 0, 2, 2]);
        let reserved = Reserved { own_ips: vec![own], used_ports: "TCP/22,UDP/123".to_owned(), ..Reserved::default() };

        let served = |protocol, port| {
            let mut service = ServiceEntry {
                namespace: "default".to_owned(),
                name: "web".to_owned(),
                cluster_ips: Vec::new(),
                external_ips: Vec::new(),
                balanced_ips: vec![own, other],
                sources: Vec::new(),
                external_name: None,
                affinity: Affinity::None,
                internal_local: false,
                external_local: false,
                publish_not_ready: false,
                grown: false,
                foreign: false,
                ports: vec![ServicePort {
                    name: String::new(),
                    protocol,
                    port,
                    node_port: None,
                    endpoints: Vec::new(),
                }],
            };

            reserved.restrict(&mut service);
            service.balanced_ips
        };

        assert_eq!(served(Protocol::Tcp, 22), [other]);
        assert_eq!(served(Protocol::Udp, 22), [own, other]);
        assert_eq!(served(Protocol::Tcp, 2), [own, other]);
    }
}
