//! Decides which remote clusters and nodes the tunnel serves. Pure.
//!
//! The hub has checked each cluster's network by itself. Only this node knows whether it would capture local traffic.

use super::TUNNEL_PORT;
use super::health::ProbeTarget;
use crate::interface::{IpFamily, PeerNode, RemoteClusters};
use crate::links::backends::EncryptedPeer;
use crate::rules::FamilyConfig;
use ipnet::IpNet;
use raftsman_api::backend::PublicKey;
use raftsman_api::federation::{TunnelNode, check_pod_cidr, overlaps};
use std::collections::{BTreeSet, HashSet};
use std::net::{IpAddr, SocketAddr};

#[derive(Debug, Default)]
pub struct Plan {
    /// Routed into the tunnel.
    pub cluster_cidrs: BTreeSet<IpNet>,
    pub peers: Vec<EncryptedPeer>,
    pub targets: Vec<ProbeTarget>,
    /// One message for each cluster that is left out, wholly or in part.
    pub problems: Vec<String>,
}

/// The networks and keys of this node and its cluster, which no other cluster may claim.
pub struct LocalNetworks<'a> {
    pub families: &'a [FamilyConfig],
    pub nodes: &'a [PeerNode],
    pub key: PublicKey,
    /// The subnets of the host's addresses.
    pub subnets: Vec<IpNet>,
    /// The destinations of the host's routes that are not raftsman's.
    pub routes: Vec<IpNet>,
}

pub fn plan(local: &LocalNetworks<'_>, remote: &RemoteClusters) -> Plan {
    let mut plan = Plan::default();
    let families: Vec<IpFamily> = local.families.iter().map(|config| config.family).collect();
    let Some(&primary) = families.first() else { return plan };
    let local_cidrs: Vec<IpNet> =
        local.families.iter().flat_map(|config| [config.cluster_cidr, config.service_cidr]).collect();
    let hosts = local.nodes.iter().flat_map(|node| &node.ips).chain(&remote.reserved_ips).copied().map(IpNet::from);
    let in_use: Vec<IpNet> = local_cidrs.iter().chain(&local.subnets).copied().chain(hosts).collect();
    // A node has no rules for a family in which it has no address, so it must accept no packets of it.
    let usable = |cidrs: &[IpNet]| -> Vec<IpNet> {
        cidrs.iter().filter(|cidr| families.contains(&IpFamily::of_cidr(**cidr))).map(IpNet::trunc).collect()
    };

    let mut accepted = Vec::new();
    for cluster in &remote.clusters {
        let cidrs = usable(&cluster.network.pod_cidrs);
        let conflict = cidrs.iter().find_map(|cidr| {
            if let Err(error) = check_pod_cidr(*cidr) {
                return Some(error);
            }
            let overlapping = in_use.iter().chain(&plan.cluster_cidrs).find(|other| overlaps(cidr, other));
            // A less specific route, such as the default one, says nothing about these addresses.
            let other = overlapping.or_else(|| local.routes.iter().find(|route| cidr.contains(*route)))?;
            Some(format!("its pod CIDR {cidr} overlaps {other}, which is in use here"))
        });
        match conflict {
            Some(conflict) => plan.problems.push(format!("cluster {} cannot be reached: {conflict}", cluster.name)),
            None => {
                plan.cluster_cidrs.extend(cidrs);
                accepted.push(cluster);
            }
        }
    }

    let virtual_cidrs: Vec<IpNet> = local_cidrs.iter().chain(&plan.cluster_cidrs).copied().collect();
    // The cluster's own backend may use the same keys, and would accept a handshake that a remote node relays to it.
    let mut keys: HashSet<PublicKey> =
        local.nodes.iter().filter_map(|node| node.reach.key).chain([local.key]).collect();
    for cluster in accepted {
        let mut problem = None;
        for node in &cluster.network.nodes {
            let address = tunnel_address(node, &cluster.network.pod_cidrs, primary, &virtual_cidrs);
            let address = address
                .and_then(|address| keys.insert(node.public_key).then_some(address).ok_or("it has another node's key"));
            match address {
                Ok(address) => plan.add_node(&cluster.name, node, address, usable(&node.pod_cidrs)),
                Err(reason) => {
                    let node = &node.name;
                    let cluster = &cluster.name;
                    problem
                        .get_or_insert_with(|| format!("node {node} of cluster {cluster} cannot be reached: {reason}"));
                }
            }
        }
        plan.problems.extend(problem);
    }
    plan
}

impl Plan {
    fn add_node(&mut self, cluster: &str, node: &TunnelNode, address: IpAddr, pod_cidrs: Vec<IpNet>) {
        let endpoint = SocketAddr::new(node.address, TUNNEL_PORT);
        // Only its pod CIDRs: a remote node cannot send as any other address.
        self.peers.push(EncryptedPeer { key: node.public_key, endpoint, allowed_ips: pod_cidrs.clone() });
        self.targets.push(ProbeTarget { cluster: cluster.to_owned(), node: node.name.clone(), address, pod_cidrs });
    }
}

/// The remote node's tunnel address, or the reason why it cannot be a peer.
fn tunnel_address(
    node: &TunnelNode,
    cluster_cidrs: &[IpNet],
    primary: IpFamily,
    virtual_cidrs: &[IpNet],
) -> Result<IpAddr, &'static str> {
    if !node.pod_cidrs.iter().all(|cidr| cluster_cidrs.iter().any(|cluster| cluster.contains(cidr))) {
        return Err("its pod CIDR is outside its cluster's");
    }
    if virtual_cidrs.iter().any(|cidr| cidr.contains(&node.address)) {
        return Err("its address is inside a pod or Service CIDR");
    }

    let cidr = node.pod_cidrs.iter().find(|cidr| IpFamily::of_cidr(**cidr) == primary);
    let cidr = cidr.filter(|_| IpFamily::of(node.address) == primary);
    cidr.map(IpNet::network).ok_or("its primary IP family differs from this cluster's")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::interface::RemoteCluster;
    use raftsman_api::federation::ClusterNetwork;
    use std::sync::Arc;

    const OWN_KEY: u8 = 9;

    fn node(number: u8, address: &str, cidr: &str) -> TunnelNode {
        TunnelNode {
            name: format!("n{number}"),
            address: address.parse().unwrap(),
            public_key: PublicKey([number; 32]),
            pod_cidrs: vec![cidr.parse().unwrap()],
        }
    }

    fn cluster(name: &str, cidr: &str, nodes: Vec<TunnelNode>) -> RemoteCluster {
        let network = ClusterNetwork { pod_cidrs: vec![cidr.parse().unwrap()], nodes, overlay_ports: Vec::new() };
        RemoteCluster { name: name.to_owned(), network: Arc::new(network) }
    }

    /// Plans for cluster `east` with one valid node, and another cluster.
    fn plan_with(other: RemoteCluster) -> Plan {
        let config = FamilyConfig {
            family: IpFamily::V4,
            node_ip: "10.89.0.21".parse().unwrap(),
            pod_cidr: "10.244.1.0/24".parse().unwrap(),
            cluster_cidr: "10.244.0.0/16".parse().unwrap(),
            service_cidr: "10.96.0.0/16".parse().unwrap(),
            resolver: None,
        };
        let local = LocalNetworks {
            families: &[config],
            nodes: &[],
            key: PublicKey([OWN_KEY; 32]),
            subnets: vec!["10.89.0.0/24".parse().unwrap()],
            routes: ["0.0.0.0/0", "10.0.0.0/8", "10.50.1.0/24"].map(|route| route.parse().unwrap()).into(),
        };

        let east = cluster("east", "10.1.0.0/16", vec![node(1, "192.0.2.1", "10.1.1.0/24")]);
        plan(&local, &RemoteClusters { clusters: vec![east, other], reserved_ips: vec!["10.60.0.53".parse().unwrap()] })
    }

    #[test]
    fn routes_whole_clusters_and_accepts_only_each_nodes_pods() {
        let plan = plan_with(cluster("west", "10.2.0.0/16", Vec::new()));
        let routed: Vec<String> = plan.cluster_cidrs.iter().map(ToString::to_string).collect();
        assert_eq!(routed, ["10.1.0.0/16", "10.2.0.0/16"]);
        let endpoint = "192.0.2.1:51822".parse().unwrap();
        let allowed_ips = vec!["10.1.1.0/24".parse().unwrap()];
        assert_eq!(plan.peers, [EncryptedPeer { key: PublicKey([1; 32]), endpoint, allowed_ips }]);
        assert_eq!(plan.targets[0].address.to_string(), "10.1.1.0");
        assert!(plan.problems.is_empty());
    }

    #[test]
    fn refuses_a_cluster_that_would_capture_other_traffic() {
        for cidr in [
            "10.244.128.0/17",
            "10.96.0.0/12",
            "10.89.0.0/28",
            "10.50.0.0/16",
            "10.60.0.0/16",
            "10.1.0.0/17",
            "203.0.113.0/24",
            "0.0.0.0/0",
        ] {
            let plan = plan_with(cluster("west", cidr, vec![node(2, "192.0.2.2", cidr)]));
            assert_eq!((plan.cluster_cidrs.len(), plan.peers.len()), (1, 1), "{cidr}");
            assert!(
                plan.problems[0].starts_with("cluster west cannot be") && plan.problems[0].contains(cidr),
                "{plan:?}"
            );
        }
    }

    #[test]
    fn accepts_no_packets_of_a_family_that_the_node_lacks() {
        let mut west = cluster("west", "10.2.0.0/16", vec![node(2, "192.0.2.2", "10.2.2.0/24")]);
        let network = Arc::make_mut(&mut west.network);
        network.pod_cidrs.push("fd00:2::/48".parse().unwrap());
        network.nodes[0].pod_cidrs.push("fd00:2::/64".parse().unwrap());
        let plan = plan_with(west);
        assert_eq!(plan.peers[1].allowed_ips, ["10.2.2.0/24".parse::<IpNet>().unwrap()]);
        assert_eq!(plan.targets[1].pod_cidrs, plan.peers[1].allowed_ips);
    }

    #[test]
    fn leaves_out_invalid_nodes() {
        for (invalid, expected) in [
            (node(2, "192.0.2.2", "10.244.2.0/24"), "outside its cluster's"),
            (node(2, "10.1.1.7", "10.2.2.0/24"), "inside a pod or Service CIDR"),
            (node(2, "2001:db8::2", "10.2.2.0/24"), "primary IP family"),
            (node(1, "192.0.2.2", "10.2.2.0/24"), "another node's key"),
            (node(OWN_KEY, "192.0.2.2", "10.2.2.0/24"), "another node's key"),
        ] {
            let plan = plan_with(cluster("west", "10.2.0.0/16", vec![invalid, node(3, "192.0.2.3", "10.2.3.0/24")]));
            assert_eq!(plan.targets.iter().map(|target| target.node.as_str()).collect::<Vec<_>>(), ["n1", "n3"]);
            assert!(plan.problems[0].contains(expected), "{plan:?}");
        }
    }
}
