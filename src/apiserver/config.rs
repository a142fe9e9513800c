//! What the write path and the server must know of the cluster.

use crate::audit::Auditor;
use ipnet::IpNet;
use raftsman_api::config::{AuthenticationConfig, DnsConfig, LoadBalancerConfig, PerFamily};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

/// The same on all masters of a cluster.
#[derive(Debug, Clone)]
pub struct ApiConfig {
    /// The range of Services' addresses, or one of each family; the first one's first is the Service `kubernetes`.
    pub service_cidr: PerFamily<IpNet>,
    /// Addresses within it that are never given at random (the resolver's).
    pub reserved_ips: Vec<IpAddr>,
    /// First and last port of NodePort Services.
    pub node_ports: (u16, u16),
    /// Addresses that Services of type LoadBalancer are given here.
    pub load_balancer: LoadBalancerConfig,
    /// What nodes are told of names outside the cluster, until somebody changes it.
    pub dns: DnsConfig,
    /// `tolerationSeconds` of the tolerations that admission gives to pods which have none of their own.
    pub default_toleration_seconds: i64,
    /// The file of the key that signs service accounts' tokens; without it there are none.
    pub token_key: Option<PathBuf>,
    /// Who those tokens say they are from.
    pub issuer: String,
    /// Who may sign in besides those with a certificate or such a token.
    pub authentication: AuthenticationConfig,
    /// Records requests; `None`: nobody does.
    pub audit: Option<Arc<Auditor>>,
    /// The port of the API, which the Service `kubernetes` leads to.
    pub api_port: u16,
    /// The port of the nodes' own gRPC service.
    pub node_port: u16,
    /// Seats for requests of all priority levels together, watches and streams not counted once they have begun.
    pub in_flight: usize,
    /// Requests of strangers that take time, served at once; more get 429.
    pub strangers: usize,
    /// Connections held at once, watches and streams included; beyond that, those without a client certificate give way.
    pub connections: usize,
}

impl Default for ApiConfig {
    fn default() -> Self {
        Self::from_network(&raftsman_api::config::NetworkConfig::default(), &raftsman_api::config::Ports::default(), 0)
    }
}

impl ApiConfig {
    /// What the cluster's configuration says.
    pub fn from_network(
        network: &raftsman_api::config::NetworkConfig,
        ports: &raftsman_api::config::Ports,
        default_toleration_seconds: i64,
    ) -> Self {
        Self {
            service_cidr: network.service_cidr,
            reserved_ips: network.resolver().into_iter().chain(network.kubernetes_ip()).collect(),
            node_ports: network.node_ports,
            load_balancer: network.load_balancer.clone(),
            dns: network.dns.clone(),
            default_toleration_seconds,
            token_key: None,
            issuer: network.token_issuer(),
            authentication: AuthenticationConfig::default(),
            audit: None,
            api_port: ports.api,
            node_port: ports.node,
            in_flight: 600,
            strangers: 100,
            connections: 10_000,
        }
    }

    /// The address of the Service `kubernetes`.
    pub fn kubernetes_ip(&self) -> Option<IpAddr> {
        self.service_cidr.first.hosts().next()
    }
}
