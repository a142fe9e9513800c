//! Measures file systems, volumes and what containers have written.

use super::measurement::on_own_thread;
use super::pods::{EMPTY_DIR_PLUGIN, PodSnapshot, PodVolume};
use futures::future::join_all;
use nix::sys::statvfs::statvfs;
use raftsman_node_volumes::{self as volumes, CsiDrivers};
use raftsman_proto::csi::VolumeUsage;
use raftsman_proto::csi::volume_usage::Unit;
use raftsman_runtime::interface::Pods;
use serde::Serialize;
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OnceCell, Semaphore};

/// A directory with more entries is not measured.
pub(super) const MAX_ENTRIES: usize = 10_000;
/// A walk that takes longer is probably blocked on a mount inside an emptyDir, and no longer delays the others.
const SCAN_PERMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Serialized as in the summary API.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct FileSystemUsage {
    pub available_bytes: u64,
    pub capacity_bytes: u64,
    pub used_bytes: u64,
    pub inodes_free: u64,
    pub inodes: u64,
    pub inodes_used: u64,
}

impl FileSystemUsage {
    /// The file system that holds a directory. `None` for anything else, such as a block volume. Blocks.
    pub fn read(directory: &Path) -> Option<Self> {
        let stats = statvfs(directory).ok().filter(|_| directory.is_dir())?;
        let bytes = |blocks: u64| blocks.saturating_mul(stats.fragment_size());

        Some(Self {
            available_bytes: bytes(stats.blocks_available()),
            capacity_bytes: bytes(stats.blocks()),
            used_bytes: bytes(stats.blocks().saturating_sub(stats.blocks_free())),
            inodes_free: stats.files_free(),
            inodes: stats.files(),
            inodes_used: stats.files().saturating_sub(stats.files_free()),
        })
    }

    /// A CSI driver's response. `None` if it has no size.
    fn from_driver(usage: &[VolumeUsage]) -> Option<Self> {
        let amounts = |unit: Unit| {
            let of_unit = usage.iter().find(|usage| usage.unit() == unit)?;
            Some([of_unit.available, of_unit.total, of_unit.used].map(|amount| u64::try_from(amount).unwrap_or(0)))
        };
        let [available_bytes, capacity_bytes, used_bytes] = amounts(Unit::Bytes)?;
        let [inodes_free, inodes, inodes_used] = amounts(Unit::Inodes).unwrap_or_default();
        Some(Self { available_bytes, capacity_bytes, used_bytes, inodes_free, inodes, inodes_used })
    }

    /// The file system that holds a directory, with only the directory's content as used. `None` if the directory has
    /// more than [`MAX_ENTRIES`] entries. Blocks.
    fn read_directory(directory: &Path) -> Option<Self> {
        let content = volumes::usage(directory, u64::MAX, MAX_ENTRIES).ok().filter(|content| content.complete)?;
        // A termination message is a single file.
        let directory = if directory.is_file() { directory.parent()? } else { directory };
        Some(Self { used_bytes: content.bytes, inodes_used: content.entries, ..Self::read(directory)? })
    }

    /// Adds what `other` uses.
    fn plus(self, other: Self) -> Self {
        Self {
            used_bytes: self.used_bytes.saturating_add(other.used_bytes),
            inodes_used: self.inodes_used.saturating_add(other.inodes_used),
            ..self
        }
    }
}

/// Usage by namespace and name of the PersistentVolumeClaim.
pub(super) type ClaimUsage = BTreeMap<(String, String), FileSystemUsage>;

/// Measures the mounted claims, each once however many pods mount it. Needs no running container, because a full volume
/// is a common cause of a crash loop.
pub(super) async fn claim_usage(pods: &[Arc<PodSnapshot>], drivers: &Arc<CsiDrivers>) -> ClaimUsage {
    let mut claims = BTreeMap::new();
    for pod in pods.iter().filter(|pod| pod.has_sandbox) {
        for volume in pod.volumes.iter().filter(|volume| volume.path.is_some()) {
            if let Some(claim) = &volume.claim {
                let name = (pod.namespace().to_owned(), claim.clone());
                claims.entry(name).or_insert_with(|| volume_usage(&pod.uid, volume, drivers));
            }
        }
    }

    let (names, measurements): (Vec<_>, Vec<_>) = claims.into_iter().unzip();
    let measured = join_all(measurements).await;
    names.into_iter().zip(measured).filter_map(|(name, usage)| Some((name, usage?))).collect()
}

async fn volume_usage(uid: &str, volume: &PodVolume, drivers: &Arc<CsiDrivers>) -> Option<FileSystemUsage> {
    volume.usage.get(measure_volume(uid.to_owned(), volume.path.clone()?, Arc::clone(drivers))).await
}

async fn measure_volume(uid: String, path: PathBuf, drivers: Arc<CsiDrivers>) -> Option<FileSystemUsage> {
    match drivers.volume_stats(&uid, &path).await {
        Ok(Some(usage)) => FileSystemUsage::from_driver(&usage),
        Ok(None) => on_own_thread(move || FileSystemUsage::read(&path)).await?,
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "failed to get the usage of a CSI volume");
            None
        }
    }
}

/// A pod's disk usage on the node's own file systems.
#[derive(Debug, Clone, Default)]
pub(super) struct PodDiskUsage {
    pub containers: BTreeMap<String, ContainerDiskUsage>,
    pub empty_dirs: BTreeMap<String, FileSystemUsage>,
    /// The containers, and the emptyDirs that are not in memory. `None` unless all of them were measured.
    pub total: Option<FileSystemUsage>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct ContainerDiskUsage {
    pub rootfs: Option<FileSystemUsage>,
    pub logs: Option<FileSystemUsage>,
}

/// The directories that each running container writes to, by container name.
pub(super) type WritablePaths = BTreeMap<String, Vec<PathBuf>>;

/// Walks pods' directories, a few at a time.
#[derive(Clone)]
pub(super) struct DiskScanner {
    pub runtime: Arc<dyn Pods>,
    /// The parent of all containers' log directories.
    pub log_dir: PathBuf,
    pub permits: Arc<Semaphore>,
}

impl DiskScanner {
    pub async fn pod_usage(&self, pod: &PodSnapshot) -> Option<PodDiskUsage> {
        pod.cgroup.as_ref()?;
        let mut empty_dirs = Vec::new();
        for volume in pod.volumes.iter().filter(|volume| volume.plugin == EMPTY_DIR_PLUGIN) {
            empty_dirs.extend(volume.path.clone().map(|path| (volume.name.clone(), path)));
        }
        pod.disk_usage.get(self.clone().scan(pod.uid.clone(), Arc::clone(&pod.writable_paths), empty_dirs)).await
    }

    async fn scan(
        self,
        uid: String,
        paths: Arc<OnceCell<WritablePaths>>,
        empty_dirs: Vec<(String, PathBuf)>,
    ) -> Option<PodDiskUsage> {
        let permit = self.permits.acquire().await.ok()?;
        let written = paths.get_or_try_init(|| self.runtime.writable_paths(&uid)).await.ok()?.clone();

        let log_dir = self.log_dir.clone();
        let mut walk = pin!(on_own_thread(move || measure_pod(written, empty_dirs, &log_dir)));
        if let Ok(usage) = tokio::time::timeout(SCAN_PERMIT_TIMEOUT, &mut walk).await {
            return usage;
        }

        drop(permit);
        walk.await
    }
}

/// Blocks.
pub(super) fn measure_pod(written: WritablePaths, empty_dirs: Vec<(String, PathBuf)>, log_dir: &Path) -> PodDiskUsage {
    let mut usage = PodDiskUsage::default();
    let mut on_disk = Vec::new();

    for (name, directories) in written {
        let measure = |is_log: bool| -> Vec<Option<FileSystemUsage>> {
            let selected = directories.iter().filter(|directory| directory.starts_with(log_dir) == is_log);
            selected.map(|directory| FileSystemUsage::read_directory(directory)).collect()
        };
        let rootfs = measure(false);
        let logs = measure(true);
        usage.containers.insert(name, ContainerDiskUsage { rootfs: sum(&rootfs), logs: sum(&logs) });
        on_disk.extend(rootfs.into_iter().chain(logs));
    }

    for (name, directory) in empty_dirs {
        let volume = if is_mount_point(&directory) {
            FileSystemUsage::read(&directory)
        } else {
            let volume = FileSystemUsage::read_directory(&directory);
            on_disk.push(volume);
            volume
        };
        usage.empty_dirs.extend(volume.map(|volume| (name, volume)));
    }

    usage.total = sum(&on_disk);
    usage
}

/// `None` if there are no parts, or if one was not measured.
fn sum(parts: &[Option<FileSystemUsage>]) -> Option<FileSystemUsage> {
    parts.iter().copied().reduce(|sum, part| Some(sum?.plus(part?)))?
}

fn is_mount_point(directory: &Path) -> bool {
    let device = |path: &Path| path.metadata().ok().map(|metadata| metadata.dev());
    device(directory) != directory.parent().and_then(device)
}
