//! The runtime service: pod and container operations for the node agent.

use crate::interface::{
    AttachIo, ContainerSpec, CounterScope, CounterSource, ExecRequest, FencedVolume, FencingLease, LogOptions,
    MachineUsage, NodeLimit, NodeUsage, PodSpec, PodStatus, Resize, RuntimeError,
};
use bytes::Bytes;
use futures::stream::BoxStream;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// A deleted file on the node's disk that a container still has open or mapped.
#[derive(Debug, Clone)]
pub struct DeletedFile {
    pub container: String,
    /// The target of the mount that held it. `None` for the container's own file system.
    pub mount: Option<PathBuf>,
    pub bytes: u64,
}

#[derive(Debug, Clone, Default)]
pub struct DeletedFiles {
    pub files: Vec<DeletedFile>,
    /// The search stopped at its limit.
    pub is_truncated: bool,
}

/// A state change that the caller did not request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RuntimeEvent {
    /// A container of this pod started or exited. Call [`Pods::pod`] for details.
    Pod { uid: String },
    /// Events were lost because the receiver lagged. Relist all pods.
    Resync,
}

/// The pods of one host. All calls are idempotent.
///
/// Pods outlive the agent process: after the agent is killed and restarted, [`Pods::pods`] lists them and no container
/// has been stopped or restarted.
#[async_trait::async_trait]
pub trait Pods: Send + Sync + 'static {
    /// All pods on this machine.
    async fn pods(&self) -> Result<Vec<PodStatus>, RuntimeError>;

    /// The pods of one name. A pod with an unreadable record is an error if it may have that name and may still have
    /// processes. Otherwise it is omitted.
    async fn pods_named(&self, namespace: &str, name: &str) -> Result<Vec<PodStatus>, RuntimeError>;

    /// The UIDs of the pods whose record is damaged. They are not listed, and can only be removed.
    async fn damaged_pods(&self) -> Result<Vec<String>, RuntimeError>;

    async fn pod(&self, uid: &str) -> Result<PodStatus, RuntimeError>;

    /// Keeps containers' commands and environments, which may hold Secrets, off the disk. Those of existing containers
    /// follow in the background. An agent of release 0.2.0 cannot manage the pods afterwards.
    fn keep_specs_in_memory(&self) -> Result<(), RuntimeError>;

    /// Creates the pod sandbox: cgroup, namespaces and supervisor. Returns once the network namespace can be entered.
    async fn create_pod(&self, spec: &PodSpec) -> Result<PodStatus, RuntimeError>;

    /// Records the pod's addresses and writes its `/etc/hosts`. Call before starting the first container.
    async fn set_addresses(&self, uid: &str, addresses: &[IpAddr]) -> Result<(), RuntimeError>;

    /// The pod's directory on the host; the agent owns `volumes/` in it. It exists before [`Pods::create_pod`].
    /// [`Pods::remove_pod`] removes it, including any mounts inside.
    fn pod_dir(&self, uid: &str) -> PathBuf;

    /// The parent of every [`Pods::pod_dir`], in which each is named by its pod's UID.
    fn pods_dir(&self) -> PathBuf;

    /// Creates and starts a container and returns its ID.
    async fn start_container(&self, uid: &str, spec: &ContainerSpec) -> Result<String, RuntimeError>;

    /// Sends SIGTERM (or the image's stop signal), then SIGKILL after `grace`. Returns once the process has exited.
    async fn stop_container(&self, uid: &str, name: &str, grace: Duration) -> Result<(), RuntimeError>;

    /// Changes the limits of a pod and its running containers in place. Fails if memory usage exceeds a new limit.
    async fn resize_pod(&self, uid: &str, resize: &Resize) -> Result<(), RuntimeError>;

    /// Removes the root file system, record and log of the exited container (`name`, `attempt`).
    async fn remove_container(&self, uid: &str, name: &str, attempt: u32) -> Result<(), RuntimeError>;

    /// Stops a pod's supervisor, whose open files would keep a machine shutdown from unmounting the pod's directory.
    /// The next agent process starts it again. Fails while a container is running.
    async fn stop_supervisor(&self, uid: &str) -> Result<(), RuntimeError>;

    /// Frees the resources of a terminated pod: processes, supervisor, cgroup, namespaces, mounts and volumes.
    /// Container records and logs remain, and the pod is never restarted. Fails while a container is running.
    async fn release_pod(&self, uid: &str) -> Result<(), RuntimeError>;

    /// Kills any remaining processes, stops the supervisor, and removes the cgroup, namespaces, mounts and pod
    /// directory.
    async fn remove_pod(&self, uid: &str) -> Result<(), RuntimeError>;

    /// Runs a command in a running container and returns its exit code. Closing `io` does not stop the command;
    /// dropping the future kills it, unless the request sets `outlives_agent`.
    async fn exec(&self, uid: &str, request: ExecRequest, io: AttachIo) -> Result<i32, RuntimeError>;

    /// Attaches to a running container's standard streams until it exits or `io` is closed. Without a terminal or
    /// `stdin_once`, EOF on stdin also detaches.
    async fn attach(&self, uid: &str, name: &str, io: AttachIo) -> Result<(), RuntimeError>;

    /// Streams the log of a container's latest instance, or of the one before if `options.previous` is set.
    async fn logs(
        &self,
        uid: &str,
        name: &str,
        options: LogOptions,
    ) -> Result<BoxStream<'static, Result<Bytes, RuntimeError>>, RuntimeError>;

    /// The writable layer and log paths of each running container, by container name.
    async fn writable_paths(&self, uid: &str) -> Result<BTreeMap<String, Vec<PathBuf>>, RuntimeError>;

    /// Searches up to `max_entries` descriptors and mappings of the pod's running containers.
    async fn deleted_files(&self, uid: &str, max_entries: usize) -> Result<DeletedFiles, RuntimeError>;

    /// Resource usage of the host and its pods. Sampled on demand: the first call after an idle period takes a second.
    async fn usage(&self) -> Result<MachineUsage, RuntimeError>;

    /// What all pods use together, and their limits.
    async fn node_usage(&self) -> Result<NodeUsage, RuntimeError>;

    /// Limits all pods together. The limit outlasts the agent.
    async fn limit_node(&self, limit: NodeLimit) -> Result<(), RuntimeError>;

    /// A reader of cumulative counters. Does no I/O.
    fn counter_source(&self, scope: CounterScope<'_>) -> Box<dyn CounterSource>;

    /// The host's current fencing lease.
    fn lease(&self) -> FencingLease;

    /// Updates the fencing lease for all fenced pods at once. Pods admitted in another epoch are frozen.
    fn set_lease(&self, lease: FencingLease);

    /// Fences a running pod without interrupting it: it is frozen when `epoch` ends. Idempotent.
    async fn start_fencing(&self, uid: &str, epoch: u32) -> Result<(), RuntimeError>;

    /// Applies a leader's grant for a fenced pod to run in `epoch`: the pod is thawed or may start. Returns false if
    /// the lease has expired or its epoch has changed.
    async fn admit_pod(&self, uid: &str, epoch: u32) -> Result<bool, RuntimeError>;

    /// Has the pod's supervisor shut down a file system when `epoch` ends or the supervisor is stopped. Returns false
    /// if the pod is not admitted in that epoch.
    async fn fence_volume(&self, uid: &str, epoch: u32, volume: &FencedVolume) -> Result<bool, RuntimeError>;

    /// Undoes [`Pods::fence_volume`]. Returns false if it is too late.
    async fn unfence_volume(&self, uid: &str, mount_point: &Path) -> Result<bool, RuntimeError>;

    /// Freezes the pod's running containers until the result is dropped, this process dies, or `limit` has passed.
    async fn freeze_pod(&self, uid: &str, _limit: Duration) -> Result<crate::FrozenPod, RuntimeError> {
        Err(RuntimeError::Invalid(format!("pod {uid}: this runtime cannot freeze containers")))
    }

    /// Whether [`Pods::freeze_pod`] has held the pod at any time from `since` until now.
    fn was_frozen_since(&self, _uid: &str, _since: Instant) -> bool {
        false
    }

    /// Subscribes to runtime events.
    fn events(&self) -> tokio::sync::broadcast::Receiver<RuntimeEvent>;
}
