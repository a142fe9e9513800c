//! Measures file systems, volumes and what containers have written.

use super::pods::{EMPTY_DIR_PLUGIN, PodSnapshot, PodVolume};
use crate::volumes;
use futures::future::join_all;
use nix::sys::statvfs::statvfs;
use raftsman_runtime::interface::Pods;
use raftsman_util::panic_guard::try_catch_blocking;
use serde::Serialize;
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Measuring a directory stops after this many entries.
const MAX_ENTRIES: usize = 200_000;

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
        let found = statvfs(directory).ok().filter(|_| directory.is_dir())?;
        let bytes = |blocks: u64| blocks.saturating_mul(found.fragment_size());
        Some(Self {
            available_bytes: bytes(found.blocks_available()),
            capacity_bytes: bytes(found.blocks()),
            used_bytes: bytes(found.blocks().saturating_sub(found.blocks_free())),
            inodes_free: found.files_free(),
            inodes: found.files(),
            inodes_used: found.files().saturating_sub(found.files_free()),
        })
    }

    /// The file system that holds a directory, with only the directory's content as used. Blocks.
    fn read_directory(directory: &Path) -> Option<Self> {
        let content = volumes::usage(directory, u64::MAX, MAX_ENTRIES).ok()?;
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

/// Measures the claims of running pods, each once however many pods mount it.
pub(super) async fn claim_usage(pods: &[Arc<PodSnapshot>]) -> ClaimUsage {
    let mut claims = BTreeMap::new();
    for pod in pods.iter().filter(|pod| pod.cgroup.is_some()) {
        for volume in pod.volumes.iter().filter(|volume| volume.path.is_some()) {
            if let Some(claim) = &volume.claim {
                claims.entry((pod.namespace().to_owned(), claim.clone())).or_insert_with(|| volume_usage(volume));
            }
        }
    }
    let (names, measurements): (Vec<_>, Vec<_>) = claims.into_iter().unzip();
    let measured = join_all(measurements).await;
    names.into_iter().zip(measured).filter_map(|(name, usage)| Some((name, usage?))).collect()
}

async fn volume_usage(volume: &PodVolume) -> Option<FileSystemUsage> {
    let path = volume.path.clone()?;
    volume.usage.get(async move { try_catch_blocking(move || FileSystemUsage::read(&path)).await.ok()? }).await
}

/// What a pod has written to the node's own file systems.
#[derive(Debug, Clone, Default)]
pub(super) struct PodDiskUsage {
    pub containers: BTreeMap<String, ContainerDiskUsage>,
    pub empty_dirs: BTreeMap<String, FileSystemUsage>,
    /// The containers, and the emptyDirs that are not in memory.
    pub total: Option<FileSystemUsage>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct ContainerDiskUsage {
    pub rootfs: Option<FileSystemUsage>,
    pub logs: Option<FileSystemUsage>,
}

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
        pod.disk_usage.get(self.clone().scan(pod.uid.clone(), empty_dirs)).await
    }

    async fn scan(self, uid: String, empty_dirs: Vec<(String, PathBuf)>) -> Option<PodDiskUsage> {
        let _permit = self.permits.acquire().await.ok()?;
        let written = self.runtime.writable_paths(&uid).await.ok()?;
        let log_dir = self.log_dir.clone();
        try_catch_blocking(move || measure_pod(written, empty_dirs, &log_dir)).await.ok()
    }
}

/// Blocks.
pub(super) fn measure_pod(
    written: BTreeMap<String, Vec<PathBuf>>,
    empty_dirs: Vec<(String, PathBuf)>,
    log_dir: &Path,
) -> PodDiskUsage {
    let mut usage = PodDiskUsage::default();
    let mut on_disk = Vec::new();
    for (name, directories) in written {
        let sum = |is_log: bool| {
            let selected = directories.iter().filter(|directory| directory.starts_with(log_dir) == is_log);
            selected.filter_map(|directory| FileSystemUsage::read_directory(directory)).reduce(FileSystemUsage::plus)
        };
        let container = ContainerDiskUsage { rootfs: sum(false), logs: sum(true) };
        on_disk.extend(container.rootfs.into_iter().chain(container.logs));
        usage.containers.insert(name, container);
    }
    for (name, directory) in empty_dirs {
        let Some(volume) = FileSystemUsage::read_directory(&directory) else { continue };
        if !is_mount_point(&directory) {
            on_disk.push(volume);
        }
        usage.empty_dirs.insert(name, volume);
    }
    usage.total = on_disk.into_iter().reduce(FileSystemUsage::plus);
    usage
}

fn is_mount_point(directory: &Path) -> bool {
    let device = |path: &Path| path.metadata().ok().map(|metadata| metadata.dev());
    device(directory) != directory.parent().and_then(device)
}
