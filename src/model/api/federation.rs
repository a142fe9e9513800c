//! The pod networks of the other clusters of a federation, as masters send them to nodes.

use crate::backend::PublicKey;
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The resource of ClusterNetworks. There is one for each other member, named after it.
pub const CLUSTER_NETWORKS: &str = "federation.raftsman.io/clusternetworks";

/// A cluster's pod network: the spec of a ClusterNetwork.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterNetwork {
    pub pod_cidrs: Vec<IpNet>,
    pub nodes: Vec<TunnelNode>,
    /// The UDP ports of the cluster's own overlays, which the other members close to their pods.
    #[serde(default)]
    pub overlay_ports: Vec<u16>,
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

/// Private (RFC 1918), shared (RFC 6598), benchmarking (RFC 2544), reserved (RFC 1112) and unique local (RFC 4193).
const PRIVATE_RANGES: [IpNet; 7] = [
    IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(10, 0, 0, 0), 8)),
    IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(172, 16, 0, 0), 12)),
    IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(192, 168, 0, 0), 16)),
    IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(100, 64, 0, 0), 10)),
    IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(198, 18, 0, 0), 15)),
    IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(240, 0, 0, 0), 5)),
    IpNet::V6(Ipv6Net::new_assert(Ipv6Addr::new(0xfc00, 0, 0, 0, 0, 0, 0, 0), 7)),
];
const GLOBAL_UNICAST: IpNet = IpNet::V6(Ipv6Net::new_assert(Ipv6Addr::new(0x2000, 0, 0, 0, 0, 0, 0, 0), 3));
/// The usual assignment to one site.
const MIN_GLOBAL_PREFIX_LEN: u8 = 48;

/// Every other member routes a member's pod CIDR to it, so the CIDR must not contain other people's servers.
///
/// # Errors
/// The CIDR has public IPv4 addresses, addresses with a special meaning, or too many public IPv6 addresses.
pub fn check_pod_cidr(cidr: IpNet) -> Result<(), String> {
    let is_site = GLOBAL_UNICAST.contains(&cidr) && cidr.prefix_len() >= MIN_GLOBAL_PREFIX_LEN;
    if is_site || PRIVATE_RANGES.iter().any(|range| range.contains(&cidr)) {
        return Ok(());
    }
    Err(format!(
        "pod CIDR {cidr} is neither a private range nor a global IPv6 prefix of /{MIN_GLOBAL_PREFIX_LEN} or longer; \
         create the cluster with another `network.podCidr`"
    ))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pod_cidr_must_not_contain_public_or_special_addresses() {
        let is_valid = |cidr: &str| check_pod_cidr(cidr.parse().unwrap()).is_ok();
        for cidr in ["10.244.0.0/16", "172.16.0.0/12", "100.96.0.0/11", "fd00:10:244::/56", "2001:db8:1::/48"] {
            assert!(is_valid(cidr), "{cidr}");
        }
        for cidr in ["10.0.0.0/7", "203.0.113.0/24", "169.254.0.0/16", "127.0.0.0/8", "fe80::/64", "2001:db8::/32"] {
            assert!(!is_valid(cidr), "{cidr}");
        }
    }
}
