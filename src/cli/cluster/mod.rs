//! The cluster file: which hosts there are and what each does. One file, from which every host's configuration is made.

use anyhow::{Context, bail};
use raftsman_api::config::{
    AuditConfig, AuthenticationConfig, BackupConfig, EncryptionConfig, HostConfig, MasterAddress, NetworkConfig, Pki,
    Ports, Role, SchedulerConfig, Timing,
};
use raftsman_api::{format, yaml};
use raftsman_pki::{HostProfile, validate_host_name};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

/// A host in a cluster file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct HostEntry {
    /// Its name: a DNS name of at most 63 characters.
    pub name: String,
    /// Its address, reached by all others.
    pub address: IpAddr,
    /// Its address of the other family, where pods and Services have addresses of both.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub second_address: Option<IpAddr>,
    /// What it does.
    pub roles: Vec<Role>,
    /// A master's member id; its place among the masters, from 1, when absent. Never give one to another host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// Labels that the node gives itself.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Further names and addresses in its certificate.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub names: Vec<String>,
}

/// A cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ClusterFile {
    /// Its name.
    pub cluster: String,
    /// Its hosts.
    pub hosts: Vec<HostEntry>,
    /// Where hosts keep their state.
    #[serde(default = "data_dir")]
    pub data_dir: PathBuf,
    /// Where hosts find their configuration and keys.
    #[serde(default = "config_dir")]
    pub config_dir: PathBuf,
    /// The control plane's virtual address: one of the masters' network that nobody has. None when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vip: Option<IpAddr>,
    /// Ports.
    #[serde(default)]
    pub ports: Ports,
    /// Ranges and names.
    #[serde(default)]
    pub network: NetworkConfig,
    /// Timing.
    #[serde(default)]
    pub timing: Timing,
    /// Who may sign in besides those with a certificate or a service account's token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authentication: Option<AuthenticationConfig>,
    /// What masters record of the requests that they answer; nothing when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub audit: Option<AuditConfig>,
    /// How pods are scheduled: `{ config: /etc/raftsman/scheduler.yaml }`, a `KubeSchedulerConfiguration` on every master, or that itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scheduler: Option<SchedulerConfig>,
    /// Backups that the leading master makes by itself: `{ every: 6h, keep: 28, dir: /var/backups/raftsman, passphraseFile: … }`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupConfig>,
    /// What masters encrypt on their disks: `{ resources: [secrets, configmaps], keyFile: /run/keys/disk.key }`.
    #[serde(default, skip_serializing_if = "EncryptionConfig::is_usual")]
    pub encryption: EncryptionConfig,
    /// The limit on the size of all objects; derived from the masters' disks and memory when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store_quota: Option<raftsman_api::config::StoreQuota>,
}

fn data_dir() -> PathBuf {
    PathBuf::from("/var/lib/raftsman")
}

fn config_dir() -> PathBuf {
    PathBuf::from("/etc/raftsman")
}

/// An id that no other cluster has.
pub fn new_cluster_id() -> String {
    format!("c-{:016x}", rand::random::<u64>())
}

/// A DNS label (RFC 1123).
pub fn is_dns_label(name: &str) -> bool {
    let inner = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    !name.is_empty() && name.len() <= 63 && name.bytes().all(inner) && !name.starts_with('-') && !name.ends_with('-')
}

/// Reads a file of configuration, as people's programs save it.
///
/// # Errors
/// It cannot be read; if it is no YAML or not what is asked for, where and why.
pub fn configuration<T: DeserializeOwned>(path: &Path) -> anyhow::Result<T> {
    let text = yaml::text(&std::fs::read(path)?).map_err(anyhow::Error::msg)?;
    serde_yaml::from_str(&text).map_err(|error| match yaml::odd_space(&text) {
        Some(odd) => odd.into(),
        None => error.into(),
    })
}

impl ClusterFile {
    /// Reads and checks a file.
    pub fn read(path: &Path) -> anyhow::Result<Self> {
        let cluster: Self = configuration(path).with_context(|| format!("cluster file {}", path.display()))?;
        let problems = cluster.problems();
        if !problems.is_empty() {
            bail!("cluster file {}: {}", path.display(), problems.join("; "));
        }
        Ok(cluster)
    }

    /// What contradicts itself, each with the field that it is about.
    pub fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        if !is_dns_label(&self.cluster) {
            problems.push(format!("cluster: {:?} is no DNS label (a-z, 0-9 and -)", self.cluster));
        }
        if self.masters().is_empty() {
            problems.push("hosts: none has the role master".to_owned());
        }
        for (at, host) in self.hosts.iter().enumerate() {
            if let Err(rule) = validate_host_name(&host.name) {
                problems.push(format!("hosts[{at}].name: {:?} {rule}", host.name));
            }
            if self.hosts[..at].iter().any(|other| other.name == host.name || other.address == host.address) {
                problems.push(format!("hosts[{at}]: name {:?} or address {} is used twice", host.name, host.address));
            }
            if let Some(second) = host.second_address
                && self.hosts[..at].iter().any(|other| other.second_address == Some(second))
            {
                problems.push(format!("hosts[{at}]: secondAddress {second} is used twice"));
            }
            let balanced = self.network.load_balancer.range_of(host.address);
            if let Some(range) = balanced.filter(|_| !host.roles.contains(&Role::Master)) {
                problems.push(format!(
                    "hosts[{at}]: network.loadBalancer gives away {range}, which has the address {}: choose addresses that nobody has",
                    host.address
                ));
            }
            for problem in self.host_config(host, "-").problems() {
                let problem = format!("hosts[{at}] ({}): {problem}", host.name);
                // The network is the same on all hosts: said once.
                let network = problem.split_once(": network").map(|(_, what)| what.to_owned());
                if network.is_none_or(|what| !problems.iter().any(|said: &String| said.ends_with(&what))) {
                    problems.push(problem);
                }
            }
        }
        problems
    }

    /// Settings that cannot work as meant. `pki init` refuses them; `pki issue` only warns, as a cluster may run with them.
    pub fn mistakes(&self) -> Vec<String> {
        let mut mistakes = self.hosts_in_ranges();
        if self.timing.node_grace_seconds == 0 {
            mistakes.push("timing.nodeGraceSeconds: must be at least 1, or every node counts as lost".to_owned());
        }
        if self.timing.default_toleration_seconds < 0 {
            mistakes.push("timing.defaultTolerationSeconds: must not be negative".to_owned());
        }
        let Ports { api, peer, node } = self.ports;
        if [api, peer, node].contains(&0) || api == peer || api == node || peer == node {
            mistakes.push("ports: api, peer and node must be three different ports other than 0".to_owned());
        }
        for (at, host) in self.hosts.iter().enumerate() {
            for (key, value) in &host.labels {
                let problems = format::qualified_name(key).into_iter().chain(format::label_value(value));
                mistakes.extend(problems.map(|problem| format!("hosts[{at}].labels: {key:?}: {value:?}: {problem}")));
            }
            if !host.labels.is_empty() && !host.roles.contains(&Role::Node) {
                mistakes.push(format!("hosts[{at}].labels: only a host with the role node has labels"));
            }
            let is_valid = |name: &&String| {
                let domain = name.strip_prefix("*.").unwrap_or(name).to_lowercase();
                name.parse::<IpAddr>().is_ok() || format::dns_subdomain(&domain).is_empty()
            };
            for name in host.names.iter().filter(|name| !is_valid(name)) {
                mistakes.push(format!("hosts[{at}].names: {name:?} is neither a DNS name nor an IP address"));
            }
        }
        mistakes
    }

    /// Hosts whose addresses pods or Services would take: whoever talks to such a host would be answered by somebody else.
    pub fn hosts_in_ranges(&self) -> Vec<String> {
        let ranges =
            [("pods", "podCidr", self.network.pod_cidr), ("Services", "serviceCidr", self.network.service_cidr)];
        let all = self.hosts.iter().flat_map(|host| {
            let addresses = std::iter::once(host.address).chain(host.second_address);
            addresses.flat_map(move |address| ranges.map(|range| (host, address, range)))
        });
        all.filter_map(|(host, address, (what, field, ranges))| {
            let range = ranges.like(address).filter(|range| range.contains(&address))?;
            Some(format!(
                "host {:?}: its address {address} lies in the range of {what}, {range}: choose another for network.{field}",
                host.name
            ))
        })
        .collect()
    }

    /// What works, and is seldom meant.
    pub fn advice(&self) -> Option<String> {
        let masters = self.masters().len();
        let (fewer, more) = (masters.checked_sub(1)?, masters + 1);
        masters.is_multiple_of(2).then(|| {
            format!(
                "{masters} masters survive the loss of {}, as {fewer} would, and there is one more that can fail: {fewer} or \
                 {more} are better",
                fewer / 2
            )
        })
    }

    /// All masters with their member ids.
    pub fn masters(&self) -> Vec<MasterAddress> {
        let masters = self.hosts.iter().filter(|host| host.roles.contains(&Role::Master));
        masters
            .zip(1..)
            .map(|(host, place)| MasterAddress {
                name: host.name.clone(),
                id: host.id.unwrap_or(place),
                address: host.address,
            })
            .collect()
    }

    fn url(&self, address: IpAddr) -> String {
        format!("https://{}", std::net::SocketAddr::new(address, self.ports.api))
    }

    /// URL of the API by the virtual address.
    pub fn virtual_server(&self) -> Option<String> {
        self.vip.map(|vip| self.url(vip))
    }

    /// Name and URL of every master's API.
    pub fn master_servers(&self) -> Vec<(String, String)> {
        let url = |address| self.url(address);
        self.masters().into_iter().map(|master| (master.name, url(master.address))).collect()
    }

    /// What the host's certificate says.
    pub fn profile(&self, host: &HostEntry) -> HostProfile {
        // A node with the virtual address in its certificate could impersonate the control plane.
        let vip = self.vip.filter(|_| host.roles.contains(&Role::Master));
        HostProfile {
            name: host.name.clone(),
            roles: host.roles.clone(),
            addresses: std::iter::once(host.address).chain(host.second_address).chain(vip).collect(),
            kubernetes: self.network.kubernetes_ip(),
            domain: self.network.domain.clone(),
            extra: host.names.clone(),
        }
    }

    /// The host's configuration file.
    pub fn host_config(&self, host: &HostEntry, cluster_id: &str) -> HostConfig {
        HostConfig {
            cluster: self.cluster.clone(),
            cluster_id: cluster_id.to_owned(),
            name: host.name.clone(),
            roles: host.roles.clone(),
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
            registries: Default::default(),
            cgroup_parent: None,
            pod_pids_limit: None,
            kubelet: raftsman_api::config::KubeletConfig::usual(),
            static_pod_path: None,
            static_pod_url: None,
            level_at_most: None,
            store_quota: self.store_quota.filter(|_| host.roles.contains(&Role::Master)),
            node_labels: host.labels.clone(),
        }
    }
}

#[cfg(test)]
mod cluster_tests;
