//! Exposes a pod's volumes where a kubelet keeps them, `pods/UID/volumes/PLUGIN/NAME`, for backup tools such as Velero.
//!
//! Volumes that hold data are bind mounts, so that they are visible in a container that mounts `pods`. Volumes projected from API
//! objects are symbolic links: nearly every pod has one, and each mount slows down the start of all containers.

use crate::claim;
use k8s_openapi::api::core::v1::{Pod, Volume};
use nix::mount::{MsFlags, mount};
use raftsman_api::volumes::is_built_in;
use raftsman_node_host::KubeletDir;
use raftsman_node_objects::cache::ObjectCache;
use raftsman_runtime::faults::disk::POD_DIRECTORY;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

/// Lists the exposed paths of a pod, one per line. Other entries of the directory belong to CSI drivers or to a real kubelet.
const RECORD_FILE: &str = ".raftsman-volumes";
/// Holds a bind mount while it is made private.
const STAGING_DIR: &str = ".staging";
const NONE: Option<&str> = None;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExposedVolume {
    source: PathBuf,
    /// Relative to `pods/UID`.
    target: String,
    is_mount: bool,
}

/// The volumes of a pod that need a kubelet path. `paths` has their host paths by name.
pub fn exposed_volumes(pod: &Pod, paths: &BTreeMap<String, PathBuf>, cache: &ObjectCache) -> Vec<ExposedVolume> {
    let declared = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let exposed = declared.filter_map(|volume| {
        let (plugin, name, is_mount) = location(volume, pod, cache)?;
        let target = format!("volumes/kubernetes.io~{plugin}/{name}");
        Some(ExposedVolume { source: paths.get(&volume.name)?.clone(), target, is_mount })
    });
    exposed.collect()
}

/// Plugin, directory name and whether the volume holds data. `None` for CSI volumes, which drivers mount there anyway, and for
/// those that a kubelet has no directory for.
fn location(volume: &Volume, pod: &Pod, cache: &ObjectCache) -> Option<(&'static str, String, bool)> {
    let inline = [
        (volume.empty_dir.is_some(), "empty-dir", true),
        (volume.nfs.is_some(), "nfs", true),
        (volume.git_repo.is_some(), "git-repo", true),
        (volume.config_map.is_some(), "configmap", false),
        (volume.secret.is_some(), "secret", false),
        (volume.downward_api.is_some(), "downward-api", false),
        (volume.projected.is_some(), "projected", false),
    ];
    if let Some((_, plugin, is_mount)) = inline.into_iter().find(|(matches, ..)| *matches) {
        return Some((plugin, volume.name.clone(), is_mount));
    }

    let bound = claim::bound_volume(volume, pod, cache)?;
    let name = bound.metadata.name.clone()?;
    let spec = bound.spec.as_ref()?;
    if spec.csi.as_ref().is_some_and(|source| is_built_in(&source.driver)) {
        Some(("csi", format!("{name}/mount"), true))
    } else if spec.local.is_some() && spec.volume_mode.as_deref() != Some("Block") {
        Some(("local-volume", name, true))
    } else {
        spec.nfs.as_ref().map(|_| ("nfs", name, true))
    }
}

fn ignore(kind: ErrorKind, result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == kind { Ok(()) } else { Err(error) })
}

fn recorded_targets(pod_dir: &Path) -> io::Result<BTreeSet<String>> {
    match fs::read_to_string(pod_dir.join(RECORD_FILE)) {
        // A power loss can leave anything in the file.
        Ok(text) => Ok(text.lines().filter(|line| line.starts_with("volumes/")).map(str::to_owned).collect()),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::InvalidData) => Ok(BTreeSet::new()),
        Err(error) => Err(error),
    }
}

impl ExposedVolume {
    fn create(&self, pod_dir: &Path) -> io::Result<()> {
        let target = pod_dir.join(&self.target);
        if !self.is_mount {
            target.parent().map_or(Ok(()), fs::create_dir_all)?;
            return ignore(ErrorKind::AlreadyExists, std::os::unix::fs::symlink(&self.source, &target));
        }

        // A fault disk recovers as a new file system. A mount of the old one would fail all I/O, and keep its image.
        // Other volumes are not asked, because a file server may hang.
        let is_on_fault_disk = self.source.ancestors().any(|directory| directory.ends_with(POD_DIRECTORY));
        if is_on_fault_disk && raftsman_sys::is_shut_down(&target) {
            remove_path(&target)?;
        }
        if raftsman_sys::is_mount_point(&target) {
            return Ok(());
        }

        let staging = pod_dir.join(STAGING_DIR);
        fs::create_dir_all(&target)?;
        fs::create_dir_all(&staging)?;

        // A direct bind mount would propagate as a peer of its source. What pods mount in the volume would then appear in the
        // copies, and keep them from being unmounted.
        let bound = mount(Some(&self.source), &staging, NONE, MsFlags::MS_BIND, NONE)
            .and_then(|()| mount(NONE, &staging, NONE, MsFlags::MS_PRIVATE, NONE))
            .and_then(|()| mount(Some(&staging), &target, NONE, MsFlags::MS_BIND, NONE));
        remove_path(&staging)?;
        Ok(bound?)
    }
}

/// Unmounts `path`, and removes it if it is a link or an empty directory.
fn remove_path(path: &Path) -> io::Result<()> {
    raftsman_sys::detach(path)?;
    let removed = match fs::remove_dir(path) {
        Err(error) if error.kind() == ErrorKind::NotADirectory => fs::remove_file(path),
        removed => removed,
    };
    // Files that others wrote while nothing was mounted stay, and must not block the pod's removal.
    let removed = ignore(ErrorKind::DirectoryNotEmpty, ignore(ErrorKind::NotFound, removed));
    removed.map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))
}

/// The pods' directories below the kubelet directory.
#[derive(Debug, Clone)]
pub struct KubeletPaths {
    pods_dir: PathBuf,
}

impl KubeletPaths {
    pub(crate) fn new(kubelet: &KubeletDir) -> Self {
        Self { pods_dir: kubelet.root().join("pods") }
    }

    fn pod_dir(&self, uid: &str) -> PathBuf {
        self.pods_dir.join(uid)
    }

    /// Creates the kubelet paths of a pod's volumes. Idempotent. Blocks.
    ///
    /// A pod without volumes gets its directory too: Velero's node agent exits at startup if a running pod has none.
    ///
    /// # Errors
    ///
    /// A file system or mount operation failed.
    pub fn expose(&self, uid: &str, volumes: &[ExposedVolume]) -> io::Result<()> {
        let pod_dir = self.pod_dir(uid);
        let recorded = recorded_targets(&pod_dir)?;
        let new = volumes.iter().filter(|volume| !recorded.contains(&volume.target));
        let lines: String = new.flat_map(|volume| ["\n", &volume.target]).collect();

        fs::create_dir_all(&pod_dir)?;
        // As with a kubelet, only root may enter: the volumes themselves are often world-writable.
        fs::set_permissions(&pod_dir, std::os::unix::fs::PermissionsExt::from_mode(0o750))?;
        fs::OpenOptions::new()
            .create(true)
            .append(true)
            .open(pod_dir.join(RECORD_FILE))?
            .write_all(lines.as_bytes())?;

        volumes.iter().try_for_each(|volume| volume.create(&pod_dir))
    }

    /// Removes the kubelet paths of a pod. It deletes only links and empty directories. Blocks.
    ///
    /// # Errors
    ///
    /// A path could not be unmounted or removed.
    pub fn unexpose(&self, uid: &str) -> io::Result<()> {
        let pod_dir = self.pod_dir(uid);
        // A directory that could not be created must not block the pod's removal.
        let is_absent = |error: io::Error| matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory);
        if fs::symlink_metadata(&pod_dir).is_err_and(is_absent) {
            return Ok(());
        }

        remove_path(&pod_dir.join(STAGING_DIR))?;
        for target in recorded_targets(&pod_dir)? {
            let target = pod_dir.join(target);
            remove_path(&target)?;
            for parent in target.ancestors().skip(1).take_while(|parent| *parent != pod_dir) {
                // Fails while the directory holds other volumes.
                let _ = fs::remove_dir(parent);
            }
        }

        ignore(ErrorKind::NotFound, fs::remove_file(pod_dir.join(RECORD_FILE)))?;
        let _ = fs::remove_dir(&pod_dir);
        Ok(())
    }

    /// The UIDs of the pods that have kubelet paths.
    pub fn exposed_pods(&self) -> Vec<String> {
        let entries = fs::read_dir(&self.pods_dir).into_iter().flatten().flatten();
        let uids = entries.filter_map(|entry| entry.file_name().into_string().ok());
        uids.filter(|uid| self.pod_dir(uid).join(RECORD_FILE).exists()).collect()
    }

    /// Like [`Self::unexpose`], for a pod without a worker. The last unmount of a dead file server's volume can block.
    pub fn unexpose_in_background(&self, uid: String) {
        let paths = self.clone();
        tokio::task::spawn_blocking(move || {
            if let Err(error) = paths.unexpose(&uid) {
                tracing::warn!(uid, %error, "failed to remove the kubelet paths of a deleted pod's volumes");
            }
        });
    }
}
