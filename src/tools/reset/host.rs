//! A host's configuration and the directories that it names.

use anyhow::{Context, ensure};
use raftsman_cli::machine::{LocalClusterIdentity, real_path};
use raftsman_config::{HostConfig, Role};
use raftsman_network::reset::HostNetwork;
use std::path::{Path, PathBuf};

pub const DEFAULT_DATA_DIR: &str = "/var/lib/raftsman";
pub const DEFAULT_KUBELET_DIR: &str = "/var/lib/kubelet";
const DEFAULT_LOG_DIR: &str = "/var/log";

/// Symlinks in the configured directories are resolved: the configuration chose them.
pub struct Host {
    pub config: HostConfig,
    pub config_file: PathBuf,
    pub data_dir: PathBuf,
    pub pki_dir: PathBuf,
    pub image_dir: PathBuf,
    pub kubelet_dir: PathBuf,
    pub log_dir: PathBuf,
}

impl Host {
    /// Does not validate the settings, so that a host that cannot start can be reset.
    pub fn load(file: &Path) -> anyhow::Result<Self> {
        let context = || format!("host configuration {}", file.display());
        let config = HostConfig::read(file).with_context(context)?;

        let directory = |field: &str, path: &Path| {
            ensure!(
                path.is_absolute(),
                "{}: {field}: {:?} is relative to an unknown working directory; write its absolute path",
                file.display(),
                path
            );
            Ok(real_path(path))
        };

        let data_dir = directory("dataDir", &config.data_dir)?;
        let image_dir = config.image_dir.as_deref().map(|path| directory("imageDir", path)).transpose()?;
        let kubelet_dir = config.kubelet_dir.as_deref().unwrap_or(Path::new(DEFAULT_KUBELET_DIR));

        Ok(Self {
            config_file: std::path::absolute(file).with_context(context)?,
            pki_dir: directory("pki.dir", &config.pki.dir)?,
            image_dir: image_dir.unwrap_or_else(|| data_dir.join("images")),
            kubelet_dir: directory("kubeletDir", kubelet_dir)?,
            log_dir: directory("logDir", config.log_dir.as_deref().unwrap_or(Path::new(DEFAULT_LOG_DIR)))?,
            data_dir,
            config,
        })
    }

    pub fn is_master(&self) -> bool {
        self.config.has_role(Role::Master)
    }

    /// Whether the host is a node, or has been one.
    pub fn is_node(&self) -> bool {
        self.config.has_role(Role::Node) || self.pod_dirs().iter().all(|dir| dir.is_dir())
    }

    pub fn node_dir(&self) -> PathBuf {
        self.data_dir.join("node")
    }

    pub fn store_dir(&self) -> PathBuf {
        self.data_dir.join("store")
    }

    /// The directories of the pods' pinned namespaces, and of their records and file systems.
    pub fn pod_dirs(&self) -> [PathBuf; 2] {
        ["namespaces", "pods"].map(|name| self.node_dir().join(name))
    }

    /// The UIDs of the pods that the agent has recorded.
    pub fn pod_uids(&self) -> Vec<String> {
        let records = entries(&self.node_dir().join("pods")).into_iter().filter(|_| self.is_node());
        records
            .map(|record| name_of(&record).to_owned())
            .filter(|uid| !uid.is_empty() && !uid.starts_with('.'))
            .collect()
    }

    pub fn network(&self) -> HostNetwork {
        let vip = self.config.vip;
        let dns_ip = self.config.network.cluster_dns_ip();
        HostNetwork { is_master: self.is_master(), is_node: self.is_node(), vip, dns_ip }
    }

    /// The local cluster that this host belongs to.
    pub fn local_cluster(&self) -> Option<LocalClusterIdentity> {
        LocalClusterIdentity::read(self.data_dir.parent()?).filter(|local| local.cluster_id == self.config.cluster_id)
    }
}

/// The entries of a directory, sorted. Empty if it cannot be read.
pub fn entries(dir: &Path) -> Vec<PathBuf> {
    let mut all: Vec<PathBuf> =
        std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()).collect();
    all.sort();
    all
}

/// The last component, or an empty string if it is not UTF-8.
pub fn name_of(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

/// Whether both paths exist and lead to the same file or namespace.
pub fn is_same_file(a: &Path, b: &Path) -> bool {
    use std::os::unix::fs::MetadataExt as _;
    let id = |path: &Path| path.metadata().ok().map(|file| (file.dev(), file.ino()));
    id(a).is_some_and(|a| Some(a) == id(b))
}
