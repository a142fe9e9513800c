//! Recognizes a local cluster, for commands that must leave it alone. The `local` crate owns the rest of its plan.

use serde::Deserialize;
use std::path::{Path, PathBuf};

/// The plan, in the cluster's directory.
pub const PLAN_FILE: &str = "cluster.yaml";

/// Where the hosts' network namespaces are pinned, so that `ip netns` finds them.
pub const NAMESPACE_DIR: &str = "/run/netns";

/// `NAME-HOST`: the name of a host's network namespace.
pub fn namespace_name(cluster: &str, host: &str) -> String {
    format!("{cluster}-{host}")
}

/// The fields of a plan that identify the cluster and its hosts.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LocalClusterIdentity {
    pub name: String,
    pub cluster_id: String,
    hosts: Vec<HostIdentity>,
}

#[derive(Debug, Deserialize)]
struct HostIdentity {
    name: String,
}

impl LocalClusterIdentity {
    /// `None` unless `dir` has a readable plan.
    pub fn read(dir: &Path) -> Option<Self> {
        let text = std::fs::read_to_string(dir.join(PLAN_FILE)).ok()?;

        serde_yaml::from_str(&text).ok()
    }

    /// The path of a host's network namespace; `None` if the cluster has no such host.
    pub fn namespace_path(&self, host: &str) -> Option<PathBuf> {
        let is_member = self.hosts.iter().any(|member| member.name == host);

        is_member.then(|| Path::new(NAMESPACE_DIR).join(namespace_name(&self.name, host)))
    }
}
