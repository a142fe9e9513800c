//! Keeps a restore from taking the disk space below which the node evicts pods.

use crate::error::JobError;
use crate::on_path;
use raftsman_config::{KubeletConfig, Threshold};
use rustix::fs::statvfs;
use std::io;
use std::path::Path;
use std::time::Duration;

/// No notification tells of a disk that fills up.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A restore stops a fifth above a threshold, because it goes on writing between two measurements.
const MARGIN_DIVISOR: u64 = 5;

/// The hard eviction thresholds of the node's disk.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DiskReserve {
    bytes: Option<Threshold>,
    inodes: Option<Threshold>,
}

/// The bytes or inodes of a file system.
#[derive(Debug, Clone, Copy)]
struct Supply {
    available: u64,
    capacity: u64,
}

impl DiskReserve {
    pub(crate) fn new(kubelet: &KubeletConfig) -> Self {
        let thresholds = kubelet.hard_thresholds();
        let threshold = |signal: &str| thresholds.get(signal).and_then(|text| Threshold::parse(text));

        Self { bytes: threshold("nodefs.available"), inodes: threshold("nodefs.inodesFree") }
    }

    /// Fails unless the directory's file system has this much above the reserve.
    pub(crate) async fn check(self, directory: &Path, needed_bytes: u64) -> Result<(), JobError> {
        on_path(directory, move |directory| {
            let stat = statvfs(directory)?;
            let bytes = Supply {
                available: stat.f_bavail.saturating_mul(stat.f_frsize),
                capacity: stat.f_blocks.saturating_mul(stat.f_frsize),
            };
            self.admit(bytes, Supply { available: stat.f_favail, capacity: stat.f_files }, needed_bytes)
        })
        .await
    }

    /// Returns once the reserve is reached. Pods and other restores write to the same disk.
    pub(crate) async fn reached(self, directory: &Path) -> JobError {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            if let Err(error) = self.check(directory, 0).await {
                return error;
            }
        }
    }

    fn admit(self, bytes: Supply, inodes: Supply, needed_bytes: u64) -> io::Result<()> {
        let floor = |threshold: Option<Threshold>, supply: Supply| {
            let floor = threshold.map_or(0, |threshold| threshold.resolve(supply.capacity));
            floor.saturating_add(floor / MARGIN_DIVISOR)
        };
        let full = |what: String| {
            let message = format!("{what}; free space, or restore the claim on another node with --to and --to-node");
            Err(io::Error::new(io::ErrorKind::StorageFull, message))
        };

        let reserved = floor(self.bytes, bytes);
        if bytes.available < reserved.saturating_add(needed_bytes) {
            let [free, reserved] = [bytes.available, reserved].map(|bytes| bytes >> 20);
            return full(format!("the volume does not fit: {free} MiB are free, and {reserved} MiB must stay so"));
        }

        // Some file systems have no fixed number of inodes.
        if inodes.capacity > 0 && inodes.available < floor(self.inodes, inodes) {
            return full(format!("the volume does not fit: only {} inodes are free", inodes.available));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restore_stays_above_the_eviction_thresholds() {
        let reserve = DiskReserve::new(&KubeletConfig::default());
        let supply = |available| Supply { available, capacity: 1_000 };

        assert!(reserve.admit(supply(500), supply(60), 440).is_ok());
        assert!(reserve.admit(supply(500), supply(60), 441).is_err());
        assert!(reserve.admit(supply(500), supply(59), 0).is_err());
        assert!(reserve.admit(supply(500), Supply { available: 0, capacity: 0 }, 0).is_ok());
    }

    #[tokio::test]
    async fn a_running_restore_learns_that_the_reserve_is_reached() {
        let directory = tempfile::tempdir().unwrap();
        let reserve = DiskReserve { bytes: Some(Threshold::Percent(100.0)), inodes: None };

        let error = reserve.reached(directory.path()).await.to_string();

        assert!(error.contains("does not fit"), "{error}");
    }
}
