//! The stored plan of a local cluster, with its names and paths.

use super::hosts::check_odd;
use super::{LocalHost, MAX_MASTERS, PlanError, Ranges};
use ipnet::{Ipv4Net, Ipv6Net};
use raftsman_cli::machine::namespace_name;
use raftsman_config::{NetworkConfig, PerFamily, Registries, Role};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

/// Interface names (`NAME-HOST`) have at most 15 characters.
const MAX_NAME_LEN: usize = 10;

/// Validates a cluster name.
///
/// # Errors
/// It is not a DNS label, or is too long for an interface name.
pub fn check_name(name: &str) -> Result<(), PlanError> {
    if name.len() > MAX_NAME_LEN || !raftsman_config::is_dns_label(name) {
        return Err(PlanError::InvalidName(name.to_owned()));
    }
    Ok(())
}

/// The plan of a local cluster. [`raftsman_cli::machine::LocalClusterIdentity`] reads the same file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct LocalCluster {
    pub name: String,
    pub cluster_id: String,
    /// The state directory.
    pub dir: PathBuf,
    /// The bridge's IPv4 range.
    pub subnet: Ipv4Net,
    /// The bridge's IPv6 range, in a dual-stack cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub second_subnet: Option<Ipv6Net>,
    /// Ranges of pods and services.
    pub network: NetworkConfig,
    /// Masters, then nodes. A tiebreaker is the last master, as in the kubeconfig.
    pub hosts: Vec<LocalHost>,
    /// Registry configuration of the nodes.
    #[serde(default, skip_serializing_if = "Registries::is_empty")]
    pub registries: Registries,
    /// Whether the sample has yet to be deployed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub sample: bool,
    /// Whether `up --restore` has yet to write and adopt the backup's data. Until then the masters would start empty, or
    /// reject the nodes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restoring: bool,
    /// The hub for which `up --federation` created this cluster, and with which `down` removes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hub: Option<String>,
    /// The bridges of the federation's other clusters, which are reached without masquerading.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub peer_subnets: Vec<Ipv4Net>,
}

impl LocalCluster {
    /// Plans a new cluster.
    ///
    /// # Errors
    /// The name or a host count is invalid.
    pub fn plan(
        name: &str,
        dir: &Path,
        cluster_id: &str,
        ranges: Ranges,
        masters: u8,
        nodes: u8,
    ) -> Result<Self, PlanError> {
        check_name(name)?;
        if masters == 0 || masters > MAX_MASTERS {
            let rule = format!("must be an odd number from 1 to {MAX_MASTERS}; 3 survives the loss of one");
            return Err(PlanError::InvalidCount { what: "masters", given: masters, rule });
        }
        check_odd(masters)?;

        let ipv6 = ranges.ipv6;
        let network = NetworkConfig {
            pod_cidr: PerFamily { first: ranges.pods.into(), second: ipv6.map(|ipv6| ipv6.pods.into()) },
            service_cidr: PerFamily { first: ranges.services.into(), second: ipv6.map(|ipv6| ipv6.services.into()) },
            ..NetworkConfig::default()
        };
        let mut cluster = Self {
            name: name.to_owned(),
            cluster_id: cluster_id.to_owned(),
            dir: dir.to_owned(),
            subnet: ranges.hosts,
            second_subnet: ipv6.map(|ipv6| ipv6.hosts),
            network,
            hosts: Vec::new(),
            registries: Registries::default(),
            sample: false,
            restoring: false,
            hub: None,
            peer_subnets: Vec::new(),
        };

        let pool = cluster.load_balancer_pool();
        cluster.network.load_balancer.pools.push(pool);
        cluster.validate()?;

        for n in 1..=masters {
            cluster.add(Role::Master, n, Some(n.into()));
        }
        cluster.grow(masters, nodes)?;
        Ok(cluster)
    }

    pub fn bridge_name(&self) -> String {
        format!("{}-br", self.name)
    }

    /// `NAME-HOST`: the name of both the host's namespace and its interface on the bridge.
    pub fn link_name(&self, host: &LocalHost) -> String {
        namespace_name(&self.name, &host.name)
    }

    /// The host's directory.
    pub fn host_dir(&self, host: &LocalHost) -> PathBuf {
        self.dir.join(&host.name)
    }

    /// The cluster's parent cgroup, relative to the root of each hierarchy.
    pub fn cgroup(&self) -> String {
        format!("raftsman/{}", self.name)
    }

    /// The host's parent cgroup.
    pub fn host_cgroup(&self, host: &LocalHost) -> String {
        format!("{}/{}", self.cgroup(), host.name)
    }

    /// The image store that all hosts share.
    pub fn image_dir(&self) -> PathBuf {
        self.dir.join("images")
    }

    /// The path of the admin kubeconfig.
    pub fn kubeconfig(&self) -> PathBuf {
        self.dir.join("admin.kubeconfig")
    }
}
