//! Hosts, addresses, names and paths of a local cluster.

use crate::plan::ranges::alike;
use crate::plan::{PlanError, Ranges, overlapped};
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use raftsman_api::config::{
    AddressPool, AddressRange, HostConfig, KubeletConfig, NetworkConfig, PerFamily, Pki, Registries, Role,
};
use raftsman_cli::cluster::{ClusterFile, HostEntry};
use raftsman_pki::HostProfile;
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};

/// Interface names (`NAME-HOST`) have at most 15 characters.
const LONGEST_NAME: usize = 10;
/// Most masters of a local cluster.
pub const MAX_MASTERS: u8 = 7;
/// Most nodes of a local cluster.
pub const MAX_NODES: u8 = 99;
/// The bridge's addresses that Services of type LoadBalancer are given, by their last numbers: above all hosts.
const BALANCED: (u8, u8) = (200, 250);

/// A cluster's name.
///
/// # Errors
/// It does not fit an interface's name.
pub fn check_name(name: &str) -> Result<(), PlanError> {
    if name.len() > LONGEST_NAME || !raftsman_cli::cluster::is_dns_label(name) {
        return Err(PlanError::Name(name.to_owned()));
    }
    Ok(())
}

fn letter(role: Role) -> char {
    if role == Role::Master { 'm' } else { 'n' }
}

/// A majority of an even number is no smaller than that of the next odd one.
fn odd(masters: u8) -> Result<(), PlanError> {
    if masters % 2 == 1 {
        return Ok(());
    }
    let (fewer, survives) = (masters - 1, masters / 2 - 1);
    let rule =
        format!("an even number survives the loss of {survives}, as {fewer} would: use {fewer} or {}", masters + 1);
    Err(PlanError::Number { what: "masters", given: masters, rule })
}

/// One host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LocalHost {
    /// m1, m2, …, n1, n2, ….
    pub name: String,
    /// What it is.
    pub role: Role,
    /// Its address.
    pub address: Ipv4Addr,
    /// A master's member id; absent until it has joined.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// It joined the running cluster, or is to: its configuration and keys are of its own making.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub joins: bool,
}

/// A cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct LocalCluster {
    /// Its name.
    pub name: String,
    /// Its id.
    pub cluster_id: String,
    /// Its directory.
    pub dir: PathBuf,
    /// The bridge's range.
    pub subnet: Ipv4Net,
    /// Its range of IPv6, if hosts, pods and Services have addresses of both families.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub second_subnet: Option<Ipv6Net>,
    /// Ranges of pods and services.
    pub network: NetworkConfig,
    /// Masters, then nodes.
    pub hosts: Vec<LocalHost>,
    /// Where its nodes get images from.
    #[serde(default, skip_serializing_if = "Registries::is_empty")]
    pub registries: Registries,
    /// The sample is to be deployed, and was not yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub sample: bool,
}

impl LocalCluster {
    /// A new one.
    ///
    /// # Errors
    /// The name or the numbers do not do.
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
            let rule = format!("1 to {MAX_MASTERS}; an odd number, 3 survives the loss of one");
            return Err(PlanError::Number { what: "masters", given: masters, rule });
        }
        odd(masters)?;
        let second = ranges.second;
        let network = NetworkConfig {
            pod_cidr: PerFamily { first: ranges.pods.into(), second: second.map(|second| second.pods.into()) },
            service_cidr: PerFamily {
                first: ranges.services.into(),
                second: second.map(|second| second.services.into()),
            },
            ..NetworkConfig::default()
        };
        let mut cluster = Self {
            name: name.to_owned(),
            cluster_id: cluster_id.to_owned(),
            dir: dir.to_owned(),
            subnet: ranges.hosts,
            second_subnet: second.map(|second| second.hosts),
            network,
            hosts: Vec::new(),
            registries: Registries::default(),
            sample: false,
        };
        let pool = cluster.pool();
        cluster.network.load_balancer.pools.push(pool);
        cluster.check()?;
        for n in 1..=masters {
            cluster.add(Role::Master, n, Some(n.into()));
        }
        cluster.grow(masters, nodes)?;
        Ok(cluster)
    }

    /// As [`LocalCluster::grow`], to a number of masters that is to stay.
    ///
    /// # Errors
    /// As there, or it is even and there are not so many already.
    pub fn resize(&mut self, masters: u8, nodes: u8) -> Result<(), PlanError> {
        if self.of(Role::Master).count() < usize::from(masters) && masters <= MAX_MASTERS {
            odd(masters)?;
        }
        self.grow(masters, nodes)
    }

    /// Adds hosts until there are so many; those that exist stay as they are. Masters that come now are to join.
    ///
    /// # Errors
    /// Some would have to go, or there are too many.
    pub fn grow(&mut self, masters: u8, nodes: u8) -> Result<(), PlanError> {
        let have_masters = self.of(Role::Master).count() as u8;
        if masters > MAX_MASTERS {
            return Err(PlanError::Number { what: "masters", given: masters, rule: format!("1 to {MAX_MASTERS}") });
        }
        if masters < have_masters {
            let rule = format!(
                "cluster {:?} has {have_masters}, and `up` removes none: `raftsman host remove HOST` does",
                self.name
            );
            return Err(PlanError::Number { what: "masters", given: masters, rule });
        }
        let have = self.of(Role::Node).count() as u8;
        if nodes > MAX_NODES {
            return Err(PlanError::Number { what: "nodes", given: nodes, rule: format!("0 to {MAX_NODES}") });
        }
        if nodes < have {
            let rule =
                format!("cluster {:?} has {have}, and `up` removes none: `raftsman host remove HOST` does", self.name);
            return Err(PlanError::Number { what: "nodes", given: nodes, rule });
        }
        for _ in have_masters..masters {
            self.add(Role::Master, self.free(Role::Master), None);
        }
        for _ in have..nodes {
            self.add(Role::Node, self.free(Role::Node), None);
        }
        Ok(())
    }

    /// The first number that no host of the role has.
    fn free(&self, role: Role) -> u8 {
        let taken = |n: &u8| self.host(&format!("{}{n}", letter(role))).is_some();
        (1..u8::MAX).find(|n| !taken(n)).unwrap_or(u8::MAX)
    }

    fn add(&mut self, role: Role, n: u8, id: Option<u64>) {
        let base = if role == Role::Master { 10 } else { 20 };
        let [a, b, c, _] = self.subnet.network().octets();
        let address = Ipv4Addr::new(a, b, c, base + n);
        let joins = role == Role::Master && id.is_none();
        let host = LocalHost { name: format!("{}{n}", letter(role)), role, address, id, joins };
        // Masters first.
        let at = if role == Role::Master { self.of(Role::Master).count() } else { self.hosts.len() };
        self.hosts.insert(at, host);
    }

    /// A master has joined, with this id.
    pub fn joined(&mut self, name: &str, id: u64) {
        if let Some(host) = self.hosts.iter_mut().find(|host| host.name == name) {
            host.id = Some(id);
            host.joins = true;
        }
    }

    /// A host of this name, new and empty, is to join as a master.
    pub fn expect(&mut self, name: &str) {
        if let Some(host) = self.hosts.iter_mut().find(|host| host.name == name) {
            host.id = None;
            host.joins = true;
        }
    }

    /// A host is no more.
    pub fn remove(&mut self, name: &str) {
        self.hosts.retain(|host| host.name != name);
    }

    /// Masters that have not joined yet.
    pub fn expected(&self) -> Vec<String> {
        self.of(Role::Master).filter(|host| host.id.is_none()).map(|host| host.name.clone()).collect()
    }

    /// The cluster without the masters that have not joined yet.
    pub fn present(&self) -> Self {
        let there = |host: &&LocalHost| host.role == Role::Node || host.id.is_some();
        Self { hosts: self.hosts.iter().filter(there).cloned().collect(), ..self.clone() }
    }

    /// The hosts of a role.
    pub fn of(&self, role: Role) -> impl Iterator<Item = &LocalHost> {
        self.hosts.iter().filter(move |host| host.role == role)
    }

    /// A host by its name.
    pub fn host(&self, name: &str) -> Option<&LocalHost> {
        self.hosts.iter().find(|host| host.name == name)
    }

    /// Hosts have addresses of their own.
    ///
    /// # Errors
    /// With whose they share.
    pub fn check(&self) -> Result<(), PlanError> {
        let overlap = |subnet: IpNet| {
            let pods = self.network.pod_cidr.iter().map(|range| ("its pods", *range));
            let mut ranges = pods.chain(self.network.service_cidr.iter().map(|range| ("its Services", *range)));
            let (what, range) = ranges.find(|(_, range)| range.contains(&subnet) || subnet.contains(range))?;
            Some(PlanError::Overlap { name: self.name.clone(), subnet, what, range })
        };
        self.subnets().find_map(overlap).map_or(Ok(()), Err)
    }

    /// Its hosts' range is free on a machine that uses these, its own bridge not among them.
    ///
    /// # Errors
    /// With what it overlaps.
    pub fn fits(&self, used: &[IpNet]) -> Result<(), PlanError> {
        let taken = |subnet: IpNet| {
            let other = overlapped(subnet, used)?;
            Some(PlanError::Taken { name: self.name.clone(), subnet, other })
        };
        self.subnets().find_map(taken).map_or(Ok(()), Err)
    }

    /// The bridge's ranges.
    fn subnets(&self) -> impl Iterator<Item = IpNet> {
        std::iter::once(IpNet::V4(self.subnet)).chain(self.second_subnet.map(IpNet::V6))
    }

    /// Every range that it takes.
    pub fn ranges(&self) -> Vec<IpNet> {
        self.subnets().chain(self.network.pod_cidr.iter().chain(self.network.service_cidr.iter()).copied()).collect()
    }

    /// The machine's own address on the bridge.
    pub fn gateway(&self) -> Ipv4Addr {
        let [a, b, c, _] = self.subnet.network().octets();
        Ipv4Addr::new(a, b, c, 1)
    }

    /// An address of IPv6 that reads like this one of the bridge's range, if the cluster has both families.
    pub fn second(&self, address: Ipv4Addr) -> Option<Ipv6Addr> {
        let [.., last] = address.octets();
        let network = self.second_subnet?.network();
        Some(Ipv6Addr::from(u128::from(network) | u128::from(alike(last))))
    }

    /// The control plane's virtual address.
    pub fn vip(&self) -> Ipv4Addr {
        let [a, b, c, _] = self.subnet.network().octets();
        Ipv4Addr::new(a, b, c, 10)
    }

    /// Addresses of the bridge that no host ever has, for Services of type LoadBalancer.
    fn pool(&self) -> AddressPool {
        let [a, b, c, _] = self.subnet.network().octets();
        let (first, last) = BALANCED;
        let (first, last) = (Ipv4Addr::new(a, b, c, first), Ipv4Addr::new(a, b, c, last));
        let second = self.second(first).zip(self.second(last));
        let ranges = std::iter::once((IpAddr::V4(first), IpAddr::V4(last)))
            .chain(second.map(|(first, last)| (IpAddr::V6(first), IpAddr::V6(last))));
        let addresses = ranges.map(|(first, last)| AddressRange::Span(first, last)).collect();
        AddressPool { name: String::new(), addresses }
    }

    /// The bridge's name.
    pub fn bridge(&self) -> String {
        format!("{}-br", self.name)
    }

    /// `NAME-HOST`: the namespace, and the host's interface on the bridge.
    pub fn link(&self, host: &LocalHost) -> String {
        format!("{}-{}", self.name, host.name)
    }

    /// The host's directory.
    pub fn host_dir(&self, host: &LocalHost) -> PathBuf {
        self.dir.join(&host.name)
    }

    /// Below which cgroup everything of the cluster lives, from the root of each hierarchy.
    pub fn cgroup(&self) -> String {
        format!("raftsman/{}", self.name)
    }

    /// Below which cgroup everything of the host lives.
    pub fn host_cgroup(&self, host: &LocalHost) -> String {
        format!("{}/{}", self.cgroup(), host.name)
    }

    /// The images that all hosts share.
    pub fn image_dir(&self) -> PathBuf {
        self.dir.join("images")
    }

    /// The admin's kubeconfig.
    pub fn kubeconfig(&self) -> PathBuf {
        self.dir.join("admin.kubeconfig")
    }

    /// As a cluster file.
    pub fn file(&self) -> ClusterFile {
        let entry = |host: &LocalHost| HostEntry {
            name: host.name.clone(),
            address: host.address.into(),
            second_address: self.second(host.address).map(IpAddr::V6),
            roles: vec![host.role],
            id: host.id,
            labels: std::collections::BTreeMap::new(),
            names: Vec::new(),
        };
        ClusterFile {
            store_quota: None,
            cluster: self.name.clone(),
            hosts: self.present().hosts.iter().map(entry).collect(),
            data_dir: self.dir.clone(),
            config_dir: self.dir.clone(),
            vip: Some(self.vip().into()),
            ports: raftsman_api::config::Ports::default(),
            network: self.network.clone(),
            timing: raftsman_api::config::Timing::default(),
            authentication: None,
            audit: None,
            scheduler: None,
            backup: None,
            encryption: raftsman_api::config::EncryptionConfig::default(),
        }
    }

    /// A host's configuration file.
    pub fn config(&self, host: &LocalHost) -> HostConfig {
        let file = self.file();
        let dir = self.host_dir(host);
        let entry = file.hosts.iter().find(|entry| entry.name == host.name);
        HostConfig {
            cluster: self.name.clone(),
            cluster_id: self.cluster_id.clone(),
            name: host.name.clone(),
            roles: entry.map(|entry| entry.roles.clone()).unwrap_or_default(),
            address: host.address.into(),
            second_address: self.second(host.address).map(IpAddr::V6),
            data_dir: dir.clone(),
            pki: Pki { dir: dir.join("pki") },
            masters: file.masters(),
            vip: file.vip,
            joined: false,
            ports: file.ports,
            network: file.network.for_roles(&[host.role]),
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
            registries: Some(&self.registries).filter(|_| host.role == Role::Node).cloned().unwrap_or_default(),
            // Processes may only live in leaves (cgroup v2): the agent in one, its pods below another.
            cgroup_parent: Some(format!("/{}/pods", self.host_cgroup(host))),
            pod_pids_limit: None,
            // The disk is that of a machine which is there for other things too.
            kubelet: KubeletConfig {
                eviction_hard: Some([("memory.available".to_owned(), "100Mi".to_owned())].into()),
                image_gc_high_threshold_percent: Some(100),
                allowed_unsafe_sysctls: Some(Vec::new()),
                ..KubeletConfig::default()
            },
            static_pod_path: None,
            static_pod_url: None,
            level_at_most: None,
            store_quota: None,
            node_labels: std::collections::BTreeMap::new(),
        }
    }

    /// What a host's certificate says.
    pub fn profile(&self, host: &LocalHost) -> HostProfile {
        HostProfile {
            name: host.name.clone(),
            roles: vec![host.role],
            addresses: std::iter::once(host.address.into())
                .chain((host.role == Role::Master).then(|| self.vip().into()))
                .chain(self.second(host.address).map(IpAddr::V6))
                .collect(),
            kubernetes: self.network.kubernetes_ip(),
            domain: self.network.domain.clone(),
            extra: Vec::new(),
        }
    }
}
