//! The configuration and identity that each host gets from the plan.

use super::{LocalCluster, LocalHost};
use raftsman_config::{ClusterFile, HostConfig, HostEntry, KubeletConfig, Pki, Role};
use raftsman_pki::HostProfile;
use std::net::IpAddr;

impl LocalCluster {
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
