//! The node's validated addresses and CIDRs in one IP family, as links and rules use them.

use crate::interface::{FamilyNetwork, IpFamily, NetworkError, NodeNetwork};
use ipnet::IpNet;
use std::net::IpAddr;

/// The node's addresses and CIDRs in one IP family.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FamilyConfig {
    pub family: IpFamily,
    pub node_ip: IpAddr,
    pub pod_cidr: IpNet,
    pub cluster_cidr: IpNet,
    pub service_cidr: IpNet,
    /// The cluster DNS address, if it is of this family.
    pub resolver: Option<IpAddr>,
}

impl FamilyConfig {
    /// Returns one configuration per IP family of the node, after checking that they are consistent.
    pub fn from_node(node: &NodeNetwork) -> Result<Vec<Self>, NetworkError> {
        let configs: Result<Vec<Self>, _> =
            node.families.iter().map(|network| Self::new(network, node.dns_ip)).collect();
        let configs = configs?;
        match configs.as_slice() {
            [] => Err(NetworkError::NoNodeAddress),
            [_] => Ok(configs),
            [a, b] if a.family != b.family => Ok(configs),
            [a, b, ..] => Err(NetworkError::Invalid(format!(
                "the node's addresses {} and {}: give at most one of IPv4 and one of IPv6",
                a.node_ip, b.node_ip
            ))),
        }
    }

    fn new(network: &FamilyNetwork, resolver: IpAddr) -> Result<Self, NetworkError> {
        let FamilyNetwork { node_ip, pod_cidr, cluster_cidr, service_cidr } = *network;
        let family = IpFamily::of(node_ip);
        for (what, range) in [("pod CIDR", pod_cidr), ("cluster CIDR", cluster_cidr), ("service CIDR", service_cidr)] {
            if IpFamily::of_cidr(range) != family {
                return Err(NetworkError::Invalid(format!(
                    "{what} {range} is not {family} as the node address {node_ip} is"
                )));
            }
        }

        let pods = pod_cidr.trunc();
        let cluster = cluster_cidr.trunc();
        if !cluster.contains(&pods) {
            return Err(NetworkError::Invalid(format!(
                "the node's pod CIDR {pods} is not inside the cluster CIDR {cluster}"
            )));
        }
        if pods.prefix_len() > family.bits() - 3 {
            let max_prefix_len = family.bits() - 3;
            return Err(NetworkError::Invalid(format!(
                "the node's pod CIDR {pods} is too small: give it /{max_prefix_len} or more"
            )));
        }

        let resolver = Some(resolver).filter(|ip| IpFamily::of(*ip) == family);
        Ok(Self {
            family,
            node_ip,
            pod_cidr: pods,
            cluster_cidr: cluster,
            service_cidr: service_cidr.trunc(),
            resolver,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::interface::ExternalDnsConfig;

    fn family(node: &str, pods: &str, cluster: &str, services: &str) -> FamilyNetwork {
        FamilyNetwork {
            node_ip: node.parse().unwrap(),
            pod_cidr: pods.parse().unwrap(),
            cluster_cidr: cluster.parse().unwrap(),
            service_cidr: services.parse().unwrap(),
        }
    }

    fn node() -> NodeNetwork {
        NodeNetwork {
            families: vec![family("10.89.0.21", "10.244.1.0/24", "10.244.0.0/16", "10.96.0.0/16")],
            dns_ip: "10.96.0.10".parse().unwrap(),
            dns_port: crate::interface::DnsPort::Mapped,
            cluster_domain: "cluster.local".to_owned(),
            external_dns: ExternalDnsConfig::default(),
        }
    }

    #[test]
    fn a_node_has_one_family_or_both() {
        let mut node = node();
        node.families.push(family("fd00:89::21", "fd00:244:1::/64", "fd00:244::/32", "fd00:96::/112"));
        let configs = FamilyConfig::from_node(&node).unwrap();
        assert_eq!(configs.iter().map(|config| config.family).collect::<Vec<_>>(), IpFamily::BOTH);
        assert_eq!((configs[0].resolver, configs[1].resolver), (Some(node.dns_ip), None));
        node.families.remove(0);
        assert_eq!(FamilyConfig::from_node(&node).unwrap().len(), 1);
    }

    #[test]
    fn errors_name_the_invalid_value() {
        assert!(FamilyConfig::from_node(&node()).is_ok());

        for (change, expected) in [
            ((|n| n.families.clear()) as fn(&mut NodeNetwork), "no address"),
            (|n| n.families.push(n.families[0]), "at most one"),
            (|n| n.families[0].node_ip = "fd00::1".parse().unwrap(), "fd00::1"),
            (|n| n.families[0].pod_cidr = "10.5.0.0/24".parse().unwrap(), "10.5.0.0/24"),
            (|n| n.families[0].pod_cidr = "10.244.1.0/30".parse().unwrap(), "/29"),
            (|n| n.families[0].service_cidr = "fd00::/108".parse().unwrap(), "service CIDR"),
        ] {
            let mut node = node();
            change(&mut node);
            let error = FamilyConfig::from_node(&node).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
