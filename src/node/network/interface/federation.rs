//! The other clusters of a federation, and which of their pods this node can reach.

use ipnet::IpNet;
use raftsman_api::federation::ClusterNetwork;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

/// The desired state of the tunnel to other clusters.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RemoteClusters {
    pub clusters: Vec<RemoteCluster>,
    /// Servers that this node depends on, such as its masters. A cluster whose pod CIDR contains one is refused.
    pub reserved_ips: Vec<IpAddr>,
}

/// Another member of the federation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemoteCluster {
    pub name: String,
    pub network: Arc<ClusterNetwork>,
}

/// The result of this node's probes of the other clusters' nodes. Empty outside a federation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RemoteHealth {
    /// The pod CIDRs of the other clusters. Disjoint.
    pub cluster_cidrs: BTreeSet<IpNet>,
    /// The pod CIDRs of the remote nodes that respond. Disjoint.
    pub reachable_cidrs: BTreeSet<IpNet>,
}

impl RemoteHealth {
    /// Whether the address belongs to another cluster's pod network.
    pub fn is_remote(&self, ip: IpAddr) -> bool {
        covers(&self.cluster_cidrs, ip)
    }

    /// Whether the address belongs to a remote node that responds.
    pub fn is_reachable(&self, ip: IpAddr) -> bool {
        covers(&self.reachable_cidrs, ip)
    }
}

fn covers(disjoint: &BTreeSet<IpNet>, ip: IpAddr) -> bool {
    disjoint.range(..=IpNet::from(ip)).next_back().is_some_and(|cidr| cidr.contains(&ip))
}
