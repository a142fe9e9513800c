//! Sizes the quota, log and history from one master's disk and memory. Only [`Limits::detect`] performs I/O.

use super::machine::{DiskSpace, memory_limit};
use raftsman_store::StoreConfig;
use std::path::Path;

pub(super) const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;

/// Objects may take this fraction of disk and of memory. The rest holds history, the log, decoded objects, and a second copy
/// of the state during a compaction or the installation of a snapshot.
const QUOTA_DIVISOR: u64 = 8;

/// Maximum bytes of history that a leader keeps.
pub(super) const MAX_HISTORY: u64 = 256 * MIB;

/// The limits of one master, fixed while it runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Maximum total bytes of objects.
    pub quota: u64,
    /// Size of the store's file system.
    disk: u64,
}

impl Limits {
    /// Limits for a store in `directory`, which need not exist yet. A size that cannot be measured does not restrict them.
    pub fn detect(directory: &Path, configured: Option<u64>) -> Self {
        let disk = directory.ancestors().find_map(DiskSpace::from_path).map(|disk| disk.total);
        let memory = memory_limit(Path::new("/"));
        let limits = Self::new(disk.unwrap_or(u64::MAX), memory.unwrap_or(u64::MAX), configured);
        tracing::info!(quota = limits.quota, disk, memory, configured, "store quota in bytes");
        limits
    }

    pub(super) fn new(disk: u64, memory: u64, configured: Option<u64>) -> Self {
        Self { quota: configured.unwrap_or((disk.min(memory) / QUOTA_DIVISOR).clamp(16 * MIB, 8 * GIB)), disk }
    }

    /// Scales history and log down where the defaults would not fit.
    pub fn apply(self, config: &mut StoreConfig) {
        config.history.total_bytes = MAX_HISTORY.min(self.quota / 2);
        config.segment_bytes = self.segment();
        config.log_bytes = self.log();
        config.snapshot_bytes = self.log() / 8;
    }

    pub(super) fn segment(self) -> u64 {
        if self.disk < GIB { 4 * MIB } else { 16 * MIB }
    }

    fn log(self) -> u64 {
        (self.disk / QUOTA_DIVISOR).clamp(32 * MIB, GIB)
    }

    /// The most that a snapshot usually adds to the disk, with `data` bytes of objects and history.
    pub(super) fn snapshot(self, data: u64) -> u64 {
        data.min(self.log() / 8 + 4 * self.segment())
    }

    /// The free space below which the disk counts as low: the log up to the next snapshot, and a rewrite of the state.
    pub(super) fn headroom(self, data: u64) -> u64 {
        (self.log() / 8 + 4 * self.segment() + data).min(self.disk / 4)
    }

    /// The size of the reserve file: a new segment and a snapshot. In steps, so that the file is seldom resized.
    pub(super) fn reserve(self, data: u64) -> u64 {
        (self.segment() + self.snapshot(data)).next_multiple_of(4 * MIB).min(self.disk / QUOTA_DIVISOR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_quota_follows_the_scarcer_of_disk_and_memory_unless_configured() {
        assert_eq!(Limits::new(100 * GIB, 4 * GIB, None).quota, 512 * MIB);
        assert_eq!(Limits::new(128 * MIB, 4 * GIB, None).quota, 16 * MIB);
        assert_eq!(Limits::new(u64::MAX, u64::MAX, None).quota, 8 * GIB);
        assert_eq!(Limits::new(100 * GIB, 4 * GIB, Some(GIB)).quota, GIB);
    }

    #[test]
    fn a_full_store_with_its_log_and_reserve_fits_on_the_disk() {
        for disk in [128 * MIB, 768 * MIB, GIB, 10 * GIB, 1000 * GIB] {
            let limits = Limits::new(disk, u64::MAX, None);
            let data = limits.quota + MAX_HISTORY.min(limits.quota / 2);
            let needed = data + limits.log() + 4 * limits.segment() + limits.reserve(data) + limits.headroom(data);
            assert!(needed <= disk, "{needed} of {disk} bytes");
        }
    }
}
