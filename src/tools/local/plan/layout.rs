//! Hosts, addresses, names and paths of a local cluster.

use crate::plan::ranges::decimal_as_hex;
use crate::plan::{PlanError, Ranges, find_overlap};
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use raftsman_cli::machine::namespace_name;
use raftsman_config::{
    AddressPool, AddressRange, ClusterFile, HostConfig, HostEntry, KubeletConfig, NetworkConfig, PerFamily, Pki,
    Registries, Role,
};
use raftsman_pki::HostProfile;
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};

/// Interface names (`NAME-HOST`) have at most 15 characters.
const MAX_NAME_LEN: usize = 10;
/// Maximum number of masters.
pub const MAX_MASTERS: u8 = 7;
/// Maximum number of nodes.
pub const MAX_NODES: u8 = 99;
/// First and last final octet of the LoadBalancer address pool, above all host addresses.
const LOAD_BALANCER_OCTETS: (u8, u8) = (200, 250);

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

fn name_prefix(role: Role) -> char {
    if role == Role::Master { 'm' } else { 'n' }
}

/// An even number of masters tolerates no more failures than one master fewer.
fn check_odd(masters: u8) -> Result<(), PlanError> {
    if masters % 2 == 1 {
        return Ok(());
    }
    let fewer = masters - 1;
    let survives = masters / 2 - 1;
    let rule =
        format!("an even number survives the loss of {survives}, as {fewer} would: use {fewer} or {}", masters + 1);
    Err(PlanError::InvalidCount { what: "masters", given: masters, rule })
}

/// A host of a local cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LocalHost {
    /// m1, m2, …, n1, n2, ….
    pub name: String,
    pub role: Role,
    pub address: Ipv4Addr,
    /// A master's member id; absent until it has joined.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// The host joined or will join the running cluster, and so generates its own configuration and keys.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub joins: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub tiebreaker: bool,
    /// The master is a node too.
    #[serde(default, rename = "alsoNode", skip_serializing_if = "std::ops::Not::not")]
    pub also_node: bool,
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

    /// Like [`LocalCluster::grow`], but for a final size, which must have an odd number of masters.
    ///
    /// # Errors
    /// As for `grow`, or the number of masters would grow to an even one.
    pub fn resize(&mut self, masters: u8, nodes: u8) -> Result<(), PlanError> {
        if self.hosts_with_role(Role::Master).count() < usize::from(masters) && masters <= MAX_MASTERS {
            check_odd(masters)?;
        }
        self.grow(masters, nodes)
    }

    /// Adds hosts up to the given counts; existing hosts are unchanged. New masters are marked as pending joins.
    ///
    /// # Errors
    /// A count is below the current one or above the maximum.
    pub fn grow(&mut self, masters: u8, nodes: u8) -> Result<(), PlanError> {
        let master_count = self.hosts_with_role(Role::Master).count() as u8;
        if masters > MAX_MASTERS {
            return Err(PlanError::InvalidCount {
                what: "masters",
                given: masters,
                rule: format!("1 to {MAX_MASTERS}"),
            });
        }
        if masters < master_count {
            let rule = format!(
                "cluster {:?} has {master_count}, and `up` does not remove hosts: use `raftsman host remove HOST`",
                self.name
            );
            return Err(PlanError::InvalidCount { what: "masters", given: masters, rule });
        }

        let node_count = self.hosts_with_role(Role::Node).count() as u8;
        if nodes > MAX_NODES {
            return Err(PlanError::InvalidCount { what: "nodes", given: nodes, rule: format!("0 to {MAX_NODES}") });
        }
        if nodes < node_count {
            let rule = format!(
                "cluster {:?} has {node_count}, and `up` does not remove hosts: use `raftsman host remove HOST`",
                self.name
            );
            return Err(PlanError::InvalidCount { what: "nodes", given: nodes, rule });
        }

        for _ in master_count..masters {
            self.add(Role::Master, self.first_free_number(Role::Master), None);
        }
        for _ in node_count..nodes {
            self.add(Role::Node, self.first_free_number(Role::Node), None);
        }

        Ok(())
    }

    /// The lowest host number that is unused for this role.
    fn first_free_number(&self, role: Role) -> u8 {
        let taken = |n: &u8| self.host(&format!("{}{n}", name_prefix(role))).is_some();
        (1..u8::MAX).find(|n| !taken(n)).unwrap_or(u8::MAX)
    }

    fn add(&mut self, role: Role, n: u8, id: Option<u64>) {
        let base = if role == Role::Master { 10 } else { 20 };
        let [a, b, c, _] = self.subnet.network().octets();
        let address = Ipv4Addr::new(a, b, c, base + n);
        let joins = role == Role::Master && id.is_none();
        let name = format!("{}{n}", name_prefix(role));
        let host = LocalHost { name, role, address, id, joins, tiebreaker: false, also_node: false };
        let ordinary_masters = self.hosts_with_role(Role::Master).filter(|host| !host.tiebreaker).count();
        let index = if role == Role::Master { ordinary_masters } else { self.hosts.len() };
        self.hosts.insert(index, host);
    }

    /// Makes the last master of a new cluster a tiebreaker.
    ///
    /// # Errors
    /// It is the only master.
    pub fn designate_tiebreaker(&mut self) -> Result<(), PlanError> {
        match self.hosts.iter_mut().filter(|host| host.role == Role::Master).skip(1).last() {
            Some(host) => host.tiebreaker = true,
            None => {
                let rule = "--tiebreaker needs at least 3".to_owned();
                return Err(PlanError::InvalidCount { what: "masters", given: 1, rule });
            }
        }
        Ok(())
    }

    /// Records that a master has joined with this member ID.
    pub fn mark_joined(&mut self, name: &str, id: u64) {
        if let Some(host) = self.hosts.iter_mut().find(|host| host.name == name) {
            host.id = Some(id);
            host.joins = true;
        }
    }

    /// Marks a host as a new, empty master that has yet to join.
    pub fn mark_pending(&mut self, name: &str) {
        if let Some(host) = self.hosts.iter_mut().find(|host| host.name == name) {
            host.id = None;
            host.also_node = false;
            host.joins = true;
        }
    }

    pub fn remove(&mut self, name: &str) {
        self.hosts.retain(|host| host.name != name);
    }

    /// Masters that have not joined yet.
    pub fn pending_masters(&self) -> Vec<String> {
        self.hosts_with_role(Role::Master).filter(|host| host.id.is_none()).map(|host| host.name.clone()).collect()
    }

    /// The cluster without the masters that have not joined yet.
    pub fn without_pending(&self) -> Self {
        let is_present = |host: &&LocalHost| host.role == Role::Node || host.id.is_some();
        Self { hosts: self.hosts.iter().filter(is_present).cloned().collect(), ..self.clone() }
    }

    pub fn hosts_with_role(&self, role: Role) -> impl Iterator<Item = &LocalHost> {
        self.hosts.iter().filter(move |host| host.role == role)
    }

    pub fn host(&self, name: &str) -> Option<&LocalHost> {
        self.hosts.iter().find(|host| host.name == name)
    }

    /// Checks that the host ranges do not overlap the pod or Service ranges.
    ///
    /// # Errors
    /// The overlapping range.
    pub fn validate(&self) -> Result<(), PlanError> {
        let overlap = |subnet: IpNet| {
            let pods = self.network.pod_cidr.iter().map(|range| ("its pods", *range));
            let mut ranges = pods.chain(self.network.service_cidr.iter().map(|range| ("its Services", *range)));
            let (what, range) = ranges.find(|(_, range)| range.contains(&subnet) || subnet.contains(range))?;
            Some(PlanError::Overlap { name: self.name.clone(), subnet, what, range })
        };
        self.subnets().find_map(overlap).map_or(Ok(()), Err)
    }

    /// Checks that the host ranges do not overlap `used`, which must exclude the cluster's own bridge.
    ///
    /// # Errors
    /// The overlapping range.
    pub fn check_subnets_free(&self, used: &[IpNet]) -> Result<(), PlanError> {
        let taken = |subnet: IpNet| {
            let other = find_overlap(subnet, used)?;
            Some(PlanError::SubnetInUse { name: self.name.clone(), subnet, other })
        };
        self.subnets().find_map(taken).map_or(Ok(()), Err)
    }

    /// The bridge's ranges.
    fn subnets(&self) -> impl Iterator<Item = IpNet> {
        std::iter::once(IpNet::V4(self.subnet)).chain(self.second_subnet.map(IpNet::V6))
    }

    /// All ranges that the cluster occupies.
    pub fn ranges(&self) -> Vec<IpNet> {
        self.subnets().chain(self.network.pod_cidr.iter().chain(self.network.service_cidr.iter()).copied()).collect()
    }

    /// The machine's own address on the bridge.
    pub fn gateway(&self) -> Ipv4Addr {
        let [a, b, c, _] = self.subnet.network().octets();
        Ipv4Addr::new(a, b, c, 1)
    }

    /// In a dual-stack cluster, the IPv6 address whose last group reads like the last octet of `address`.
    pub fn ipv6_for(&self, address: Ipv4Addr) -> Option<Ipv6Addr> {
        let [.., last] = address.octets();
        let network = self.second_subnet?.network();
        Some(Ipv6Addr::from(u128::from(network) | u128::from(decimal_as_hex(last))))
    }

    /// The control plane's virtual IP.
    pub fn vip(&self) -> Ipv4Addr {
        let [a, b, c, _] = self.subnet.network().octets();
        Ipv4Addr::new(a, b, c, 10)
    }

    /// The pool for LoadBalancer Services: bridge addresses that no host uses.
    fn load_balancer_pool(&self) -> AddressPool {
        let [a, b, c, _] = self.subnet.network().octets();
        let (first, last) = LOAD_BALANCER_OCTETS;
        let first = Ipv4Addr::new(a, b, c, first);
        let last = Ipv4Addr::new(a, b, c, last);
        let ipv6 = self.ipv6_for(first).zip(self.ipv6_for(last));
        let ranges = std::iter::once((IpAddr::V4(first), IpAddr::V4(last)))
            .chain(ipv6.map(|(first, last)| (IpAddr::V6(first), IpAddr::V6(last))));
        let addresses = ranges.map(|(first, last)| AddressRange::Span(first, last)).collect();
        AddressPool { name: String::new(), addresses }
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

    /// The equivalent cluster file.
    pub fn cluster_file(&self) -> ClusterFile {
        let entry = |host: &LocalHost| HostEntry {
            taints: Vec::new(),
            provider_id: None,
            name: host.name.clone(),
            address: host.address.into(),
            second_address: self.ipv6_for(host.address).map(IpAddr::V6),
            roles: host.roles(),
            tiebreaker: host.tiebreaker,
            id: host.id,
            labels: std::collections::BTreeMap::new(),
            names: Vec::new(),
            ssh: raftsman_config::HostSshConfig::default(),
        };
        ClusterFile {
            tenants_by_default: false,
            store_quota: None,
            alerts: Vec::new(),
            logs: None,
            cluster: self.name.clone(),
            hosts: self.without_pending().hosts.iter().map(entry).collect(),
            data_dir: self.dir.clone(),
            config_dir: self.dir.clone(),
            vip: Some(self.vip().into()),
            ports: raftsman_config::Ports::default(),
            network: self.network.clone(),
            timing: raftsman_config::Timing::default(),
            authentication: None,
            audit: None,
            scheduler: None,
            backup: None,
            encryption: raftsman_config::EncryptionConfig::default(),
            kubelet: raftsman_config::KubeletConfig::default(),
            registries: raftsman_config::Registries::default(),
            manifests: Vec::new(),
            gateway: None,
            files: Vec::new(),
            proxy: None,
            ssh: raftsman_config::SshConfig::default(),
        }
    }

    /// A host's configuration file.
    pub fn config(&self, host: &LocalHost) -> HostConfig {
        let file = self.cluster_file();
        let dir = self.host_dir(host);
        let entry = file.hosts.iter().find(|entry| entry.name == host.name);

        HostConfig {
            cluster: self.name.clone(),
            cluster_id: self.cluster_id.clone(),
            name: host.name.clone(),
            roles: entry.map(|entry| entry.roles.clone()).unwrap_or_default(),
            tiebreaker: host.tiebreaker,
            address: host.address.into(),
            second_address: self.ipv6_for(host.address).map(IpAddr::V6),
            data_dir: dir.clone(),
            pki: Pki { dir: dir.join("pki") },
            masters: file.masters(),
            vip: file.vip,
            joined: false,
            ports: file.ports,
            network: file.network.for_roles(&host.roles()),
            timing: file.timing,
            authentication: file.authentication.clone(),
            audit: file.audit.clone(),
            scheduler: file.scheduler.clone(),
            backup: file.backup.clone(),
            encryption: file.encryption.clone(),
            image_dir: Some(self.image_dir()),
            log_dir: Some(dir.join("var/log")),
            kubelet_dir: Some(dir.join("kubelet")),
            // A registry on this machine, reached over the bridge, needs no certificate.
            insecure_registries: vec![self.gateway().to_string()],
            registries: host.is_node().then_some(&self.registries).cloned().unwrap_or_default(),
            // cgroup v2 allows processes only in leaves: the agent is in one, its pods below another.
            cgroup_parent: Some(format!("/{}/pods", self.host_cgroup(host))),
            pod_pids_limit: None,
            // No disk-based eviction or image GC: the disk is shared with the rest of the machine.
            kubelet: KubeletConfig {
                eviction_hard: Some([("memory.available".to_owned(), "100Mi".to_owned())].into()),
                image_gc_high_threshold_percent: Some(100),
                allowed_unsafe_sysctls: Some(Vec::new()),
                ..KubeletConfig::default()
            },
            static_pod_path: None,
            static_pod_url: None,
            level_at_most: None,
            tenants_by_default: false,
            store_quota: None,
            alerts: Vec::new(),
            logs: None,
            node_labels: std::collections::BTreeMap::new(),
            taints: Vec::new(),
            provider_id: None,
        }
    }

    /// The identity in a host's certificate.
    pub fn profile(&self, host: &LocalHost) -> HostProfile {
        HostProfile {
            name: host.name.clone(),
            roles: host.roles(),
            addresses: std::iter::once(host.address.into())
                .chain((host.role == Role::Master).then(|| self.vip().into()))
                .chain(self.ipv6_for(host.address).map(IpAddr::V6))
                .collect(),
            kubernetes_service_ip: self.network.kubernetes_ip(),
            domain: self.network.domain.clone(),
            extra_sans: Vec::new(),
        }
    }
}
