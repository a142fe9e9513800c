//! Desired network state of one node, as plain values.

use crate::interface::ExternalDnsConfig;
use ipnet::IpNet;
use raftsman_api::backend::Reachability;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;

/// The node's own network configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeNetwork {
    /// One entry per IP family. The first is the cluster's primary family.
    pub families: Vec<FamilyNetwork>,
    /// The cluster DNS address, such as 10.96.0.10.
    pub dns_ip: IpAddr,
    /// The preferred way. The resolver takes the other if the host rules this one out.
    pub dns_port: DnsPort,
    /// The cluster domain, such as `cluster.local`.
    pub cluster_domain: String,
    pub external_dns: ExternalDnsConfig,
}

/// How queries to port 53 of the DNS address reach the resolver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DnsPort {
    /// It listens on that port, which excludes a server on all of the host's addresses.
    Direct,
    /// It listens on another port, behind a [port mapping](crate::dns::port_mapping).
    Mapped,
}

/// The node's address and CIDRs in one IP family.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FamilyNetwork {
    /// The node's address that other nodes route to.
    pub node_ip: IpAddr,
    /// This node's pod CIDR, from `spec.podCIDRs`.
    pub pod_cidr: IpNet,
    /// The cluster's pod CIDR. Traffic that leaves it is masqueraded.
    pub cluster_cidr: IpNet,
    pub service_cidr: IpNet,
}

/// Another node and its pod CIDRs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct PeerNode {
    pub name: String,
    /// Node addresses, at most one per IP family.
    pub ips: Vec<IpAddr>,
    pub pod_cidrs: Vec<IpNet>,
    /// How the node's pods can be reached, as published by that node.
    pub reach: Reachability,
    /// NAT separates the node from this one, so the kernel may reject a route to it.
    pub across_nat: bool,
}

/// A full or incremental update of the peers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PeerUpdate {
    /// The complete set. Peers that are not listed are removed.
    All(Vec<PeerNode>),
    /// Only the changed peers, by name. `None` means removed.
    Changed(BTreeMap<String, Option<PeerNode>>),
}

/// The addresses and ports of the cluster's own traffic.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterHosts {
    /// Masters, their virtual IP, and the nodes of all clusters of the federation.
    pub ips: BTreeSet<IpAddr>,
    /// Further addresses of nodes. They are guarded too, but affect no route.
    pub other_ips: BTreeSet<IpAddr>,
    /// Where this node connects to the masters.
    pub masters: BTreeSet<SocketAddr>,
    pub api_port: u16,
    pub dns_ip: Option<IpAddr>,
    /// The UDP ports of the overlays and tunnels in use.
    pub tunnel_ports: BTreeSet<u16>,
    /// Where the overlays of other clusters listen for UDP.
    pub remote_overlays: BTreeSet<SocketAddr>,
}

/// A request for a pod's network interface.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodInterface {
    /// The pod's UID. The host end of the veth pair is named after it.
    pub uid: String,
    pub netns: PathBuf,
    /// Addresses that the pod had before the agent restarted. They are reused if free.
    pub previous: Vec<IpAddr>,
}

/// Transport protocol of a service port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Protocol {
    Tcp,
    Udp,
    Sctp,
}

/// A backend of a Service port.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Endpoint {
    /// The pod's or host's address.
    pub ip: IpAddr,
    pub port: u16,
    /// The endpoint runs on this node (for local traffic policies and hairpin).
    pub local: bool,
    /// The `trafficDistribution` hints prefer other endpoints for this node's clients.
    #[serde(default)]
    pub far: bool,
    /// The pod's `hostname` for DNS records.
    pub hostname: Option<String>,
    /// Endpoints that are not ready appear in DNS only with `publishNotReadyAddresses`.
    pub ready: bool,
    /// Like `ready`, but regardless of whether the pod is terminating.
    pub serving: bool,
    /// The pod is being deleted. If `serving`, the endpoint is used when no other is ready.
    pub terminating: bool,
}

/// A host port mapping (`hostPort`).
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostPort {
    pub uid: String,
    pub protocol: Protocol,
    /// Port on the host.
    pub port: u16,
    /// `hostIP`. `None` means all host addresses.
    pub address: Option<IpAddr>,
    /// The pod's address and port.
    pub to: SocketAddr,
}

/// Session affinity.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Affinity {
    /// Each connection picks an endpoint independently.
    #[default]
    None,
    /// `ClientIP`, with the timeout in seconds.
    ClientIp(u32),
}

/// One port of a service, with its endpoints.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServicePort {
    /// The port's name, empty if it has none.
    pub name: String,
    pub protocol: Protocol,
    /// Port on the service's addresses.
    pub port: u16,
    /// Port on every node's addresses.
    pub node_port: Option<u16>,
    /// In a stable order.
    pub endpoints: Vec<Endpoint>,
}

/// A Service as this node proxies it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceEntry {
    pub namespace: String,
    pub name: String,
    /// ClusterIPs; empty for headless and ExternalName services.
    pub cluster_ips: Vec<IpAddr>,
    /// `externalIPs`.
    pub external_ips: Vec<IpAddr>,
    /// Load balancer IPs. This host may announce them, and serves nothing else on them.
    #[serde(default)]
    pub balanced_ips: Vec<IpAddr>,
    /// `loadBalancerSourceRanges`. An IP family without an entry allows all clients.
    #[serde(default)]
    pub sources: Vec<IpNet>,
    /// `externalName`: a CNAME.
    pub external_name: Option<String>,
    pub affinity: Affinity,
    /// `internalTrafficPolicy: Local`.
    pub internal_local: bool,
    /// `externalTrafficPolicy: Local`.
    pub external_local: bool,
    /// `publishNotReadyAddresses`.
    pub publish_not_ready: bool,
    /// The ClusterIPs belong to an additional ServiceCIDR, added after the node's own service CIDR.
    #[serde(default)]
    pub grown: bool,
    /// Another service proxy handles this Service's addresses. It still gets DNS records.
    #[serde(default)]
    pub foreign: bool,
    pub ports: Vec<ServicePort>,
}

/// A service's namespace and name.
pub type ServiceKey = (String, String);

impl ServiceEntry {
    pub fn key(&self) -> ServiceKey {
        (self.namespace.clone(), self.name.clone())
    }
}

/// A full or incremental update of the Services.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServiceUpdate {
    /// The complete set. Services that are not listed are removed.
    All(Vec<Arc<ServiceEntry>>),
    /// Only the changed Services. `None` means deleted.
    Changed(Vec<(ServiceKey, Option<Arc<ServiceEntry>>)>),
}
