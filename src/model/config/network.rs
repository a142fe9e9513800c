//! Cluster network configuration: CIDRs, DNS and the backend.

use crate::{BackendName, CloudConfig, DnsConfig, LoadBalancerConfig, OverlayConfig, PerFamily, Role};
use ipnet::IpNet;
use raftsman_apimachinery::format;
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

/// `network`: the same on all hosts of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct NetworkConfig {
    /// The cluster's pod CIDR. Each node gets a subnet of length [`NetworkConfig::node_prefix`]. With one CIDR per
    /// family, pods are dual-stack.
    pub pod_cidr: PerFamily<IpNet>,
    /// Prefix length of each node's subnet, or one per pod CIDR. For the second CIDR it defaults to 24 (IPv4) or 64
    /// (IPv6).
    pub node_prefix: PerFamily<u8>,
    /// Service CIDRs, of the same families as the pod CIDRs. By default, a Service gets an address from the first only.
    pub service_cidr: PerFamily<IpNet>,
    /// Cluster DNS address. Defaults to the tenth address of the first Service CIDR.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dns_ip: Option<IpAddr>,
    /// The cluster's domain.
    pub domain: String,
    /// First and last port that NodePort services may take.
    pub node_ports: (u16, u16),
    /// Upstream DNS servers for this host's pods if [`NetworkConfig::dns`] lists none. If empty, the host's own
    /// resolvers are used.
    pub upstream_dns: Vec<SocketAddr>,
    /// A new cluster's initial DNS forwarding settings, for all nodes. Needed only on masters.
    #[serde(skip_serializing_if = "DnsConfig::is_empty")]
    pub dns: DnsConfig,
    /// Address pools for LoadBalancer Services. Needed only on masters.
    #[serde(skip_serializing_if = "LoadBalancerConfig::is_empty")]
    pub load_balancer: LoadBalancerConfig,
    /// Pod network backend. Needed only on masters; the leader distributes it to nodes. If unset, an existing cluster
    /// keeps its backend and a new one uses host-gw.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backend: Option<BackendName>,
    /// Encapsulation parameters. Needed only on masters.
    #[serde(skip_serializing_if = "OverlayConfig::is_default")]
    pub overlay: OverlayConfig,
    /// Route provider for the `cloud` backend. Needed only on masters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cloud: Option<CloudConfig>,
    /// The path MTU between hosts, if it is below that of their interfaces.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mtu: Option<u32>,
    /// Serves LoadBalancer Services on the nodes' own addresses while there is no pool. Needed only on masters. If unset,
    /// the cluster keeps its setting.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node_load_balancer: Option<bool>,
    /// A DNS name of the API, for certificates and kubeconfigs. Needed only on masters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub api_name: Option<String>,
    /// An executable that routes a provider's floating address to a host. Needed only on masters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address_hook: Option<PathBuf>,
    /// Written by `raftsman deploy`. The other fields take precedence.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detected: Option<DetectedNetwork>,
}

/// `network.detected`: the initial settings of a new cluster, chosen from a test of its hosts' network.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct DetectedNetwork {
    pub backend: BackendName,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mtu: Option<u32>,
    pub node_load_balancer: bool,
}

impl Default for NetworkConfig {
    fn default() -> Self {
        let net = |a, b, len| IpNet::V4(ipnet::Ipv4Net::new_assert(Ipv4Addr::new(a, b, 0, 0), len));
        Self {
            pod_cidr: net(10, 244, 16).into(),
            node_prefix: 24.into(),
            service_cidr: net(10, 96, 16).into(),
            dns_ip: None,
            domain: "cluster.local".to_owned(),
            node_ports: (30000, 32767),
            upstream_dns: Vec::new(),
            dns: DnsConfig::default(),
            load_balancer: LoadBalancerConfig::default(),
            backend: None,
            overlay: OverlayConfig::default(),
            cloud: None,
            mtu: None,
            node_load_balancer: None,
            api_name: None,
            address_hook: None,
            detected: None,
        }
    }
}

impl NetworkConfig {
    /// The n-th address of the first Service CIDR, counting from 1.
    pub fn service_address(&self, n: u32) -> Option<IpAddr> {
        self.service_cidr.first.hosts().nth(n.checked_sub(1)? as usize)
    }

    /// The address of the Service `kubernetes`: the first one.
    pub fn kubernetes_ip(&self) -> Option<IpAddr> {
        self.service_address(1)
    }

    /// The `iss` claim of service account tokens.
    pub fn token_issuer(&self) -> String {
        format!("https://kubernetes.default.svc.{}", self.domain)
    }

    pub fn cluster_dns_ip(&self) -> Option<IpAddr> {
        self.dns_ip.or_else(|| self.service_address(10))
    }

    /// Drops settings that a host with these roles does not need, so that changing them restarts no node.
    #[must_use]
    pub fn for_roles(&self, roles: &[Role]) -> Self {
        let mut config = self.clone();
        if !roles.contains(&Role::Master) {
            config.load_balancer = LoadBalancerConfig::default();
            config.dns = DnsConfig::default();
            config.node_load_balancer = None;
            config.api_name = None;
            config.address_hook = None;
            config.backend = None;
            config.overlay = OverlayConfig::default();
            config.cloud = None;
        }

        config
    }

    /// The configured or detected limit on packets between hosts.
    pub fn path_mtu(&self) -> Option<u32> {
        self.mtu.or_else(|| self.detected?.mtu)
    }

    /// The pod CIDRs, each with the prefix length of a node's subnet.
    pub fn pod_ranges(&self) -> Vec<(IpNet, u8)> {
        let default_prefix = |range: &IpNet| if range.addr().is_ipv4() { 24 } else { 64 };
        let second = self
            .pod_cidr
            .second
            .map(|range| (range, self.node_prefix.second.unwrap_or_else(|| default_prefix(&range))));
        std::iter::once((self.pod_cidr.first, self.node_prefix.first)).chain(second).collect()
    }

    pub(super) fn validate(&self) -> Vec<String> {
        let mut problems = Vec::new();

        for (range, prefix) in self.pod_ranges() {
            if prefix <= range.prefix_len() || prefix > range.max_prefix_len() - 2 {
                problems.push(format!(
                    "network.nodePrefix: {prefix} does not divide {range} into subnets that are large enough for pods"
                ));
            }
        }

        if self.node_prefix.is_dual() && !self.pod_cidr.is_dual() {
            problems.push(format!(
                "network.nodePrefix: {} has two values, but there is only one pod CIDR",
                self.node_prefix
            ));
        }

        for (field, ranges) in [("podCidr", &self.pod_cidr), ("serviceCidr", &self.service_cidr)] {
            if ranges.second.is_some_and(|second| is_v4(&second) == is_v4(&ranges.first)) {
                problems.push(format!(
                    "network.{field}: {ranges} have the same IP family; specify one IPv4 and one IPv6 CIDR"
                ));
            }
        }
        if !self.pod_cidr.iter().map(is_v4).eq(self.service_cidr.iter().map(is_v4)) {
            problems.push(format!(
                "network: podCidr {} and serviceCidr {} must be of the same families, in the same order",
                self.pod_cidr, self.service_cidr
            ));
        }

        if self.cluster_dns_ip().is_none_or(|ip| !self.service_cidr.first.contains(&ip)) {
            problems.push(format!("network.dnsIp: must lie within serviceCidr {}", self.service_cidr.first));
        }

        for (pods, services) in self
            .pod_cidr
            .iter()
            .flat_map(|pods| self.service_cidr.iter().map(move |services_cidr| (pods, services_cidr)))
        {
            if pods.contains(services) || services.contains(pods) {
                problems.push(format!("network: podCidr {pods} and serviceCidr {services} overlap"));
            }
        }

        let cluster_cidrs: Vec<IpNet> = self.pod_cidr.iter().chain(self.service_cidr.iter()).copied().collect();
        problems.extend(self.load_balancer.validate(&cluster_cidrs));
        problems.extend(self.dns.validate("network.dns."));
        problems.extend(self.overlay.validate());
        problems.extend(self.cloud.iter().flat_map(CloudConfig::validate));

        if self.backend == Some(BackendName::Cloud) && self.cloud.is_none() {
            let message = "network.backend: cloud requires network.cloud with a route provider: aws or exec";
            problems.push(message.to_owned());
        }

        if let Some(mtu) = self.mtu.filter(|mtu| !(1280..=65535).contains(mtu)) {
            problems.push(format!("network.mtu: {mtu} must be between 1280 and 65535"));
        }
        if let Some(name) = self.api_name.as_ref().filter(|name| !format::dns_subdomain(name).is_empty()) {
            problems.push(format!("network.apiName: {name:?} must be a lowercase DNS name, without scheme and port"));
        }
        if self.address_hook.as_ref().is_some_and(|hook| !hook.is_absolute()) {
            problems.push("network.addressHook: must be an absolute path".to_owned());
        }
        if self.node_load_balancer == Some(true) && !self.load_balancer.is_empty() {
            problems.push("network.nodeLoadBalancer: cannot be combined with loadBalancer.pools".to_owned());
        }
        if self.node_ports.0 == 0 || self.node_ports.0 > self.node_ports.1 {
            problems
                .push("network.nodePorts: the first port must be non-zero and not greater than the last".to_owned());
        }

        problems
    }
}

fn is_v4(range: &IpNet) -> bool {
    range.addr().is_ipv4()
}
