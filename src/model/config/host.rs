//! Host configuration: identity, roles and the list of masters.

use crate::file::{ConfigFileError, parse_config};
use crate::settings::with_cluster_settings;
use crate::{AuditConfig, BackupConfig, KubeletConfig, LogsConfig, PerFamily, Registries, SchedulerConfig};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::path::{Path, PathBuf};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Holds the replicated state and serves the API.
    Master,
    /// Runs pods.
    Node,
}

/// On a Node: the expiry time of its host's certificate (RFC 3339).
pub const CERTIFICATE_EXPIRY_ANNOTATION: &str = "raftsman.io/certificate-end";

/// An entry in the list of masters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct MasterAddress {
    /// Host name.
    pub name: String,
    /// Raft member ID, starting at 1. Never reused for another master.
    pub id: u64,
    pub address: IpAddr,
}

/// Ports that hosts listen on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Ports {
    /// The Kubernetes API (HTTPS) of masters.
    pub api: u16,
    /// Masters' port for peers and node streams (gRPC, mutual TLS).
    pub peer: u16,
    /// Nodes' port (gRPC, mutual TLS).
    pub node: u16,
    /// Nodes' port for replicated volumes (mutual TLS). The default is not written, because 0.2 rejects the field.
    #[serde(skip_serializing_if = "is_default_volumes_port")]
    pub volumes: u16,
}

fn is_default_volumes_port(port: &u16) -> bool {
    *port == Ports::default().volumes
}

impl Default for Ports {
    fn default() -> Self {
        Self { api: 6443, peer: 6444, node: 6445, volumes: 6442 }
    }
}

/// Where a host finds its keys and certificates, all PEM.
///
/// One directory holds `ca.crt`; `host.crt` and `host.key`, for gRPC in both directions and, on masters, HTTPS; on
/// masters also `ca.key` (certificates for clients) and `sa.key` (service account tokens). A master's certificate has
/// the organisation `raftsman:masters` and the common name `raftsman:master:NAME`; a node's has `system:nodes` and
/// `system:node:NAME`; a host that is both carries both organisations and the node's common name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Pki {
    pub dir: PathBuf,
}

with_cluster_settings! {
    /// The configuration of one `raftsman serve` process.
    #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(rename_all = "camelCase", deny_unknown_fields)]
    pub struct HostConfig {
        /// The cluster's name.
        pub cluster: String,
        /// The cluster's unique ID, the same on all its hosts.
        pub cluster_id: String,
        /// This host's name, which is also the name of its Node.
        pub name: String,
        pub roles: Vec<Role>,
        /// Masters only: this master votes and stores, but by preference neither leads nor serves.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        pub tiebreaker: bool,
        /// This host's address. All other hosts must be able to reach it.
        pub address: IpAddr,
        /// This host's address in the other IP family. Without it, a node gives its pods addresses of the first family
        /// only.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub second_address: Option<IpAddr>,
        /// Directory for persistent state.
        pub data_dir: PathBuf,
        pub pki: Pki,
        /// The masters that form the initial cluster. Later, when membership may have changed, these are the seeds to
        /// contact.
        pub masters: Vec<MasterAddress>,
        /// The control plane's virtual IP, announced by the leader; the same on all hosts. Must be an unused IPv4
        /// address in the masters' network. Disabled if unset.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub vip: Option<IpAddr>,
        /// This host joined an existing cluster and must never bootstrap a new one with the masters listed here.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        pub joined: bool,
        ..cluster_settings(#[serde(default)]),
        /// Image store. Defaults to a directory below `dataDir`. Hosts on one machine may share it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub image_dir: Option<PathBuf>,
        /// Parent of the `pods` and `containers` log directories that log collectors read. Defaults to `/var/log`.
        /// Hosts on one machine must not share it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub log_dir: Option<PathBuf>,
        /// The kubelet directory, where volume drivers register and mount. Defaults to `/var/lib/kubelet`. Hosts on one
        /// machine must not share it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub kubelet_dir: Option<PathBuf>,
        /// Registries that are accessed over plain HTTP, in addition to those on loopback.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub insecure_registries: Vec<String>,
        /// Mirrors, credentials and certificates of registries.
        #[serde(default, skip_serializing_if = "Registries::is_empty")]
        pub registries: Registries,
        /// Parent cgroup of pods, relative to the root of each hierarchy. Defaults to `/raftsman`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub cgroup_parent: Option<String>,
        /// Maximum number of processes and threads per pod (KubeletConfiguration's `podPidsLimit`). Unlimited if unset.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub pod_pids_limit: Option<u64>,
        /// Reserved resources and eviction settings.
        #[serde(default, skip_serializing_if = "is_default_kubelet")]
        pub kubelet: KubeletConfig,
        /// A directory of static pod manifests (KubeletConfiguration's `staticPodPath`).
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub static_pod_path: Option<PathBuf>,
        /// A URL that serves static pod manifests (KubeletConfiguration's `staticPodURL`).
        #[serde(default, rename = "staticPodURL", skip_serializing_if = "Option::is_none")]
        pub static_pod_url: Option<String>,
        /// Masters only: caps the cluster's level while this host is a member, so that binaries of that level can be
        /// rolled back to. Defaults to this binary's level.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub level_at_most: Option<u32>,
        /// Labels that this node sets on its Node.
        #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
        pub node_labels: std::collections::BTreeMap<String, String>,
        /// Taints that the node registers with.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub taints: Vec<crate::NodeTaint>,
        /// The machine's ID at its cloud provider, for the Node's `spec.providerID`.
        #[serde(default, rename = "providerID", skip_serializing_if = "Option::is_none")]
        pub provider_id: Option<String>,
    }
}

fn is_default_kubelet(kubelet: &KubeletConfig) -> bool {
    *kubelet == KubeletConfig::default()
}

impl HostConfig {
    /// # Errors
    /// Fails if the file is unreadable, or as [`Self::parse`] does.
    pub fn read(path: &Path) -> Result<Self, ConfigFileError> {
        Self::parse(&std::fs::read(path)?)
    }

    /// Parses YAML or JSON. A generic function would compile the large deserializer again in each calling crate.
    ///
    /// # Errors
    /// Fails with the position and reason.
    pub fn parse(contents: &[u8]) -> Result<Self, ConfigFileError> {
        parse_config(contents)
    }

    pub fn has_role(&self, role: Role) -> bool {
        self.roles.contains(&role)
    }

    /// This host's addresses, primary first.
    pub fn addresses(&self) -> PerFamily<IpAddr> {
        PerFamily { first: self.address, second: self.second_address }
    }

    /// The parent cgroup of this host's pods.
    pub fn pods_cgroup(&self) -> &str {
        self.cgroup_parent.as_deref().unwrap_or("/raftsman")
    }

    /// The cgroup of the processes that serve replicated volumes. It is beside that of the pods, whose memory limit could
    /// make these processes wait for the very writes that they must complete.
    pub fn volumes_cgroup(&self) -> String {
        format!("/{}-volumes", self.pods_cgroup().trim_matches('/'))
    }

    /// This host's entry in `masters`, if any.
    pub fn own_master(&self) -> Option<&MasterAddress> {
        self.masters.iter().find(|master| master.name == self.name)
    }

    /// Returns validation errors, each prefixed with its field.
    pub fn validate(&self) -> Vec<String> {
        let mut problems = Vec::new();

        if self.roles.is_empty() {
            problems.push("roles: at least one of master, node is required".to_owned());
        }
        if self.tiebreaker && !self.has_role(Role::Master) {
            problems.push("tiebreaker: requires the role master".to_owned());
        }

        if self.masters.is_empty() {
            problems.push("masters: at least one is required".to_owned());
        }
        if self.has_role(Role::Master) && self.own_master().is_none() {
            problems.push(format!("masters: this host has the role master, but {:?} is not listed", self.name));
        }
        for (index, master) in self.masters.iter().enumerate() {
            if master.id == 0 {
                problems.push(format!("masters[{index}].id: must be at least 1"));
            }
            if self.masters[..index].iter().any(|other| other.id == master.id || other.name == master.name) {
                problems.push(format!("masters[{index}]: id {} or name {:?} is used twice", master.id, master.name));
            }
        }

        if let Some(second) = self.second_address.filter(|second| second.is_ipv4() == self.address.is_ipv4()) {
            problems.push(format!("secondAddress: {second} has the same IP family as address {}", self.address));
        }
        problems.extend(self.vip.and_then(|vip| self.validate_vip(vip)));

        let own = std::iter::once(self.address).chain(self.second_address);
        let hosts = self.masters.iter().map(|master| master.address).chain(own).chain(self.vip);
        let mut seen: Vec<IpAddr> = Vec::new();
        for address in hosts {
            let range = self.network.load_balancer.range_containing(address).filter(|_| !seen.contains(&address));
            problems.extend(range.map(|range| {
                format!("network.loadBalancer: {range} contains {address}, which is a host's address or the vip; choose unused addresses")
            }));
            seen.push(address);
        }

        if self.pod_pids_limit == Some(0) {
            problems.push("podPidsLimit: must be at least 1; omit it for no limit".to_owned());
        }
        if !(5..=3600).contains(&self.timing.fencing_deadline_seconds) {
            problems.push(format!(
                "timing.fencingDeadlineSeconds: {} must be between 5 and 3600",
                self.timing.fencing_deadline_seconds
            ));
        }
        if !self.has_role(Role::Node) && (!self.taints.is_empty() || self.provider_id.is_some()) {
            problems.push("taints, providerID: require the role node".to_owned());
        }

        problems.extend(crate::registration::validate_taints(&self.taints));
        problems.extend(self.kubelet.validate());
        problems.extend(self.kubelet.validate_max_pods(&self.network).filter(|_| self.has_role(Role::Node)));
        problems.extend(self.registries.validate());
        problems.extend(self.network.validate());
        let issuer = self.network.token_issuer();
        problems.extend(self.authentication.iter().flat_map(|authentication| authentication.validate(&issuer)));
        problems.extend(self.audit.iter().flat_map(AuditConfig::validate));
        problems.extend(self.scheduler.iter().flat_map(SchedulerConfig::validate));
        problems.extend(self.backup.iter().flat_map(BackupConfig::validate));
        problems.extend(self.backup.iter().flat_map(|backup| backup.validate_volumes(&self.data_dir)));
        problems.extend(self.encryption.validate());
        problems.extend(crate::AlertReceiver::validate_all(&self.alerts));
        problems.extend(self.logs.iter().flat_map(LogsConfig::validate));

        problems
    }

    fn validate_vip(&self, vip: IpAddr) -> Option<String> {
        let reason = if vip.is_ipv6() {
            "must be an IPv4 address".to_owned()
        } else if vip.is_unspecified() || vip.is_loopback() || vip.is_multicast() {
            "must be an address that other hosts can reach".to_owned()
        } else if let Some(master) = self.masters.iter().find(|master| master.address == vip) {
            format!("is master {:?}'s own address; choose an unused one", master.name)
        } else if self.address == vip {
            "is this host's own address; choose an unused one".to_owned()
        } else if self.network.pod_cidr.contains(&vip) || self.network.service_cidr.contains(&vip) {
            "is in the pod or Service CIDR; choose an address in the masters' network".to_owned()
        } else {
            return None;
        };
        Some(format!("vip: {vip} {reason}"))
    }
}
