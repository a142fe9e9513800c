//! Container specification and status.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::SystemTime;

/// Resource limits of one container, already in kernel units.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Limits {
    /// cgroup v1 `cpu.shares` (2 to 262144), converted to `cpu.weight` on v2.
    pub cpu_shares: Option<u64>,
    /// CFS quota in microseconds per [`Limits::cpu_period`].
    pub cpu_quota: Option<i64>,
    /// CFS period in microseconds; 100,000 when absent.
    pub cpu_period: Option<u64>,
    /// Memory limit in bytes.
    pub memory: Option<i64>,
    /// Maximum number of processes and threads.
    pub pids: Option<i64>,
    /// `oom_score_adj` of the container's first process.
    pub oom_score_adj: Option<i32>,
    /// Memory request in bytes. Informational; not enforced.
    #[serde(default)]
    pub memory_request: Option<i64>,
    /// Huge page limits in bytes, by page size such as `2MB`.
    #[serde(default)]
    pub huge_pages: BTreeMap<String, u64>,
}

/// Where a mount's content comes from.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum MountSource {
    /// A path on the host, bind-mounted (recursively).
    Bind(PathBuf),
    /// A fresh tmpfs, with an optional size in bytes.
    Tmpfs(Option<u64>),
}

/// `mountPropagation`: whether later mounts propagate between host and container.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum MountPropagation {
    /// No propagation.
    #[default]
    None,
    /// Host mounts propagate into the container.
    HostToContainer,
    /// Mounts propagate both ways. Privileged containers only.
    Bidirectional,
}

impl MountPropagation {
    fn is_none(&self) -> bool {
        *self == Self::None
    }
}

/// A device that a container may access. One of the container's mounts exposes the device node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct BlockDevice {
    pub major: u64,
    pub minor: u64,
    pub read_only: bool,
    /// True for a character device.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub character: bool,
}

/// When an OCI hook runs. Serialized as its key in the OCI spec.
///
/// `startContainer` is absent on purpose: libcontainer would run a binary of the image before capabilities are dropped
/// and the seccomp profile is loaded. `poststop` is absent because containers are not deleted through libcontainer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum HookStage {
    Prestart,
    CreateRuntime,
    CreateContainer,
    Poststart,
}

/// An OCI hook: a binary of the host that runs as root and reads the container's state from standard input.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Hook {
    pub path: PathBuf,
    /// Includes `argv[0]`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub args: Vec<String>,
    /// `NAME=VALUE`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub env: Vec<String>,
    /// In seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout: Option<u32>,
}

/// One mount into a container.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Mount {
    pub source: MountSource,
    /// Absolute path inside the container.
    pub target: PathBuf,
    pub read_only: bool,
    /// Submounts are read-only too (`recursiveReadOnly`).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub all_read_only: bool,
    #[serde(default, skip_serializing_if = "MountPropagation::is_none")]
    pub propagation: MountPropagation,
}

#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum AppArmor {
    /// The runtime's default profile.
    RuntimeDefault,
    /// A profile loaded on the host, by name.
    Localhost(String),
}

/// The effective `securityContext`: container-level settings merged over pod-level ones.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Security {
    /// `runAsUser`; the image's user when absent.
    pub run_as_user: Option<u32>,
    /// `runAsGroup`.
    pub run_as_group: Option<u32>,
    /// `runAsNonRoot`: refuse to start as uid 0, or as an image's user that is not numeric.
    pub run_as_non_root: bool,
    /// `fsGroup` and `supplementalGroups`.
    pub supplemental_groups: Vec<u32>,
    /// `supplementalGroupsPolicy: Strict`: ignore the group memberships defined in the image.
    #[serde(default)]
    pub strict_groups: bool,
    /// `capabilities.add`, without the `CAP_` prefix; `ALL` for all.
    pub add_capabilities: Vec<String>,
    /// `capabilities.drop`, in the same format.
    pub drop_capabilities: Vec<String>,
    /// `privileged`.
    pub privileged: bool,
    /// `readOnlyRootFilesystem`.
    pub read_only_root: bool,
    /// `allowPrivilegeEscalation: false`.
    pub no_new_privileges: bool,
    /// Seccomp `RuntimeDefault` (true) or `Unconfined` (false).
    pub seccomp_default: bool,
    /// Seccomp `Localhost`: a file below [`crate::PodsConfig::seccomp_dir`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seccomp_profile: Option<PathBuf>,
    /// `appArmorProfile`; unconfined when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app_armor: Option<AppArmor>,
    /// `procMount: Unmasked`. Effective only in a pod with a user namespace.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unmasked_proc: bool,
}

/// Specification of one container instance. (`name`, `attempt`) is unique within a pod.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct ContainerSpec {
    /// The container's name in the pod.
    pub name: String,
    /// The restart count, starting at 0.
    pub attempt: u32,
    /// Image ID from [`crate::interface::Images::resolve`]. The image must be present on disk.
    pub image_id: String,
    /// [`crate::interface::ResolvedImage::digest`], reported in the container status. If empty, the image ID is used.
    #[serde(default)]
    pub image_digest: String,
    /// The image reference from the pod spec. Empty if unknown.
    #[serde(default)]
    pub image: String,
    /// `command`: replaces the image's entrypoint; empty keeps it. `$(VAR)` is already expanded.
    pub command: Vec<String>,
    /// `args`: replaces the image's cmd; empty keeps it unless `command` is given.
    pub args: Vec<String>,
    /// Environment variables, applied in order over those of the image.
    pub env: Vec<(String, String)>,
    /// Working directory; the image's when absent.
    pub working_dir: Option<String>,
    /// Mounts, in any order. The runtime adds `/etc/hosts`, `/etc/hostname` and `/etc/resolv.conf` from the pod.
    pub mounts: Vec<Mount>,
    /// The devices exposed by `mounts`.
    #[serde(default)]
    pub devices: Vec<BlockDevice>,
    /// Hooks from the host's CDI specs, in order. Never set from the pod's spec.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub hooks: BTreeMap<HookStage, Vec<Hook>>,
    pub limits: Limits,
    pub security: Security,
    /// `targetContainerName`: the container whose PID namespace this one joins.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// `tty`: allocate a terminal.
    pub tty: bool,
    /// `stdin`: keep its standard input open for attach.
    pub stdin: bool,
    /// `stdinOnce`: close standard input when the first attach ends.
    pub stdin_once: bool,
    /// `terminationMessagePath`, bind-mounted from the pod's directory.
    pub termination_message_path: String,
    /// `terminationMessagePolicy: FallbackToLogsOnError`: use the tail of the log if the container fails without a
    /// termination message.
    #[serde(default)]
    pub termination_message_from_log: bool,
}

/// How a container terminated.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Exit {
    /// The exit code; 128 + signal when killed by a signal.
    pub code: i32,
    /// The terminating signal, if any.
    pub signal: Option<i32>,
    /// The OOM killer killed a process in the container's cgroup.
    #[serde(default)]
    pub oom_killed: bool,
    pub finished_at: SystemTime,
    /// The termination message (at most 4096 bytes) or the tail of the log (at most 2048).
    #[serde(default)]
    pub message: String,
}

/// Lifecycle state of a container.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum ContainerPhase {
    /// Created but not yet started.
    Created,
    Running {
        started_at: SystemTime,
    },
    /// The process has exited. The record remains until the container is removed.
    Exited {
        /// `None` if the container never started.
        started_at: Option<SystemTime>,
        exit: Exit,
    },
}

/// The ids with which a container's first process was started.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct ContainerUser {
    /// User id inside the container.
    pub uid: u32,
    /// Primary group id.
    pub gid: u32,
    /// Supplementary group ids.
    pub groups: Vec<u32>,
}

/// Status of one container instance.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct ContainerStatus {
    /// A unique id on this machine, 64 hex digits (`containerID: raftsman://…`).
    pub id: String,
    /// The container's name in the pod.
    pub name: String,
    /// The restart count, starting at 0.
    pub attempt: u32,
    /// The image, `repository@sha256:…` where it came from a registry, else its id.
    pub image_id: String,
    /// The image reference from the pod spec. Empty if unknown.
    #[serde(default)]
    pub image: String,
    /// Empty if unknown.
    #[serde(default)]
    pub limits: Limits,
    /// `None` if unknown.
    #[serde(default)]
    pub user: Option<ContainerUser>,
    pub phase: ContainerPhase,
    /// Host PID while running. `None` as soon as the process is gone, even if its exit is not recorded yet.
    pub pid: Option<i32>,
}
