//! One container: what to run and what became of it.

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
    /// Largest number of processes and threads.
    pub pids: Option<i64>,
    /// `oom_score_adj` of the container's first process.
    pub oom_score_adj: Option<i32>,
    /// The memory that it asks for, in bytes: told, and enforced by nothing.
    #[serde(default)]
    pub memory_request: Option<i64>,
}

/// Where a mount's content comes from.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum MountSource {
    /// A path on the host, bind-mounted (recursively).
    Bind(PathBuf),
    /// A fresh tmpfs, with an optional size in bytes.
    Tmpfs(Option<u64>),
}

/// Whether what is mounted later on one side of a mount is seen on the other, too (`mountPropagation`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum MountPropagation {
    /// Each side has its own.
    #[default]
    None,
    /// The container sees what the host mounts.
    HostToContainer,
    /// Both see what either mounts; for privileged containers.
    Bidirectional,
}

impl MountPropagation {
    fn is_none(&self) -> bool {
        *self == Self::None
    }
}

/// A block device that a container may use; one of its mounts shows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct BlockDevice {
    /// Its driver's number.
    pub major: u64,
    /// Its own.
    pub minor: u64,
    /// It is only read.
    pub read_only: bool,
    /// It is a character device instead.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub character: bool,
}

/// One mount into a container.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Mount {
    /// What is mounted.
    pub source: MountSource,
    /// Absolute path inside the container.
    pub target: PathBuf,
    /// Mounted read-only.
    pub read_only: bool,
    /// What is mounted below it is read-only too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub all_read_only: bool,
    /// Who sees what is mounted there later.
    #[serde(default, skip_serializing_if = "MountPropagation::is_none")]
    pub propagation: MountPropagation,
}

/// An AppArmor profile.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum AppArmor {
    /// The runtime's own, where the machine has AppArmor.
    RuntimeDefault,
    /// One that was loaded on the machine, by its name.
    Localhost(String),
}

/// Who the process is and what it may do (`securityContext`, container level merged over pod level).
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Security {
    /// `runAsUser`; the image's user when absent.
    pub run_as_user: Option<u32>,
    /// `runAsGroup`.
    pub run_as_group: Option<u32>,
    /// `runAsNonRoot`: refuse to start as uid 0.
    pub run_as_non_root: bool,
    /// `fsGroup` and `supplementalGroups`.
    pub supplemental_groups: Vec<u32>,
    /// `supplementalGroupsPolicy: Strict`: the groups that the image gives its user are left out.
    #[serde(default)]
    pub strict_groups: bool,
    /// `capabilities.add`, without the `CAP_` prefix; `ALL` for all.
    pub add_capabilities: Vec<String>,
    /// `capabilities.drop`, the same way.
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
    /// `procMount: Unmasked`; it counts only in a pod with a user namespace.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unmasked_proc: bool,
}

/// One run of one container. `attempt` counts restarts; (`name`, `attempt`) is unique within a pod.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct ContainerSpec {
    /// The container's name in the pod.
    pub name: String,
    /// Which run this is, from 0 (the restart count).
    pub attempt: u32,
    /// The image's id as [`crate::border::Images::resolve`] gave it; must be present on disk.
    pub image_id: String,
    /// The image as [`crate::border::ResolvedImage::digest`] has it, for the container's status. Empty: its id will do.
    #[serde(default)]
    pub image_digest: String,
    /// The image as it was asked for. Empty: not known.
    #[serde(default)]
    pub image: String,
    /// `command`: replaces the image's entrypoint; empty keeps it. `$(VAR)` is already expanded.
    pub command: Vec<String>,
    /// `args`: replaces the image's cmd; empty keeps it unless `command` is given.
    pub args: Vec<String>,
    /// Environment over the image's own, in order.
    pub env: Vec<(String, String)>,
    /// Working directory; the image's when absent.
    pub working_dir: Option<String>,
    /// Mounts, in any order; `/etc/hosts`, `/etc/hostname` and `/etc/resolv.conf` are made by the runtime from the pod.
    pub mounts: Vec<Mount>,
    /// Block devices among them.
    #[serde(default)]
    pub devices: Vec<BlockDevice>,
    /// Resource limits.
    pub limits: Limits,
    /// User and privileges.
    pub security: Security,
    /// `targetContainerName`: it runs among the processes of this container of its pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// `tty`: give it a terminal.
    pub tty: bool,
    /// `stdin`: keep its standard input open for attach.
    pub stdin: bool,
    /// `stdinOnce`: close standard input when the first attach ends.
    pub stdin_once: bool,
    /// `terminationMessagePath`, bind-mounted from the pod's directory.
    pub termination_message_path: String,
    /// `terminationMessagePolicy: FallbackToLogsOnError`: a run that failed without a message has the end of its log as
    /// one.
    #[serde(default)]
    pub termination_message_from_log: bool,
}

/// How a container ended.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Exit {
    /// The exit code; 128 + signal when killed by a signal.
    pub code: i32,
    /// The signal that ended it, if one did.
    pub signal: Option<i32>,
    /// The kernel's OOM killer struck in its cgroup.
    #[serde(default)]
    pub oom_killed: bool,
    /// When it ended.
    pub finished_at: SystemTime,
    /// What it wrote to its termination message file (at most 4096 bytes), or the end of its log (at most 2048).
    #[serde(default)]
    pub message: String,
}

/// Where a container is in its life.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum ContainerPhase {
    /// Made, not yet running.
    Created,
    /// Its process runs.
    Running {
        /// When it was started.
        started_at: SystemTime,
    },
    /// Its process ended; the record stays until the container is removed.
    Exited {
        /// When it was started; absent if it never was.
        started_at: Option<SystemTime>,
        /// How it ended.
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

/// What is known of one container.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct ContainerStatus {
    /// A unique id on this machine, 64 hex digits (`containerID: raftsman://…`).
    pub id: String,
    /// The container's name in the pod.
    pub name: String,
    /// Which run this is.
    pub attempt: u32,
    /// The image, `repository@sha256:…` where it came from a registry, else its id.
    pub image_id: String,
    /// The image as it was asked for. Empty: not known.
    #[serde(default)]
    pub image: String,
    /// Its limits. Empty: not known.
    #[serde(default)]
    pub limits: Limits,
    /// Who it runs as, if that is known.
    #[serde(default)]
    pub user: Option<ContainerUser>,
    /// Where it is in its life.
    pub phase: ContainerPhase,
    /// The process id on the host while it runs. Absent as soon as the process is gone, even if its end is not recorded yet.
    pub pid: Option<i32>,
}
