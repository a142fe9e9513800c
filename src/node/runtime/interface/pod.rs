//! Pod sandbox: the namespaces and files that a pod's containers share.

use crate::interface::{ContainerStatus, FenceStatus};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::SystemTime;

/// Quality of service class. Determines the parent of the pod's cgroup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum QosClass {
    /// Requests equal limits for every container.
    Guaranteed,
    /// Some requests or limits.
    Burstable,
    /// No requests or limits.
    #[default]
    BestEffort,
}

/// Specification of a pod sandbox. The `network` crate attaches the network through [`PodStatus::netns`], after
/// [`crate::interface::Pods::create_pod`] and before the first container starts.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct PodSpec {
    /// Identifies the pod on this host.
    pub uid: String,
    /// Namespace, for logs and messages.
    pub namespace: String,
    /// Name, for logs and messages.
    pub name: String,
    pub hostname: String,
    /// The fully qualified name for `/etc/hosts` (`spec.subdomain`).
    #[serde(default)]
    pub fqdn: Option<String>,
    /// `setHostnameAsFQDN`: use the FQDN as the hostname.
    #[serde(default)]
    pub fqdn_as_hostname: bool,
    /// `hostUsers: false`: the pod has a user namespace, with an ID range that is unique on the host.
    #[serde(default)]
    pub own_users: bool,
    /// `hostNetwork`: share the host's network namespace.
    pub host_network: bool,
    /// `hostPID`.
    pub host_pid: bool,
    /// `hostIPC`.
    pub host_ipc: bool,
    /// `shareProcessNamespace`: one pid namespace for all, a pause process is its pid 1.
    pub share_pid: bool,
    pub qos: QosClass,
    /// Sum of the containers' cpu shares.
    pub cpu_shares: Option<u64>,
    /// Pod-level CFS quota in microseconds per 100 ms, when every container has a limit.
    pub cpu_quota: Option<i64>,
    /// Pod-level memory limit in bytes, when every container has a limit.
    pub memory: Option<i64>,
    /// Maximum number of processes and threads in the pod (KubeletConfiguration `podPidsLimit`).
    #[serde(default)]
    pub pids: Option<u64>,
    /// Huge page limits in bytes, by page size such as `2MB`. Other sizes are denied, unless this is empty.
    #[serde(default)]
    pub huge_pages: BTreeMap<String, u64>,
    /// Content of `/etc/resolv.conf`.
    pub resolv_conf: String,
    /// Additional `/etc/hosts` entries (`hostAliases`). The pod's own entry comes from
    /// [`crate::interface::Pods::set_addresses`].
    pub host_aliases: Vec<(IpAddr, Vec<String>)>,
    /// `securityContext.sysctls` in dot notation, where `/` stands for a dot in an interface name.
    pub sysctls: Vec<(String, String)>,
    /// The pod runs only while the host's fencing lease admits it ([`crate::interface::FencingLease`]).
    #[serde(default)]
    pub fenced: bool,
    /// The pod runs only while its [`crate::VolumeLease`] is valid.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_volume_lease: bool,
    /// `terminationGracePeriodSeconds`, applied when the host shuts down.
    #[serde(default)]
    pub termination_grace: Option<u64>,
}

impl PodSpec {
    /// The hostname as seen in the UTS namespace, `/etc/hostname` and `HOSTNAME`.
    pub fn nodename(&self) -> &str {
        self.fqdn.as_deref().filter(|_| self.fqdn_as_hostname).unwrap_or(&self.hostname)
    }
}

/// Status of one pod on this host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodStatus {
    pub spec: PodSpec,
    /// The pod's network namespace as a path that setns(2) takes; absent with `hostNetwork`. It stays valid while the
    /// pod exists, also when the supervisor is replaced.
    pub netns: Option<PathBuf>,
    /// The addresses recorded by [`crate::interface::Pods::set_addresses`]: at most one per family, the primary first.
    /// They survive agent restarts.
    pub addresses: Vec<IpAddr>,
    /// `None` unless the pod is fenced or has a volume lease.
    pub fence: Option<FenceStatus>,
    /// The sandbox is up: its supervisor is alive, and the pod is not released.
    pub ready: bool,
    /// When the current namespaces were created; they are recreated after a reboot. `None` if unknown.
    pub sandbox_created_at: Option<SystemTime>,
    /// Everything except records and logs has been freed ([`crate::interface::Pods::release_pod`]).
    pub released: bool,
    /// All containers, including exited ones that have not been removed.
    pub containers: Vec<ContainerStatus>,
}
