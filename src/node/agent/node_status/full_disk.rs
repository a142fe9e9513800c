//! Reports a full disk in an annotation of the Node, for the cluster's list of problems.
//!
//! `DiskPressure` cannot say this: it is never set on a node without eviction thresholds, as in a local cluster.

use futures::StreamExt as _;
use futures::stream::BoxStream;
use k8s_openapi::api::core::v1::Node;
use nix::sys::statvfs::statvfs;
use raftsman_api::problems::FULL_DISK_ANNOTATION;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The kernel has no notification for free space.
const POLL_INTERVAL: Duration = Duration::from_secs(3);
const MIN_FREE_BYTES: u64 = 16 << 20;
const MIN_FREE_INODES: u64 = 16;

#[derive(Clone, Copy)]
struct FreeSpace {
    bytes: u64,
    /// `None` on a file system without a fixed number of inodes.
    inodes: Option<u64>,
}

impl FreeSpace {
    fn measure(directory: &Path) -> Option<Self> {
        let disk = statvfs(directory).ok().filter(|disk| disk.blocks() > 0)?;

        Some(Self {
            bytes: disk.blocks_available().saturating_mul(disk.fragment_size()),
            inodes: (disk.files() > 0).then(|| disk.files_available()),
        })
    }

    /// A full disk must regain twice the minimum, because each change is a write on the masters.
    fn is_full(self, was_full: bool) -> bool {
        let factor = if was_full { 2 } else { 1 };

        self.bytes < factor * MIN_FREE_BYTES || self.inodes.is_some_and(|free| free < factor * MIN_FREE_INODES)
    }
}

pub struct FullDiskReport {
    directory: PathBuf,
    measurements: BoxStream<'static, Option<FreeSpace>>,
    is_full: bool,
}

impl FullDiskReport {
    pub fn new(directory: &Path) -> Self {
        let measurements =
            futures::stream::unfold((directory.to_owned(), Duration::ZERO), |(path, delay)| async move {
                tokio::time::sleep(delay).await;

                let measured_path = path.clone();
                let space = tokio::task::spawn_blocking(move || FreeSpace::measure(&measured_path)).await;
                Some((space.ok().flatten(), (path, POLL_INTERVAL)))
            });

        Self { directory: directory.to_owned(), measurements: measurements.boxed(), is_full: false }
    }

    /// An empty value makes the masters remove the annotation.
    pub fn set_annotation(&self, node: &mut Node) {
        let directory = if self.is_full { self.directory.display().to_string() } else { String::new() };

        node.metadata.annotations.get_or_insert_default().insert(FULL_DISK_ANNOTATION.to_owned(), directory);
    }

    /// Returns when the Node should be reported again. Cancel-safe.
    pub async fn changed(&mut self) {
        while let Some(space) = self.measurements.next().await {
            if space.is_some_and(|space| space.is_full(self.is_full) != self.is_full) {
                self.is_full = !self.is_full;
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_full_without_bytes_or_inodes_until_it_has_a_margin() {
        let barely_enough = FreeSpace { bytes: MIN_FREE_BYTES, inodes: None };

        assert!(!barely_enough.is_full(false) && barely_enough.is_full(true));
        assert!(FreeSpace { bytes: 0, inodes: None }.is_full(false));
        assert!(FreeSpace { bytes: 1 << 40, inodes: Some(0) }.is_full(false));
    }
}
