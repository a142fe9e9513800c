//! Configuration and on-disk paths of an agent's pods.

use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Configuration of [`crate::LocalPods`]. Two agents can share a host if they differ in `state_dir`, `log_dir` and
/// `cgroup_parent`.
#[derive(Debug, Clone)]
pub struct PodsConfig {
    /// Records and file systems of pods. An absolute path without `,`, `:` or `\`.
    pub state_dir: PathBuf,
    /// Parent of the `pods` and `containers` log directories: `/var/log`, or a separate directory if several agents
    /// share the host.
    pub log_dir: PathBuf,
    /// The parent cgroup of all of this agent's pods, such as `/raftsman/local-n1`.
    pub cgroup_parent: String,
    /// The supervisor binary; by default the current one.
    pub supervisor_exe: PathBuf,
    /// Supervisor arguments that precede the pod directory.
    pub supervisor_args: Vec<String>,
    /// The shared memory page with the fencing lease. Must be on a tmpfs visible to all processes of the host.
    pub lease_page: PathBuf,
    /// Holds the pages of the pods that have a [`crate::VolumeLease`].
    pub volume_lease_dir: PathBuf,
    /// The directory of `Localhost` seccomp profiles.
    pub seccomp_dir: PathBuf,
    /// A socket that must stay open while any pod runs, also without the agent. Every supervisor keeps a descriptor of it,
    /// which the next agent gets from [`crate::held_socket`].
    pub held_socket: Option<Arc<OwnedFd>>,
}

impl PodsConfig {
    /// Uses the current binary as the supervisor, through [`crate::supervisor::COMMAND`].
    pub fn new(state_dir: impl Into<PathBuf>, cgroup_parent: impl Into<String>) -> Self {
        let state_dir: PathBuf = state_dir.into();
        Self {
            lease_page: state_dir.join("promise"),
            volume_lease_dir: state_dir.join("promise.volumes"),
            log_dir: state_dir.join("log"),
            seccomp_dir: state_dir.join("seccomp"),
            state_dir,
            held_socket: None,
            cgroup_parent: cgroup_parent.into(),
            supervisor_exe: PathBuf::from("/proc/self/exe"),
            supervisor_args: vec![crate::supervisor::COMMAND.to_owned()],
        }
    }

    pub(crate) fn pods(&self) -> PathBuf {
        self.state_dir.join("pods")
    }

    pub(crate) fn pins(&self) -> PathBuf {
        self.state_dir.join("namespaces")
    }

    /// Pods being deleted. Inside the pods mount, because a rename cannot cross mounts.
    pub(crate) fn trash(&self) -> PathBuf {
        self.pods().join(".trash")
    }

    pub(crate) fn pod(&self, uid: &str) -> PodPaths {
        PodPaths { directory: self.pods().join(uid), pins: self.pins().join(uid) }
    }

    pub(crate) fn supervisors_cgroup(&self) -> String {
        format!("{}/supervisors", self.cgroup_parent.trim_end_matches('/'))
    }

    pub(crate) fn pod_cgroup(&self, uid: &str) -> String {
        format!("{}/pod{uid}", self.cgroup_parent.trim_end_matches('/'))
    }
}

/// The paths of one pod.
#[derive(Debug, Clone)]
pub(crate) struct PodPaths {
    pub directory: PathBuf,
    /// The directory of bind mounts that pin the pod's namespaces.
    pub pins: PathBuf,
}

impl PodPaths {
    pub(crate) fn record(&self) -> PathBuf {
        self.directory.join("pod.json")
    }

    /// Records when the pod's current namespaces were created.
    pub(crate) fn sandbox_record(&self) -> PathBuf {
        self.directory.join("root.json")
    }

    /// Marker file: the pod was released and must not be restarted.
    pub(crate) fn released(&self) -> PathBuf {
        self.directory.join("released")
    }

    /// Whether the release has begun.
    pub(crate) fn is_released(&self) -> bool {
        crate::supervisor::spill::location(&self.released()).exists() || self.released().exists()
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    pub(crate) fn shm(&self) -> PathBuf {
        self.directory.join("shm")
    }

    pub(crate) fn container(&self, id: &str) -> PathBuf {
        self.directory.join(crate::supervisor::protocol::CONTAINERS).join(id)
    }

    /// Where the log is of a container whose stored record names none, as release 0.1 wrote them.
    pub(crate) fn legacy_log(&self, name: &str, attempt: u32) -> PathBuf {
        self.directory.join("logs").join(name).join(format!("{attempt}.log"))
    }
}

/// Whether `name` is safe to use as a directory and cgroup name.
pub(crate) fn is_safe_name(name: &str) -> bool {
    !name.is_empty()
        && name.len() <= 253
        && !name.starts_with('.')
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.'))
}

/// Whether the path is absolute and free of characters that are special in overlayfs options.
pub(crate) fn is_overlay_safe(path: &Path) -> bool {
    path.is_absolute() && path.to_str().is_some_and(|text| !text.contains([',', ':', '\\']))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_uids_unsafe_as_paths() {
        for (uid, expected) in [
            ("3f2a-77", true),
            ("a.b", true),
            ("", false),
            ("..", false),
            ("a/b", false),
            (".hidden", false),
            ("a b", false),
        ] {
            assert_eq!(is_safe_name(uid), expected, "{uid}");
        }
    }
}
