//! The subject, SANs and validity of host certificates.

use raftsman_config::{ClusterFile, HostEntry, Role};
use std::net::IpAddr;

pub const HOST_VALIDITY_DAYS: i64 = 5 * 365;
pub const CLIENT_VALIDITY_DAYS: i64 = 365;

/// The contents of a host certificate (see `raftsman_config::Pki`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostProfile {
    pub name: String,
    pub roles: Vec<Role>,
    pub addresses: Vec<IpAddr>,
    /// The cluster IP of the `kubernetes` Service.
    pub kubernetes_service_ip: Option<IpAddr>,
    /// The cluster DNS domain.
    pub domain: String,
    /// Additional names and addresses, for example of a load balancer.
    pub extra_sans: Vec<String>,
}

impl HostProfile {
    /// The profile of a host in a cluster file.
    pub fn for_host(cluster: &ClusterFile, host: &HostEntry) -> Self {
        // A node with the virtual address in its certificate could impersonate the control plane.
        let vip = cluster.vip.filter(|_| host.roles.contains(&Role::Master));
        let api_name = cluster.network.api_name.clone().filter(|_| host.roles.contains(&Role::Master));
        Self {
            name: host.name.clone(),
            roles: host.roles.clone(),
            addresses: std::iter::once(host.address).chain(host.second_address).chain(vip).collect(),
            kubernetes_service_ip: cluster.network.kubernetes_ip(),
            domain: cluster.network.domain.clone(),
            extra_sans: host.names.iter().cloned().chain(api_name).collect(),
        }
    }

    /// The node's common name if the host is a node, otherwise the master's.
    pub fn common_name(&self) -> String {
        if self.roles.contains(&Role::Node) {
            format!("system:node:{}", self.name)
        } else {
            format!("raftsman:master:{}", self.name)
        }
    }

    /// One organization per role.
    pub fn organizations(&self) -> Vec<&'static str> {
        let mut all = Vec::new();
        if self.roles.contains(&Role::Master) {
            all.push("raftsman:masters");
        }
        if self.roles.contains(&Role::Node) {
            all.push("system:nodes");
        }
        all
    }

    /// Subject alternative names, without duplicates.
    pub fn subject_alt_names(&self) -> Vec<String> {
        // A node chooses its own name when it joins, and is dialed by address. A name with dots could be one of the API
        // server's.
        let include_name = self.roles.contains(&Role::Master) || !self.name.contains('.');
        let mut names = Vec::from_iter(include_name.then(|| self.name.clone()));
        names.extend(self.addresses.iter().map(IpAddr::to_string));
        names.extend(["localhost", "127.0.0.1"].map(str::to_owned));
        if self.roles.contains(&Role::Master) {
            names.extend(["kubernetes", "kubernetes.default", "kubernetes.default.svc"].map(str::to_owned));
            names.push(format!("kubernetes.default.svc.{}", self.domain));
            names.extend(self.kubernetes_service_ip.map(|ip| ip.to_string()));
        }
        names.extend(self.extra_sans.iter().cloned());

        let mut seen = std::collections::BTreeSet::new();
        names.retain(|name| seen.insert(name.clone()));
        names
    }
}
