//! The directory of a master's scheduled backups, and the disk space that they may take. All methods block.

use crate::error::{FileError, LocalError};
use raftsman_config::HostConfig;
use raftsman_master_quota::{DiskSpace, Limits};
use std::fs::{DirBuilder, File};
use std::io::{self, BufWriter, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::PathBuf;
use tokio_util::sync::CancellationToken;

/// The default directory takes at most this fraction of its file system.
const DISK_SHARE_DIVISOR: u64 = 10;

/// The file is synced, and free space is measured again, after this many bytes.
const MEASUREMENT_BYTES: u64 = 1 << 20;

#[derive(Debug, Clone)]
pub(crate) struct Directory {
    pub(crate) path: PathBuf,
    /// It is `backup.dir`, which masters may share.
    pub(crate) is_configured: bool,
    store: PathBuf,
    limits: Limits,
}

impl Directory {
    pub(crate) fn new(config: &HostConfig, configured: Option<PathBuf>, limits: Limits) -> Self {
        let is_configured = configured.is_some();
        let path = configured.unwrap_or_else(|| config.data_dir.join("backups"));
        Self { path, is_configured, store: config.data_dir.join("store"), limits }
    }

    /// Creates the directory if needed, and returns the names and sizes of its entries.
    pub(crate) fn list(&self) -> io::Result<Vec<(String, u64)>> {
        DirBuilder::new().recursive(true).mode(if self.is_configured { 0o777 } else { 0o700 }).create(&self.path)?;
        let mut files = Vec::new();
        for entry in std::fs::read_dir(&self.path)? {
            let entry = entry?;
            // Skip non-UTF-8 names, which cannot be backups.
            if let Ok(name) = entry.file_name().into_string() {
                files.push((name, entry.metadata().map_or(0, |metadata| metadata.len())));
            }
        }
        Ok(files)
    }

    /// A file that cannot be read may be one.
    pub(crate) fn may_be_backup(&self, name: &str) -> bool {
        File::open(self.path.join(name)).and_then(raftsman_backup::is_backup).unwrap_or(true)
    }

    pub(crate) fn delete(&self, names: &[String]) -> Result<(), LocalError> {
        let mut failed = Vec::new();
        for path in names.iter().map(|name| self.path.join(name)) {
            match std::fs::remove_file(&path) {
                Ok(()) => tracing::info!(file = %path.display(), "removed an old scheduled backup"),
                // Another master that shares the directory removed it first.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(source) => failed.push(FileError { path, source }),
            }
        }
        if failed.is_empty() { Ok(()) } else { Err(LocalError::Delete(failed)) }
    }

    /// The limit on the total size of the backups.
    pub(crate) fn max_bytes(&self) -> u64 {
        let disk = DiskSpace::from_path(&self.path).filter(|_| !self.is_configured);
        disk.map_or(u64::MAX, |disk| disk.total / DISK_SHARE_DIVISOR)
    }

    /// The free space that a backup must leave for a store with `data` bytes of objects and history.
    pub(crate) fn free_space_floor(&self, data: u64) -> FreeSpaceFloor {
        let device = |path: &PathBuf| std::fs::metadata(path).ok().map(|metadata| metadata.dev());
        // Subvolumes of one pool have different device numbers, so the default directory always counts as shared.
        let shares_disk = !self.is_configured || device(&self.path) == device(&self.store);
        FreeSpaceFloor { path: self.path.clone(), bytes: if shares_disk { self.limits.backup_floor(data) } else { 0 } }
    }
}

#[derive(Debug, Clone)]
pub(crate) struct FreeSpaceFloor {
    path: PathBuf,
    bytes: u64,
}

impl FreeSpaceFloor {
    /// Fails if writing `bytes` would leave too little.
    pub(crate) fn check(&self, bytes: u64) -> io::Result<()> {
        match DiskSpace::from_path(&self.path) {
            Some(disk) if self.bytes > 0 && disk.free < self.bytes.saturating_add(bytes) => {
                let free = disk.free >> 20;
                let floor = self.bytes >> 20;
                let message = format!(
                    "the disk has {free} MiB free, and a backup must leave {floor} MiB for the store; free space, or set \
                     backup.dir to another disk, with backup.passphraseFile"
                );
                Err(io::Error::new(ErrorKind::StorageFull, message))
            }
            _ => Ok(()),
        }
    }
}

/// Fails a write that would go below the floor, or that would delay a shutdown.
///
/// It syncs as it goes. All masters write at about the same time, and one large sync would stall all their Raft logs.
pub(crate) struct GuardedWriter {
    pub(crate) inner: BufWriter<File>,
    floor: FreeSpaceFloor,
    cancel: CancellationToken,
    /// The bytes that may be written before free space is measured again.
    credit: u64,
}

impl GuardedWriter {
    pub(crate) fn new(inner: BufWriter<File>, floor: FreeSpaceFloor, cancel: CancellationToken) -> Self {
        Self { inner, floor, cancel, credit: 0 }
    }
}

impl Write for GuardedWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let length = bytes.len() as u64;
        if self.credit < length {
            if self.cancel.is_cancelled() {
                return Err(io::Error::other("the master is stopping"));
            }

            self.inner.flush()?;
            self.inner.get_ref().sync_data()?;
            self.credit = length.max(MEASUREMENT_BYTES);
            self.floor.check(self.credit)?;
        }

        self.credit -= length;
        self.inner.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writer_stops_at_the_floor_and_on_shutdown() {
        let directory = tempfile::tempdir().unwrap();
        let floor = |bytes| FreeSpaceFloor { path: directory.path().to_owned(), bytes };
        let cancel = CancellationToken::new();
        let file = || BufWriter::new(tempfile::tempfile().unwrap());
        let mut writer = GuardedWriter::new(file(), floor(1), cancel.clone());
        let chunk = vec![0; 1 << 20];
        writer.write_all(&chunk).unwrap();
        writer.floor = floor(u64::MAX);
        assert_eq!(writer.write_all(&chunk).unwrap_err().kind(), ErrorKind::StorageFull);
        cancel.cancel();
        assert!(GuardedWriter::new(file(), floor(1), cancel).write_all(&chunk).is_err());
    }
}
