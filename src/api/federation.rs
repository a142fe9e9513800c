//! The pod networks of the other clusters of a federation, as masters send them to nodes.

use crate::backend::PublicKey;
use ipnet::IpNet;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::net::IpAddr;

/// The resource of ClusterNetworks. There is one for each other member, named after it.
pub const CLUSTER_NETWORKS: &str = "federation.raftsman.io/clusternetworks";

/// A cluster's pod network: the spec of a ClusterNetwork.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterNetwork {
    pub pod_cidrs: Vec<IpNet>,
    pub nodes: Vec<TunnelNode>,
}

impl ClusterNetwork {
    /// Decodes the spec of a ClusterNetwork object.
    ///
    /// # Errors
    /// The JSON is not a valid ClusterNetwork.
    pub fn from_object(json: &[u8]) -> Result<Self, serde_json::Error> {
        #[derive(Deserialize)]
        struct Object {
            spec: ClusterNetwork,
        }
        serde_json::from_slice(json).map(|object: Object| object.spec)
    }
}

/// A node that accepts tunnels from other clusters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TunnelNode {
    pub name: String,
    /// The address at which the node's tunnel listens.
    pub address: IpAddr,
    pub public_key: PublicKey,
    /// At most one per IP family.
    pub pod_cidrs: Vec<IpNet>,
}

/// Whether the CIDRs have an address in common.
pub fn overlaps(a: &IpNet, b: &IpNet) -> bool {
    a.contains(b) || b.contains(a)
}

impl Serialize for PublicKey {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for PublicKey {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
    }
}
