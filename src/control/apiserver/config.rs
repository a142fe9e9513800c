//! Cluster configuration for the API server and the write path.

use crate::audit::Auditor;
use ipnet::IpNet;
use raftsman_config::{AuthenticationConfig, DnsConfig, LoadBalancerConfig, PerFamily};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

/// Must be the same on all masters of a cluster.
#[derive(Debug, Clone)]
pub struct ApiConfig {
    /// The service CIDR, or one per IP family. The first address of the first belongs to the Service `kubernetes`.
    pub service_cidr: PerFamily<IpNet>,
    /// Service addresses that are never allocated at random, such as the cluster DNS address.
    pub reserved_ips: Vec<IpAddr>,
    /// The address of the nodes' resolver, which the Service `kube-dns` names.
    pub dns_ip: Option<IpAddr>,
    /// First and last port of NodePort Services.
    pub node_ports: (u16, u16),
    /// The addresses allocated to Services of type LoadBalancer.
    pub load_balancer: LoadBalancerConfig,
    /// The initial DNS configuration for names outside the cluster.
    pub dns: DnsConfig,
    /// `tolerationSeconds` of the default tolerations that admission adds to pods without their own.
    pub default_toleration_seconds: i64,
    /// New namespaces are tenants unless their label says otherwise.
    pub tenants_by_default: bool,
    /// The key file for signing service account tokens; `None` disables them.
    pub token_key: Option<PathBuf>,
    /// The issuer of service account tokens.
    pub issuer: String,
    /// Authenticators in addition to client certificates and service account tokens.
    pub authentication: AuthenticationConfig,
    /// Names of admission plugins that do not run. Only an API server for tests has any.
    pub disabled_admission_plugins: Vec<String>,
    /// Names of admission plugins that run although they are optional. Only an API server for tests has any.
    pub enabled_admission_plugins: Vec<String>,
    /// Whether the built-in provisioner's StorageClass is a bootstrap object.
    pub has_local_path_class: bool,
    /// The audit log; `None` disables auditing.
    pub audit: Option<Arc<Auditor>>,
    /// The API server's port, which the Service `kubernetes` targets.
    pub api_port: u16,
    /// The port of the nodes' own gRPC service.
    pub node_port: u16,
    /// Total seats of all priority levels. Watches and streams do not count once they have started.
    pub max_in_flight: usize,
    /// Maximum number of slow unauthenticated requests served at once; further ones get 429.
    pub max_unauthenticated: usize,
    /// Maximum number of open connections, including watches and streams. Beyond it, those without a client certificate
    /// are closed first.
    pub max_connections: usize,
}

impl Default for ApiConfig {
    fn default() -> Self {
        Self::from_network(&raftsman_config::NetworkConfig::default(), &raftsman_config::Ports::default(), 0)
    }
}

impl ApiConfig {
    pub fn from_network(
        network: &raftsman_config::NetworkConfig,
        ports: &raftsman_config::Ports,
        default_toleration_seconds: i64,
    ) -> Self {
        Self {
            service_cidr: network.service_cidr,
            reserved_ips: network.cluster_dns_ip().into_iter().chain(network.kubernetes_ip()).collect(),
            dns_ip: network.cluster_dns_ip(),
            node_ports: network.node_ports,
            load_balancer: network.load_balancer.clone(),
            dns: network.dns.clone(),
            default_toleration_seconds,
            tenants_by_default: false,
            token_key: None,
            issuer: network.token_issuer(),
            authentication: AuthenticationConfig::default(),
            disabled_admission_plugins: Vec::new(),
            enabled_admission_plugins: Vec::new(),
            has_local_path_class: true,
            audit: None,
            api_port: ports.api,
            node_port: ports.node,
            max_in_flight: 600,
            max_unauthenticated: 100,
            max_connections: 10_000,
        }
    }

    /// The address of the Service `kubernetes`.
    pub fn kubernetes_ip(&self) -> Option<IpAddr> {
        self.service_cidr.first.hosts().next()
    }
}
