//! Sizes the quota, log and history from one master's disk and memory. Only [`Limits::detect`] performs I/O.
//!
//! All sizes are in bytes. A `data` argument is the total size of the stored objects and their history.

use crate::machine::{DiskSpace, memory_limit};
use raftsman_store::StoreConfig;
use std::path::Path;

pub(crate) const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;

/// Objects may take this fraction of disk and of memory. The rest holds history, the log, decoded objects, and a second copy
/// of the state during a compaction or the installation of a snapshot.
const QUOTA_DIVISOR: u64 = 8;

/// A snapshot is taken whenever the Raft log has grown by its limit divided by this. The default [`StoreConfig`] has the
/// same ratio.
const SNAPSHOTS_PER_LOG: u64 = 8;

/// Log segments that take disk space while they may be empty: the current one, a prepared one, and the spares.
const EMPTY_SEGMENTS: u64 = 4;

/// The part of the reserve that a pod may take, probe by probe, in its first quarter of an hour on a full disk.
const PROBE_ALLOWANCE: u64 = 12 * MIB;

/// The log's reserve takes at most this fraction of the disk, and this many segments.
const LOG_RESERVE_DIVISOR: u64 = 32;
const MAX_RESERVED_SEGMENTS: u64 = 4;

/// Maximum bytes of history that a leader keeps.
pub(crate) const MAX_HISTORY: u64 = 256 * MIB;

/// The bytes of history that fit beside objects of this quota.
pub(crate) fn history_bytes(quota: u64) -> u64 {
    MAX_HISTORY.min(quota / 2)
}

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

    pub(crate) fn new(disk: u64, memory: u64, configured: Option<u64>) -> Self {
        Self { quota: configured.unwrap_or((disk.min(memory) / QUOTA_DIVISOR).clamp(16 * MIB, 8 * GIB)), disk }
    }

    /// Scales history and log down where the defaults would not fit.
    pub fn apply(self, config: &mut StoreConfig) {
        config.history.total_bytes = history_bytes(self.quota);
        config.segment_bytes = self.segment();
        config.log_bytes = self.log();
        config.snapshot_bytes = self.log() / SNAPSHOTS_PER_LOG;
    }

    /// The size of one segment file of the Raft log. Segments are preallocated, so a small disk gets small ones.
    pub(crate) fn segment(self) -> u64 {
        if self.disk < GIB { 4 * MIB } else { 16 * MIB }
    }

    /// The free space below which the next segment may not fit. ext4 reports 2% of its size, at most 16 MiB, as free even when
    /// it is full: it keeps that for its own metadata, also from root.
    pub(crate) fn segment_floor(self) -> u64 {
        self.segment() + (self.disk / 50).min(16 * MIB)
    }

    /// The size above which the oldest entries of the Raft log are purged.
    fn log(self) -> u64 {
        (self.disk / QUOTA_DIVISOR).clamp(32 * MIB, GIB)
    }

    /// The disk space that the Raft log takes from one snapshot to the next.
    fn log_between_snapshots(self) -> u64 {
        self.log() / SNAPSHOTS_PER_LOG + EMPTY_SEGMENTS * self.segment()
    }

    /// An estimate of the disk space that the next snapshot needs. A snapshot writes only the changes since the
    /// previous one, which are usually no larger than the log that holds them, or than all data.
    pub(crate) fn snapshot(self, data: u64) -> u64 {
        data.min(self.log_between_snapshots())
    }

    /// The free space below which the disk counts as low: enough for the log up to the next snapshot and for a rewrite
    /// of the state database. It is capped so that a small disk does not always count as low.
    pub(crate) fn headroom(self, data: u64) -> u64 {
        (self.log_between_snapshots() + data).min(self.disk / 4)
    }

    /// The free space that a backup must leave, so that it never makes the disk count as low or throttles writes.
    pub fn backup_floor(self, data: u64) -> u64 {
        2 * self.headroom(data)
    }

    /// The number of segments into which the log can grow while something keeps the disk full.
    pub(crate) fn reserved_segments(self) -> u64 {
        (self.disk / LOG_RESERVE_DIVISOR / self.segment()).min(MAX_RESERVED_SEGMENTS)
    }

    /// The size of the [reserve file](super::Reserve), which holds disk space that a master frees on a full disk. It covers a
    /// new segment, a snapshot, and the probes that are lost first. It is rounded up so that the file is seldom resized.
    pub(crate) fn reserve(self, data: u64) -> u64 {
        (self.segment() + self.snapshot(data) + PROBE_ALLOWANCE)
            .next_multiple_of(4 * MIB)
            .min(self.disk / QUOTA_DIVISOR)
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
            let data = limits.quota + history_bytes(limits.quota);
            let log = limits.log() + (EMPTY_SEGMENTS + limits.reserved_segments()) * limits.segment();
            let needed = data + log + limits.reserve(data) + limits.headroom(data);
            assert!(needed <= disk, "{needed} of {disk} bytes");
        }
    }
}
