//! Builds the ordered mount list of a container's OCI spec. Pure.

use crate::interface::{Mount, MountPropagation, MountSource};
use crate::pods::mount_guard::MountGuard;
use crate::pods::oci::{PidNamespace, SpecInputs};
use crate::supervisor::LATE_DEV;
use serde_json::{Value, json};
use std::path::{Component, Path, PathBuf};

/// A directory that the image declares as a `VOLUME`.
#[derive(Debug, Clone)]
pub(crate) struct ImageVolume {
    pub source: PathBuf,
    pub target: PathBuf,
}

/// A `mountPath` as an absolute path without `.` and `..`.
pub(crate) fn normalize(path: &Path) -> PathBuf {
    let mut normal = PathBuf::from("/");
    for component in path.components() {
        match component {
            Component::Normal(name) => normal.push(name),
            Component::ParentDir => {
                normal.pop();
            }
            _ => {}
        }
    }
    normal
}

/// The innermost mount that strictly contains the normalized path `target`, and the path relative to that mount.
pub(crate) fn enclosing<'a>(mounts: &'a [Mount], target: &'a Path) -> Option<(&'a Mount, &'a Path)> {
    let candidates =
        mounts.iter().filter_map(|mount| Some((mount, target.strip_prefix(normalize(&mount.target)).ok()?)));
    candidates.filter(|(_, rest)| !rest.as_os_str().is_empty()).min_by_key(|(_, rest)| rest.components().count())
}

/// Where libcontainer mounts `mount`, which is one of `mounts`.
pub(crate) fn destination(mounts: &[Mount], mount: &Mount) -> PathBuf {
    let target = normalize(&mount.target);
    let replaces_dev = || mounts.iter().any(|other| normalize(&other.target) == Path::new("/dev"));
    match target.strip_prefix("/dev") {
        // Staged under `LATE_DEV`, and later moved to /dev together.
        Ok(rest) if replaces_dev() => normalize(&Path::new(LATE_DEV).join(rest)),
        _ => target.clone(),
    }
}

/// The key by which mounts are sorted. Shorter paths come first: mounted later, an outer volume would hide an inner one.
pub(crate) fn depth(target: &Path) -> usize {
    normalize(target).components().count()
}

pub(super) fn mounts(inputs: &SpecInputs<'_>) -> Vec<Value> {
    let SpecInputs { pod, container, directory, .. } = *inputs;
    let privileged = container.security.privileged;
    let sys_mode = if privileged { "rw" } else { "ro" };
    let shm = if pod.host_ipc { PathBuf::from("/dev/shm") } else { directory.join("shm") };

    // Image volumes come first: their sources are paths in the root file system, which no other mount may redirect, and
    // they must not hide a claim mounted at the same path.
    let image_volume = |ImageVolume { source, target }: &ImageVolume| json!({ "destination": target, "type": "bind", "source": source, "options": ["rbind", "rw"] });
    let mut mounts: Vec<Value> = inputs.image_volumes.iter().map(image_volume).collect();
    mounts.extend([
        json!({ "destination": "/proc", "type": "proc", "source": "proc", "options": ["nosuid", "noexec", "nodev"] }),
        json!({ "destination": "/dev", "type": "tmpfs", "source": "tmpfs",
            "options": ["nosuid", "strictatime", "mode=755", "size=65536k"] }),
        json!({ "destination": "/dev/pts", "type": "devpts", "source": "devpts",
            "options": ["nosuid", "noexec", "newinstance", "ptmxmode=0666", "mode=0620", "gid=5"] }),
        json!({ "destination": "/dev/mqueue", "type": "mqueue", "source": "mqueue",
            "options": ["nosuid", "noexec", "nodev"] }),
        json!({ "destination": "/sys", "type": "sysfs", "source": "sysfs",
            "options": ["nosuid", "noexec", "nodev", sys_mode] }),
    ]);
    mounts.extend(cgroup_mounts(inputs, sys_mode));
    mounts.push(bind(&shm, Path::new("/dev/shm"), "rw"));

    let is_user_mount = |target: &Path| container.mounts.iter().any(|mount| normalize(&mount.target) == target);
    let read_only_root = container.security.read_only_root;
    // The kubelet's hosts file stays writable under a read-only root, unlike the files that containerd provides.
    let etc_files = [
        (directory.join("hosts"), "/etc/hosts", false),
        (directory.join("hostname"), "/etc/hostname", read_only_root),
        (directory.join("resolv.conf"), "/etc/resolv.conf", read_only_root),
    ];
    let message = (inputs.termination_message.to_owned(), container.termination_message_path.as_str(), false);

    let mut ordered: Vec<(PathBuf, Value)> = Vec::new();
    for (source, target, read_only) in
        etc_files.into_iter().chain([message]).filter(|(_, target, _)| !target.is_empty())
    {
        let target = normalize(Path::new(target));
        // A read-only volume has no mount point for the file, so the volume's own content is used.
        if !is_user_mount(&target) && !enclosing(&container.mounts, &target).is_some_and(|(outer, _)| outer.read_only) {
            let mount = bind_pod_file(&source, &target, read_only);
            ordered.push((target, mount));
        }
    }

    for mount in &container.mounts {
        ordered.push((mount.target.clone(), volume(mount, &destination(&container.mounts, mount))));
    }
    ordered.sort_by_key(|(target, _)| depth(target));

    mounts.extend(inputs.mount_guard.map(MountGuard::first));
    mounts.extend(ordered.into_iter().map(|(_, mount)| mount));
    mounts.extend(inputs.mount_guard.map(MountGuard::last));
    mounts
}

fn volume(mount: &Mount, destination: &Path) -> Value {
    match &mount.source {
        MountSource::Bind(source) => {
            let mut bound = bind(source, destination, access_mode(mount.read_only));
            if mount.all_read_only {
                bound["options"][2] = json!("rro");
            }

            bound["options"][1] = json!(match mount.propagation {
                MountPropagation::None => "rprivate",
                MountPropagation::HostToContainer => "rslave",
                MountPropagation::Bidirectional => "rshared",
            });

            bound
        }
        MountSource::Tmpfs(size) => {
            let mut options = vec!["nosuid".to_owned(), "nodev".to_owned(), "mode=1777".to_owned()];
            options.extend(size.map(|bytes| format!("size={bytes}")));
            options.push(access_mode(mount.read_only).to_owned());
            json!({ "destination": destination, "type": "tmpfs", "source": "tmpfs", "options": options })
        }
    }
}

/// The mounts that expose the container's cgroups at `/sys/fs/cgroup`.
fn cgroup_mounts(inputs: &SpecInputs<'_>, mode: &str) -> Vec<Value> {
    let target = Path::new("/sys/fs/cgroup");
    let shared = matches!(inputs.pid_namespace, PidNamespace::Joined(_));
    if inputs.unified && inputs.container.security.privileged {
        // The container is in the host's cgroup namespace, where a new mount would reset the host mount's options
        // (nsdelegate).
        return vec![bind(target, target, "rw")];
    }

    if inputs.unified || !shared {
        let options = ["nosuid", "noexec", "nodev", "relatime", mode];
        return vec![json!({ "destination": target, "type": "cgroup", "source": "cgroup", "options": options })];
    }

    // libcontainer would look up its process in the host's /proc by its PID in the pod's namespace, and find the wrong
    // process or none.
    let options = ["nosuid", "noexec", "nodev", "mode=755", "size=64k"];
    let mut mounts = vec![json!({ "destination": target, "type": "tmpfs", "source": "tmpfs", "options": options })];
    for mount in inputs.v1_mounts {
        if let Some(name) = mount.file_name() {
            mounts.push(json!({
                "destination": target.join(name),
                "type": "bind",
                "source": mount.join(inputs.cgroup.trim_start_matches('/')),
                "options": ["rbind", "rprivate", "nosuid", "noexec", "nodev", mode],
            }));
        }
    }

    mounts
}

/// Bind-mounts a runtime-generated file with nosuid, nodev and noexec.
fn bind_pod_file(source: &Path, target: &Path, read_only: bool) -> Value {
    let options = ["rbind", "rprivate", "nosuid", "nodev", "noexec", access_mode(read_only)];
    json!({ "destination": target, "type": "bind", "source": source, "options": options })
}

fn access_mode(read_only: bool) -> &'static str {
    if read_only { "ro" } else { "rw" }
}

fn bind(source: &Path, target: &Path, mode: &str) -> Value {
    json!({ "destination": target, "type": "bind", "source": source, "options": ["rbind", "rprivate", mode] })
}
