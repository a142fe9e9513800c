//! The network report, and the hub's check that a member claims only its own addresses.

use crate::membership::{Member, PEER_REPORTS, report_spec};
use crate::model::{NETWORK_REPORT, SHARED_NAMESPACE};
use ipnet::IpNet;
use raftsman_api::backend::PublicKey;
use raftsman_api::federation::{ClusterNetwork, TunnelNode, overlaps};
use raftsman_state::View;
use serde::Deserialize;
use serde_json::Value;
use std::collections::{BTreeSet, HashSet};
use std::net::IpAddr;

/// The content of a member's ClusterReport of type `Network`.
pub type NetworkReport = ClusterNetwork;

/// Keeps a report below the size limit of an object.
pub(super) const MAX_NODES: usize = 2000;
const MAX_NODE_NAME_LEN: usize = 253;

/// Why a network report, or one node of it, is rejected.
#[derive(Debug, thiserror::Error)]
pub enum InvalidNetwork {
    #[error("malformed network report: {0}")]
    Malformed(#[from] serde_json::Error),
    #[error("the report lists {0} nodes, and the limit is {max}", max = MAX_NODES)]
    TooManyNodes(usize),
    #[error("pod CIDR {0} was not registered when the cluster joined; leave the federation and join again")]
    UnregisteredCidr(IpNet),
    #[error("the report must list one pod CIDR, or one per IP family")]
    ClusterCidrCount,
    #[error("a node's name is not a DNS subdomain")]
    NodeName,
    #[error("node {node}: other clusters cannot reach address {address}; give the node a routable address")]
    Address { node: String, address: IpAddr },
    #[error("node {node} must have one pod CIDR, or one per IP family")]
    CidrCount { node: String },
    #[error("node {node}: pod CIDR {cidr} is not a subnet of the cluster's pod CIDRs")]
    ForeignCidr { node: String, cidr: IpNet },
    #[error("node {node}: pod CIDR {cidr} overlaps that of another node")]
    OverlappingCidr { node: String, cidr: IpNet },
    #[error("node {node} has another node's key; delete node/network-key in its data directory and restart it")]
    DuplicateKey { node: String },
}

/// Checks a member's report before the hub passes it on.
///
/// # Errors
/// The first problem found.
pub fn validate(member: &Member, content: &Value) -> Result<(), InvalidNetwork> {
    let count = content["nodes"].as_array().map_or(0, Vec::len);
    if count > MAX_NODES {
        return Err(InvalidNetwork::TooManyNodes(count));
    }

    let report = NetworkReport::deserialize(content)?;
    if let Some(cidr) = report.pod_cidrs.iter().find(|cidr| !member.pod_cidrs.contains(cidr)) {
        return Err(InvalidNetwork::UnregisteredCidr(*cidr));
    }
    if !is_one_per_family(&report.pod_cidrs) {
        return Err(InvalidNetwork::ClusterCidrCount);
    }

    let mut validator = NodeValidator::new(&report.pod_cidrs, HashSet::new());
    report.nodes.iter().try_for_each(|node| validator.add(node))
}

/// Checks, on the hub, that a report claims no key that the hub has published for another member. Nodes tell their
/// peers apart by key, so the copy would cut off the key's owner.
///
/// # Errors
/// The first node with such a key.
pub fn validate_keys(view: &View, member: &Member, content: &Value) -> Result<(), InvalidNetwork> {
    let claimed = NetworkReport::deserialize(content)?.nodes;
    let others = view.list(&PEER_REPORTS, Some(SHARED_NAMESPACE)).filter(|report| {
        report
            .key
            .name()
            .split_once('.')
            .is_some_and(|(cluster, name)| cluster != member.name && name == NETWORK_REPORT)
    });
    let networks = others.filter_map(|report| NetworkReport::deserialize(&report_spec(report)?.content).ok());
    let taken: HashSet<PublicKey> = networks.flat_map(|network| network.nodes).map(|node| node.public_key).collect();

    match claimed.into_iter().find(|node| taken.contains(&node.public_key)) {
        Some(node) => Err(InvalidNetwork::DuplicateKey { node: node.name }),
        None => Ok(()),
    }
}

fn is_one_per_family(cidrs: &[IpNet]) -> bool {
    match cidrs {
        [_] => true,
        [a, b] => a.addr().is_ipv4() != b.addr().is_ipv4(),
        _ => false,
    }
}

/// Checks the nodes of one cluster, each against those added before it.
pub(super) struct NodeValidator<'a> {
    cluster_cidrs: &'a [IpNet],
    /// Disjoint, and therefore ordered by address.
    node_cidrs: BTreeSet<IpNet>,
    keys: HashSet<PublicKey>,
}

impl<'a> NodeValidator<'a> {
    pub fn new(cluster_cidrs: &'a [IpNet], taken_keys: HashSet<PublicKey>) -> Self {
        Self { cluster_cidrs, node_cidrs: BTreeSet::new(), keys: taken_keys }
    }

    /// A rejected node is not recorded.
    pub fn add(&mut self, candidate: &TunnelNode) -> Result<(), InvalidNetwork> {
        // Names appear in the logs of other clusters.
        let is_name_byte = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.');
        if !(1..=MAX_NODE_NAME_LEN).contains(&candidate.name.len()) || !candidate.name.bytes().all(is_name_byte) {
            return Err(InvalidNetwork::NodeName);
        }

        let node = candidate.name.clone();
        let address = candidate.address;
        if !is_routable(address) || self.cluster_cidrs.iter().any(|cidr| cidr.contains(&address)) {
            return Err(InvalidNetwork::Address { node, address });
        }

        if !is_one_per_family(&candidate.pod_cidrs) {
            return Err(InvalidNetwork::CidrCount { node });
        }
        for &cidr in &candidate.pod_cidrs {
            if cidr != cidr.trunc() || !self.cluster_cidrs.iter().any(|cluster| cluster.contains(&cidr)) {
                return Err(InvalidNetwork::ForeignCidr { node, cidr });
            }
            let neighbours = [self.node_cidrs.range(..cidr).next_back(), self.node_cidrs.range(cidr..).next()];
            if neighbours.into_iter().flatten().any(|other| overlaps(other, &cidr)) {
                return Err(InvalidNetwork::OverlappingCidr { node, cidr });
            }
        }

        if !self.keys.insert(candidate.public_key) {
            return Err(InvalidNetwork::DuplicateKey { node });
        }

        self.node_cidrs.extend(candidate.pod_cidrs.iter().copied());
        Ok(())
    }
}

/// Excludes addresses that mean something else on each host: other clusters' nodes send packets to this one.
fn is_routable(address: IpAddr) -> bool {
    let is_local = match address {
        IpAddr::V4(address) => address.is_link_local() || address.is_broadcast(),
        IpAddr::V6(address) => address.is_unicast_link_local() || address.to_ipv4_mapped().is_some(),
    };
    !(is_local || address.is_loopback() || address.is_unspecified() || address.is_multicast())
}
