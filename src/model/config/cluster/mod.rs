//! The cluster file: lists the hosts and their roles. Every host's configuration is generated from it.

mod files;
mod gateway;
mod ssh;

pub use files::{HostFile, ProxyConfig};
pub use gateway::GatewayClasses;
pub use ssh::{HostSshConfig, SshConfig};

use crate::settings::with_cluster_settings;
use crate::{
    ConfigFileError, HostConfig, KubeletConfig, MasterAddress, Pki, Ports, Registries, Role, is_dns_label,
    read_config_file, validate_host_name,
};
use raftsman_apimachinery::format;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

/// A host in a cluster file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct HostEntry {
    /// A DNS name of at most 63 characters.
    pub name: String,
    /// IP address reachable from all other hosts.
    pub address: IpAddr,
    /// Address of the other IP family, in a dual-stack cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub second_address: Option<IpAddr>,
    pub roles: Vec<Role>,
    /// This master votes and stores, but by preference neither leads nor serves.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub tiebreaker: bool,
    /// A master's member ID. Defaults to its 1-based position among the masters. Never reuse an ID for another host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// Labels that the node registers with.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Taints that the node registers with.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub taints: Vec<crate::NodeTaint>,
    /// The machine's ID at its cloud provider, for the Node's `spec.providerID`.
    #[serde(default, rename = "providerID", skip_serializing_if = "Option::is_none")]
    pub provider_id: Option<String>,
    /// Extra DNS names and IP addresses (SANs) for the host's certificate.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub names: Vec<String>,
    /// Overrides of the cluster's `ssh` settings.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ssh: HostSshConfig,
}

with_cluster_settings! {
    /// Contents of a cluster file.
    #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(rename_all = "camelCase", deny_unknown_fields)]
    pub struct ClusterFile {
        /// The cluster's name.
        pub cluster: String,
        pub hosts: Vec<HostEntry>,
        /// Directory for each host's state.
        #[serde(default = "data_dir")]
        pub data_dir: PathBuf,
        /// Directory for each host's configuration and keys.
        #[serde(default = "config_dir")]
        pub config_dir: PathBuf,
        /// The control plane's virtual IP: an unused address in the masters' network. Optional.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub vip: Option<IpAddr>,
        ..cluster_settings(#[serde(default)]),
        /// Nodes only: reserved resources and eviction settings.
        #[serde(default, skip_serializing_if = "is_default")]
        pub kubelet: KubeletConfig,
        /// Nodes only: mirrors, credentials and certificates of registries.
        #[serde(default, skip_serializing_if = "is_default")]
        pub registries: Registries,
        /// Manifest files and directories, relative to the cluster file, that `raftsman deploy` copies to the masters.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub manifests: Vec<PathBuf>,
        /// `raftsman deploy` installs the built-in gateway, with these classes.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub gateway: Option<GatewayClasses>,
        /// Files that `raftsman deploy` copies to the hosts.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub files: Vec<HostFile>,
        /// The HTTP proxy that `raftsman deploy` sets for the hosts.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub proxy: Option<ProxyConfig>,
        /// How `raftsman deploy` reaches the hosts.
        #[serde(default, skip_serializing_if = "is_default")]
        pub ssh: SshConfig,
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

fn data_dir() -> PathBuf {
    PathBuf::from("/var/lib/raftsman")
}

fn config_dir() -> PathBuf {
    PathBuf::from("/etc/raftsman")
}

#[derive(Debug, thiserror::Error)]
pub enum ClusterFileError {
    #[error("cluster file {}", .path.display())]
    Read { path: PathBuf, source: ConfigFileError },
    #[error("cluster file {}: {}", .path.display(), .problems.join("; "))]
    Invalid { path: PathBuf, problems: Vec<String> },
}

impl ClusterFile {
    /// Reads and validates a cluster file.
    pub fn read(path: &Path) -> Result<Self, ClusterFileError> {
        let cluster: Self =
            read_config_file(path).map_err(|source| ClusterFileError::Read { path: path.to_owned(), source })?;
        let problems = cluster.problems();
        if !problems.is_empty() {
            return Err(ClusterFileError::Invalid { path: path.to_owned(), problems });
        }
        Ok(cluster)
    }

    /// Returns validation errors, each prefixed with its field.
    pub fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();

        if !is_dns_label(&self.cluster) {
            problems.push(format!("cluster: {:?} is not a DNS label (a-z, 0-9 and -)", self.cluster));
        }
        if self.masters().is_empty() {
            problems.push("hosts: none has the role master".to_owned());
        } else if self.masters().iter().all(|master| self.is_tiebreaker(&master.name)) {
            problems.push(
                "hosts: every master is a tiebreaker; remove `tiebreaker` from those that should lead".to_owned(),
            );
        }

        problems.extend(self.ssh.validate());
        let node_problems = [self.node_kubelet().validate(), self.registries.validate()].concat();
        problems.extend(node_problems.iter().cloned());

        for (index, host) in self.hosts.iter().enumerate() {
            problems.extend(host.ssh.validate().iter().map(|problem| format!("hosts[{index}].{problem}")));
            if let Err(rule) = validate_host_name(&host.name) {
                problems.push(format!("hosts[{index}].name: {:?} {rule}", host.name));
            }

            if self.hosts[..index].iter().any(|other| other.name == host.name || other.address == host.address) {
                problems
                    .push(format!("hosts[{index}]: name {:?} or address {} is used twice", host.name, host.address));
            }
            if let Some(second) = host.second_address
                && self.hosts[..index].iter().any(|other| other.second_address == Some(second))
            {
                problems.push(format!("hosts[{index}]: secondAddress {second} is used twice"));
            }

            let pool = self.network.load_balancer.range_containing(host.address);
            if let Some(range) = pool.filter(|_| !host.roles.contains(&Role::Master)) {
                problems.push(format!(
                    "hosts[{index}]: network.loadBalancer pool {range} contains the host's address {}: choose unused addresses",
                    host.address
                ));
            }

            let host_problems = self.host_config(host, "-").validate();
            for problem in host_problems.iter().filter(|problem| !node_problems.contains(problem)) {
                let problem = format!("hosts[{index}] ({}): {problem}", host.name);
                // All hosts share the network settings, so report each network error once.
                let network = problem.split_once(": network").map(|(_, suffix)| suffix.to_owned());
                if network.is_none_or(|suffix| !problems.iter().any(|reported: &String| reported.ends_with(&suffix))) {
                    problems.push(problem);
                }
            }
        }

        problems
    }

    /// Returns settings that cannot work as intended. `pki init` rejects them; `pki issue` only warns, as a cluster may
    /// already run with them.
    pub fn mistakes(&self) -> Vec<String> {
        let mut mistakes = self.cidr_conflicts();

        if self.timing.node_grace_seconds == Some(0) {
            mistakes.push("timing.nodeGraceSeconds: must be at least 1, or every node counts as lost".to_owned());
        }
        if self.timing.default_toleration_seconds < 0 {
            mistakes.push("timing.defaultTolerationSeconds: must not be negative".to_owned());
        }

        let Ports { api, peer, node, volumes } = self.ports;
        if [api, peer, node].contains(&0) || api == peer || api == node || peer == node {
            mistakes.push("ports: api, peer and node must be three different ports other than 0".to_owned());
        }
        // A cluster from before this port existed may use its default for something else.
        if volumes != Ports::default().volumes && [0, api, peer, node].contains(&volumes) {
            mistakes.push("ports.volumes: must differ from 0 and from the other ports".to_owned());
        }

        for (index, host) in self.hosts.iter().enumerate() {
            for (key, value) in &host.labels {
                let problems = format::qualified_name(key).into_iter().chain(format::label_value(value));
                mistakes
                    .extend(problems.map(|problem| format!("hosts[{index}].labels: {key:?}: {value:?}: {problem}")));
            }
            if !host.labels.is_empty() && !host.roles.contains(&Role::Node) {
                mistakes.push(format!("hosts[{index}].labels: only a host with the role node has labels"));
            }

            let is_valid = |name: &&String| {
                let domain = name.strip_prefix("*.").unwrap_or(name).to_lowercase();
                name.parse::<IpAddr>().is_ok() || format::dns_subdomain(&domain).is_empty()
            };
            for name in host.names.iter().filter(|name| !is_valid(name)) {
                mistakes.push(format!("hosts[{index}].names: {name:?} is neither a DNS name nor an IP address"));
            }
        }

        mistakes
    }

    /// Reports hosts whose address lies in the pod or Service CIDR: their traffic would reach a pod or Service instead.
    pub fn cidr_conflicts(&self) -> Vec<String> {
        let ranges =
            [("pods", "podCidr", self.network.pod_cidr), ("Services", "serviceCidr", self.network.service_cidr)];
        let all = self.hosts.iter().flat_map(|host| {
            let addresses = std::iter::once(host.address).chain(host.second_address);
            addresses.flat_map(move |address| ranges.map(|range| (host, address, range)))
        });

        all.filter_map(|(host, address, (what, field, ranges))| {
            let range = ranges.for_family_of(address).filter(|range| range.contains(&address))?;
            Some(format!(
                "host {:?}: its address {address} lies in the range of {what}, {range}: choose another for network.{field}",
                host.name
            ))
        })
        .collect()
    }

    /// Warns about an even number of masters, which works but is rarely intended.
    pub fn advice(&self) -> Option<String> {
        let masters = self.masters().len();
        let fewer = masters.checked_sub(1)?;
        let more = masters + 1;
        masters.is_multiple_of(2).then(|| {
            format!(
                "{masters} masters tolerate the same number of failures ({}) as {fewer}: use {fewer} or {more} masters",
                fewer / 2
            )
        })
    }

    /// Warns that host bundles contain neither `manifests` nor `gateway`.
    pub fn manifests_advice(&self) -> Option<String> {
        let manifests = (!self.manifests.is_empty()).then(|| {
            format!(
                "only `raftsman deploy` installs `manifests`: copy them to {} on every master yourself",
                self.manifests_dir().display()
            )
        });
        let gateway = self.gateway.map(|classes| {
            let flag = if classes == GatewayClasses::Nginx { " --nginx-class" } else { "" };
            format!("only `raftsman deploy` installs `gateway`: apply `raftsman gateway --manifest{flag}` yourself")
        });
        let files = (!self.files.is_empty() || self.proxy.is_some()).then(|| {
            "only `raftsman deploy` installs `files` and `proxy`: set them up on the hosts yourself".to_owned()
        });

        manifests.into_iter().chain(gateway).chain(files).reduce(|first, second| format!("{first}; {second}"))
    }

    /// The directory on each master that holds `manifests`.
    pub fn manifests_dir(&self) -> PathBuf {
        self.data_dir.join("manifests/cluster-file")
    }

    /// `kubelet`, with the defaults of a new host for what it leaves unset.
    fn node_kubelet(&self) -> KubeletConfig {
        let set = self.kubelet.clone();
        let defaults = KubeletConfig::for_new_host();
        KubeletConfig {
            eviction_hard: set.eviction_hard.or(defaults.eviction_hard),
            allowed_unsafe_sysctls: set.allowed_unsafe_sysctls.or(defaults.allowed_unsafe_sysctls),
            ..set
        }
    }

    /// All masters with their member IDs.
    pub fn masters(&self) -> Vec<MasterAddress> {
        let masters = self.hosts.iter().filter(|host| host.roles.contains(&Role::Master));
        masters
            .zip(1..)
            .map(|(host, position)| MasterAddress {
                name: host.name.clone(),
                id: host.id.unwrap_or(position),
                address: host.address,
            })
            .collect()
    }

    fn url(&self, address: IpAddr) -> String {
        format!("https://{}", std::net::SocketAddr::new(address, self.ports.api))
    }

    /// URL of the API at its DNS name, or else at the virtual IP.
    pub fn virtual_server(&self) -> Option<String> {
        let named = self.network.api_name.as_ref().map(|name| format!("https://{name}:{}", self.ports.api));
        named.or_else(|| self.vip.map(|vip| self.url(vip)))
    }

    fn is_tiebreaker(&self, name: &str) -> bool {
        self.hosts.iter().any(|host| host.name == name && host.tiebreaker)
    }

    /// Name and URL of every master's API, in the order in which clients should try them: tiebreakers last.
    pub fn master_servers(&self) -> Vec<(String, String)> {
        let mut masters = self.masters();
        masters.sort_by_key(|master| self.is_tiebreaker(&master.name));
        masters.into_iter().map(|master| (master.name, self.url(master.address))).collect()
    }

    /// Generates the host's configuration.
    pub fn host_config(&self, host: &HostEntry, cluster_id: &str) -> HostConfig {
        let is_node = host.roles.contains(&Role::Node);
        HostConfig {
            cluster: self.cluster.clone(),
            cluster_id: cluster_id.to_owned(),
            name: host.name.clone(),
            roles: host.roles.clone(),
            tiebreaker: host.tiebreaker,
            address: host.address,
            second_address: host.second_address,
            data_dir: self.data_dir.clone(),
            pki: Pki { dir: self.config_dir.join("pki") },
            masters: self.masters(),
            vip: self.vip,
            joined: false,
            ports: self.ports,
            network: self.network.for_roles(&host.roles),
            timing: self.timing,
            authentication: self.authentication.clone().filter(|_| host.roles.contains(&Role::Master)),
            audit: self.audit.clone().filter(|_| host.roles.contains(&Role::Master)),
            scheduler: self.scheduler.clone().filter(|_| host.roles.contains(&Role::Master)),
            backup: self.backup.clone().filter(|_| host.roles.contains(&Role::Master)),
            encryption: if host.roles.contains(&Role::Master) { self.encryption.clone() } else { Default::default() },
            image_dir: None,
            log_dir: None,
            kubelet_dir: None,
            insecure_registries: Vec::new(),
            registries: if is_node { self.registries.clone() } else { Registries::default() },
            cgroup_parent: None,
            pod_pids_limit: None,
            kubelet: if is_node { self.node_kubelet() } else { KubeletConfig::for_new_host() },
            static_pod_path: None,
            static_pod_url: None,
            level_at_most: None,
            tenants_by_default: self.tenants_by_default && host.roles.contains(&Role::Master),
            store_quota: self.store_quota.filter(|_| host.roles.contains(&Role::Master)),
            alerts: if host.roles.contains(&Role::Master) { self.alerts.clone() } else { Vec::new() },
            logs: self.logs.clone(),
            node_labels: host.labels.clone(),
            taints: host.taints.clone(),
            provider_id: host.provider_id.clone(),
        }
    }
}

#[cfg(test)]
mod tests;
