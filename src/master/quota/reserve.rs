//! The reserve file: disk space set aside so that a master whose disk has filled up can start again and serve deletes.

use crate::limits::Limits;
use crate::machine::DiskSpace;
use std::fs::OpenOptions;
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

/// The file `reserve` in the store's directory.
#[derive(Debug, Clone)]
pub struct Reserve {
    directory: PathBuf,
    limits: Limits,
}

impl Reserve {
    pub fn new(directory: &Path, limits: Limits) -> Self {
        Self { directory: directory.to_owned(), limits }
    }

    fn path(&self) -> PathBuf {
        self.directory.join("reserve")
    }

    /// Frees the reserve if the disk is low. Call it before the store opens. Blocks.
    ///
    /// It is not freed while the master runs, because whatever fills the disk would take that space too.
    pub fn release_if_needed(&self) {
        if let Some(disk) = DiskSpace::from_path(&self.directory) {
            self.release_at(disk.free);
        }
    }

    fn release_at(&self, free: u64) {
        if free >= self.limits.headroom(self.limits.quota) {
            return;
        }
        match std::fs::remove_file(self.path()) {
            Ok(()) => tracing::warn!(free, "the store's disk is nearly full; released the reserve file"),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => tracing::warn!(%error, "cannot release the store's reserve file"),
        }
    }

    /// Sizes the file for `data` bytes of objects and history, but never grows it into the disk's headroom. Blocks.
    pub(crate) fn maintain(&self, data: u64, free: u64) -> io::Result<()> {
        let size = std::fs::metadata(self.path()).map_or(0, |metadata| metadata.len());
        let wanted = self.limits.reserve(data);
        let too_large = size > 2 * wanted || size > self.limits.reserve(u64::MAX);
        let can_grow = size < wanted && free >= wanted - size + self.limits.headroom(data) / 4 * 5;
        if !too_large && !can_grow {
            return Ok(());
        }

        let file = OpenOptions::new().write(true).create(true).truncate(false).open(self.path())?;
        if too_large {
            return file.set_len(wanted);
        }
        Ok(nix::fcntl::posix_fallocate(file.as_raw_fd(), 0, wanted.try_into().map_err(io::Error::other)?)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::MIB;
    use std::os::unix::fs::MetadataExt;

    #[test]
    fn the_reserve_takes_real_space_and_is_released_only_on_a_full_disk() {
        let directory = tempfile::tempdir().unwrap();
        let reserve = Reserve::new(directory.path(), Limits::new(128 * MIB, u64::MAX, None));
        let allocated = || std::fs::metadata(reserve.path()).map_or(0, |metadata| metadata.blocks() * 512 / MIB);

        reserve.maintain(MIB, 100 * MIB).unwrap();
        assert_eq!(allocated(), 8);

        reserve.release_at(100 * MIB);
        reserve.maintain(16 * MIB, 0).unwrap();
        assert_eq!(allocated(), 8, "a running master keeps it");

        reserve.release_at(MIB);
        reserve.maintain(MIB, 9 * MIB).unwrap();
        assert_eq!(allocated(), 0, "released space must stay free");

        reserve.maintain(16 * MIB, 100 * MIB).unwrap();
        assert_eq!(allocated(), 16);
    }
}
