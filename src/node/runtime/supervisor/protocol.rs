//! The protocol between agent and supervisor, and the names of the pod's state files.
//!
//! This is a compatibility contract. A supervisor outlives the agent that started it, so an agent talks to supervisors of
//! the previous release, and after a rollback to those of the next one. It also reads the files of every release. Therefore:
//! - Fields are only ever added, each with a default that preserves the previous behaviour. Serialized names never
//!   change.
//! - Unknown fields are ignored.
//! - An old supervisor may reject a new request.
//!
//! `pods/golden/` holds samples of the first release, which every later one must read and write.

use crate::interface::{Exit, FencedVolume};
use libcontainer::oci_spec::runtime::Process;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::time::SystemTime;

/// Tells an agent what a running supervisor supports. Supervisors up to release 0.2.0 record none, which reads as 0.
pub(crate) const REVISION: u32 = 1;

/// The pod's boot record, written by the agent before it starts the supervisor.
pub(crate) const BOOT_FILE: &str = "boot.json";
/// The supervisor's socket.
pub(crate) const SOCKET: &str = "supervisor.sock";
/// The supervisor's pid and start time.
pub(crate) const PROCESS_FILE: &str = "supervisor.json";
/// The fence status of a fenced pod.
pub(crate) const FENCE_FILE: &str = "fence.json";
/// Containers, each in a directory named by its id.
pub(crate) const CONTAINERS: &str = "containers";
/// In a container's directory: its live state.
pub(crate) const STATE_FILE: &str = "state.json";
/// In a container's directory: the termination message.
pub(crate) const MESSAGE_FILE: &str = "termination-message";
/// In a container's directory: its seccomp profile, if that is not the default one.
pub(crate) const SECCOMP_FILE: &str = "seccomp.json";
/// The staging area for containers of pods with a user namespace: the only host path that their root user can reach.
pub(crate) const STAGE_DIR: &str = "/run/raftsman-stage";
/// The number of uids, and of gids, in a pod's user namespace.
pub(crate) const USERNS_ID_COUNT: u32 = 1 << 16;

/// Tells a supervisor how to create or rejoin the pod's namespaces.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct BootConfig {
    pub hostname: String,
    /// The host ID of the pod's root user, if the pod has a user namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_id: Option<u32>,
    /// Share the host's network namespace.
    pub host_network: bool,
    /// Share the host's ipc namespace.
    pub host_ipc: bool,
    /// Share the host's pid namespace.
    pub host_pid: bool,
    /// One pid namespace for all containers.
    pub share_pid: bool,
    /// Kernel parameters of the pod's namespaces.
    pub sysctls: Vec<(String, String)>,
    /// The directory of pinned namespaces (`net`, `ipc`, `uts`, `pid`). Those found there are joined instead of
    /// created.
    pub pins: PathBuf,
    /// The directory of all pods, so that the supervisor can unmount the other pods.
    pub pods: PathBuf,
    /// The directory of all pins.
    pub all_pins: PathBuf,
    /// Mounts of other agents on this host, which the supervisor also unmounts.
    #[serde(default)]
    pub others: Vec<PathBuf>,
    /// The supervisor's own cgroup.
    pub cgroup: String,
    /// Set if the pod is fenced.
    pub fencing: Option<FencingConfig>,
    /// Seconds that containers have to exit on host shutdown.
    #[serde(default)]
    pub termination_grace: Option<u64>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct FencingConfig {
    /// The shared memory page with the host's fencing lease.
    pub page: PathBuf,
    /// The pod's cgroup.
    pub group: String,
    /// The page with the lease of the pod's replicated volumes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume_page: Option<PathBuf>,
    /// The pod runs on that lease alone.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ignores_node_lease: bool,
}

/// Identifies a process even if its PID is reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ProcessId {
    /// The pid on the host.
    pub pid: i32,
    /// Its start time in clock ticks since boot.
    pub start_time: u64,
}

/// The current state of a container. Replaced atomically.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ContainerState {
    /// The boot in which the container was created.
    pub boot_id: String,
    /// The init process.
    pub process: Option<ProcessId>,
    pub started_at: Option<SystemTime>,
    /// Set once the init process has exited. Output may still be draining.
    pub ended: Option<InitExit>,
    /// The final status, set once the output has been drained.
    pub exit: Option<Exit>,
}

/// How a container's init process exited. Serialized as an array.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(from = "InitExitArray", into = "InitExitArray")]
pub(crate) struct InitExit {
    /// Exit code or 128 + signal.
    pub code: i32,
    pub signal: Option<i32>,
    pub at: SystemTime,
}

type InitExitArray = (i32, Option<i32>, SystemTime);

impl InitExit {
    /// Stands in for a status that is unknown.
    pub(crate) fn killed_now() -> Self {
        Self { code: 128 + libc::SIGKILL, signal: None, at: SystemTime::now() }
    }
}

impl From<InitExitArray> for InitExit {
    fn from((code, signal, at): InitExitArray) -> Self {
        Self { code, signal, at }
    }
}

impl From<InitExit> for InitExitArray {
    fn from(exit: InitExit) -> Self {
        (exit.code, exit.signal, exit.at)
    }
}

/// The privileges of a container's processes. Must never have a serde default, because the default allows everything.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Privileges {
    /// The capabilities to keep, without `CAP_`. `None` keeps all (privileged).
    pub capabilities: Option<Vec<String>>,
    /// Apply the default seccomp profile.
    pub seccomp: bool,
    /// Apply the `Localhost` profile in the container's directory.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub own_seccomp: bool,
}

/// A host path to mount in the staging area, for a container of a pod with a user namespace.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StagedMount {
    /// The host path.
    pub source: PathBuf,
    /// The staged path, which the OCI spec refers to.
    pub at: PathBuf,
    /// Set for an ID-mapped mount: its description in error messages.
    pub mapped: Option<String>,
    pub read_only: bool,
    /// Submounts are read-only too.
    pub all_read_only: bool,
}

/// Request to start a container. Its OCI spec is in its directory.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct StartContainer {
    /// The container ID, which also names its directory.
    pub id: String,
    pub cgroup: String,
    /// The unpacked layers, topmost first.
    pub layers: Vec<PathBuf>,
    /// The directory of the layers. Unused, but a supervisor of 0.2.0 rejects a request without it.
    pub layers_root: PathBuf,
    pub log: PathBuf,
    pub privileges: Privileges,
    /// Owner of its standard streams.
    pub uid: u32,
    /// Group of its standard streams.
    pub gid: u32,
    /// The working directory; created if missing.
    pub cwd: String,
    /// Allocate a terminal.
    pub tty: bool,
    /// Keep standard input open.
    pub stdin: bool,
    /// Close standard input when the first attach ends.
    pub stdin_once: bool,
    pub oom_score_adj: Option<i32>,
    /// Kill the remaining processes when the init process exits. Set if the PID namespace is shared.
    pub kill_rest: bool,
    /// Use the tail of the log if the container fails without a termination message.
    #[serde(default)]
    pub message_from_log: bool,
    /// Host paths mounted with bidirectional propagation.
    #[serde(default)]
    pub shared: Vec<PathBuf>,
    /// The mounts to stage, if the pod has a user namespace.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub staged: Vec<StagedMount>,
}

/// Request to run a command in a running container.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct StartExec {
    /// The container's id.
    pub id: String,
    pub process: Box<Process>,
    pub privileges: Privileges,
    pub cwd: String,
    /// Which of stdin, stdout and stderr are sent as descriptors, in that order. None are with a terminal.
    pub streams: [bool; 3],
    /// Do not kill the command when the connection closes.
    #[serde(default)]
    pub outlives_agent: bool,
}

/// A message from the agent to the supervisor.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Liveness check.
    Ping,
    /// Starts a container. Reply: [`Reply::Started`], [`Reply::Failed`] or [`Reply::Unfit`].
    Start(Box<StartContainer>),
    /// Sends a signal to a container's init process.
    Signal {
        /// The container's id.
        id: String,
        signal: i32,
    },
    /// Removes an exited container's mount and runtime state.
    Remove {
        /// The container's id.
        id: String,
        cgroup: String,
    },
    /// Runs a command. Replies: [`Reply::Started`] (with the terminal's descriptor), later [`Reply::Exited`].
    Exec(Box<StartExec>),
    /// Attaches to a container's streams. Replies: [`Reply::Done`], later [`Reply::Exited`].
    Attach {
        /// The container's id.
        id: String,
        /// Which of stdin, stdout and stderr are sent as descriptors, in that order.
        streams: [bool; 3],
    },
    /// Resizes the terminal of the attached container.
    Resize { width: u16, height: u16 },
    /// Subscribes to changes. Replies: [`Reply::Changed`] for each one. A descriptor that comes with it, or the lack of
    /// one, replaces the [held socket](crate::PodsConfig::held_socket).
    Subscribe,
    /// Reply: [`Reply::Done`], with the held socket's descriptor if there is one.
    HeldSocket,
    /// Reports the exit status of an adopted container that the agent has reaped.
    Reaped {
        process: ProcessId,
        /// Exit code or 128 + signal.
        code: i32,
        signal: Option<i32>,
    },
    /// A leader's grant: the fenced pod may run in this epoch. Reply: [`Reply::Done`] or [`Reply::Frozen`].
    Admit {
        /// The epoch of the host's fencing lease.
        epoch: u32,
    },
    /// Fences a running pod, unless it is fenced already. It runs on until this epoch ends.
    StartFencing { epoch: u32, config: FencingConfig },
    /// Shuts down a file system when this epoch ends. Reply: [`Reply::Done`] or [`Reply::Frozen`].
    FenceVolume { epoch: u32, volume: FencedVolume },
    /// Undoes [`Request::FenceVolume`]. Reply: [`Reply::Done`], or [`Reply::Frozen`] if it is too late.
    UnfenceVolume { mount_point: PathBuf },
    /// Makes the supervisor exit. Containers are not affected, but fenced volumes are shut down.
    Shutdown,
}

/// A message from the supervisor to the agent.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Reply {
    /// The request succeeded.
    Done,
    /// The process has started.
    Started {
        /// Its pid on the host.
        pid: i32,
    },
    /// The request failed.
    Failed {
        message: String,
        /// The exit code to report.
        code: i32,
    },
    /// Nothing was started, because the host cannot mount what the container needs. Only for pods with a user
    /// namespace.
    Unfit { message: String },
    /// The process of this exec or attach has exited.
    Exited {
        /// Exit code or 128 + signal.
        code: i32,
    },
    /// The pod is fenced and may not run now.
    Frozen,
    /// A container started or exited, or the pod was frozen.
    Changed,
}
