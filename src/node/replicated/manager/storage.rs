//! How much room a node has for copies, and whether its host can serve them at all.

use super::client::CallError;
use super::{Manager, blocking};
use crate::protocol::Inventory;
use nix::sys::statvfs::statvfs;
use raftsman_api::replicated::{CopyReport, MAX_SIZE, NodeStorage, Orphan};
use raftsman_blocks::Options;
use raftsman_config::{KubeletConfig, Threshold};
use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::MutexGuard;

/// Each copy costs memory and a thread, however small it is.
const MAX_COPIES: usize = 256;
/// For a copy that does not know its size yet. Its log may then be of the largest size.
const ASSUMED_SIZE: u64 = 1 << 30;
/// Copies leave this share of the disk free beyond the eviction thresholds.
const MARGIN_DIVISOR: u64 = 100;
/// The Node is written only when its room has changed by more than this share.
const TOLERANCE_DIVISOR: u64 = 8;
/// How long a node offers no room after its volume process has failed to start.
const FAILURE_MEMORY: Duration = Duration::from_secs(600);
/// A process that is merely being restarted is no reason to avoid the node.
const RESTART_PERIOD: Duration = Duration::from_secs(3);

/// The thresholds below which the node evicts pods or deletes images.
pub(super) fn reserves(kubelet: &KubeletConfig) -> Vec<String> {
    let all = kubelet.hard_thresholds().into_iter().chain(kubelet.eviction_soft.clone());

    all.filter(|(signal, _)| signal.ends_with("fs.available")).map(|(_, threshold)| threshold).collect()
}

struct Disk {
    capacity: u64,
    available: u64,
}

/// The size of the largest further volume. `sizes` are those of the present copies, whose logs have yet to grow.
fn room(disk: &Disk, reserves: &[String], sizes: &[u64]) -> u64 {
    let overhead = |size: u64| Options::default().disk_bytes(size) - size;
    let thresholds = reserves.iter().filter_map(|text| Threshold::parse(text));
    let reserve = thresholds.map(|threshold| threshold.resolve(disk.capacity)).max().unwrap_or(0);

    let promised: u64 = sizes.iter().copied().map(overhead).sum();
    let free = disk.available.saturating_sub(reserve).saturating_sub(disk.capacity / MARGIN_DIVISOR + promised);

    if sizes.len() >= MAX_COPIES { 0 } else { free.saturating_sub(overhead(free)).min(MAX_SIZE) }
}

/// Only looks at files. Opening the devices would load their modules on nodes that never get a copy. Blocks.
fn missing_prerequisite() -> Option<String> {
    let has_mkfs =
        ["/usr/sbin", "/usr/bin", "/sbin", "/bin"].iter().any(|dir| Path::new(dir).join("mkfs.ext4").exists());
    let has_devices = ["/dev/fuse", "/dev/loop-control"].iter().all(|device| Path::new(device).exists());

    if has_mkfs && has_devices { None } else { describe_host() }
}

/// Blocks.
fn describe_host() -> Option<String> {
    let lacks: Vec<String> = raftsman_node_block_device::check_host().iter().map(ToString::to_string).collect();

    (!lacks.is_empty()).then(|| lacks.join("; "))
}

impl Manager {
    async fn measure_room(&self, inventory: Option<&Inventory>) -> io::Result<u64> {
        let reports = inventory.into_iter().flat_map(|inventory| inventory.copies.values());
        let size_of = |report: &Option<CopyReport>| Some(report.as_ref()?.group.as_ref()?.size);
        let sizes: Vec<u64> = reports.map(|report| size_of(report).unwrap_or(ASSUMED_SIZE)).collect();

        let directory = self.config.copies_dir();
        let disk = blocking(move || {
            let found = statvfs(&directory).or_else(|_| statvfs(directory.parent().unwrap_or(&directory)))?;
            let bytes = |blocks: u64| blocks.saturating_mul(found.fragment_size());

            Ok(Disk { capacity: bytes(found.blocks()), available: bytes(found.blocks_available()) })
        });

        Ok(room(&disk.await?, &self.reserves, &sizes))
    }

    /// Checks that a new copy fits. The controller's figure may be old, and it places several volumes at a time.
    pub(super) async fn allocate(&self, name: &str, size: u64) -> Result<MutexGuard<'_, ()>, CallError> {
        let allocating = self.allocating.lock().await;
        let inventory = self.inventory.borrow().clone();
        if inventory.as_ref().is_some_and(|inventory| inventory.copies.contains_key(name)) {
            return Ok(allocating);
        }

        if let Some(lack) = blocking(|| Ok(describe_host())).await? {
            return Err(CallError::Failed(lack));
        }

        let room =
            self.measure_room(inventory.as_deref()).await.map_err(|error| CallError::Failed(error.to_string()))?;
        if room < size {
            return Err(CallError::Failed(format!(
                "its disk has room for {} MiB above the eviction threshold",
                room >> 20
            )));
        }

        Ok(allocating)
    }

    /// Returns whether the report has changed.
    pub(super) async fn update_storage(
        &self,
        cluster_epoch: u64,
        orphans: BTreeSet<String>,
        inventory: Option<Arc<Inventory>>,
    ) -> bool {
        let stored = || NodeStorage::of(self.cache.read().node(&self.config.name)?);
        let previous = self.storage().or_else(stored).unwrap_or_default();

        let measured = self.measure_room(inventory.as_deref()).await;
        let failure = self.failure.lock().clone().filter(|failure| {
            failure.last - failure.since >= RESTART_PERIOD && failure.last.elapsed() < FAILURE_MEMORY
        });
        let unsupported = failure
            .map(|failure| failure.reason)
            .or_else(|| measured.as_ref().err().map(|error| format!("its disk cannot be measured: {error}")))
            .or(blocking(|| Ok(missing_prerequisite())).await.unwrap_or_default());

        let max_size = measured.unwrap_or(0);
        let is_close = max_size.abs_diff(previous.max_size) <= previous.max_size / TOLERANCE_DIVISOR;

        let describe = |name: String| {
            let report = inventory.as_ref().and_then(|inventory| inventory.copies.get(&name)?.as_ref());
            let lineage = report.and_then(|report| Some(report.id()?.lineage));
            let size = report.and_then(|report| report.group.as_ref()).map_or(0, |group| group.size);

            (name, Orphan { lineage, size })
        };

        let storage = NodeStorage {
            cluster_epoch,
            max_size: if is_close { previous.max_size } else { max_size },
            unsupported,
            warnings: inventory.as_ref().map_or(previous.warnings, |inventory| inventory.warnings.clone()),
            orphans: orphans.into_iter().map(describe).collect(),
        };
        self.storage.lock().replace(storage.clone()) != Some(storage)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    #[test]
    fn a_copy_never_reaches_into_the_reserve() {
        let reserves = ["10%".to_owned(), "15Gi".to_owned()];
        let disk = |available| Disk { capacity: 100 * GIB, available };

        let size = room(&disk(50 * GIB), &reserves, &[]);
        assert!(size > 33 * GIB && Options::default().disk_bytes(size) <= 34 * GIB, "{size}");

        assert!(room(&disk(50 * GIB), &reserves, &[GIB]) < size);
        assert_eq!(room(&disk(16 * GIB), &reserves, &[]), 0);
        assert_eq!(room(&disk(100 * GIB), &[], &[1 << 24; MAX_COPIES]), 0);
    }
}
