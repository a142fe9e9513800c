//! Disk usage of a member's files.

use crate::files::Tree;
use std::io;

/// The data subdirectories; the log comes first.
const DIRECTORIES: [&str; 4] = ["log", "state", "snapshots", "incoming"];

/// Bytes per directory as last measured, so that serving metrics never waits for the disk.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Sizes([u64; DIRECTORIES.len()]);

impl Sizes {
    pub(crate) fn measure(tree: &dyn Tree) -> io::Result<Self> {
        let mut sizes = Self::default();
        for (size, name) in sizes.0.iter_mut().zip(DIRECTORIES) {
            *size = tree.total_bytes(name)?;
        }
        Ok(sizes)
    }

    pub(crate) fn log(self) -> u64 {
        self.0[0]
    }

    pub(crate) fn state(self) -> u64 {
        self.0[1]
    }

    pub(crate) fn snapshots(self) -> u64 {
        self.0[2]
    }

    pub(crate) fn by_directory(self) -> impl Iterator<Item = (&'static str, u64)> {
        DIRECTORIES.into_iter().zip(self.0)
    }
}
