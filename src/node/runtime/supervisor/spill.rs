//! Keeps a record in memory while its disk is full.
//!
//! A pod frees its disk space only once it has ended, so the records that end it must need no disk space themselves. Space
//! set aside for them would not do: whatever fills the disk takes it as soon as it is freed, and on a copy-on-write file
//! system even an overwrite allocates.
//!
//! A spilled record replaces the one on disk for every reader, until a later write reaches the disk. A reboot loses it, as a
//! power cut would lose a write in progress.

use raftsman_util::atomic_file::{self, Durability, PRIVATE_MODE};
use std::fs::{self, DirBuilder};
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

/// On a tmpfs that agent and supervisors share, that only root can write, and that a reboot clears.
const SPILL_DIR: &str = "/run/raftsman-records";

/// Where the record at `path` is spilled.
pub(crate) fn location(path: &Path) -> PathBuf {
    let normalized: PathBuf = path.components().collect();

    Path::new(SPILL_DIR).join(crate::hex::sha256(normalized.as_os_str().as_encoded_bytes()))
}

pub(crate) fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(SPILL_DIR)?;

    atomic_file::write(&location(path), bytes, PRIVATE_MODE, Durability::Volatile)
}

/// Removes the spilled copy of the record at `path`, if there is one.
pub(crate) fn discard(path: &Path) {
    let _ = fs::remove_file(location(path));
}

/// Moves a spilled record to its disk. If that fails, it stays spilled. The record must have no other writer.
pub(crate) fn write_back(path: &Path) {
    let Ok(bytes) = fs::read(location(path)) else { return };

    if atomic_file::write(path, &bytes, PRIVATE_MODE, Durability::ContentOnly).is_ok() {
        discard(path);
    }
}

/// Whether the error means a lack of blocks, inodes or quota.
pub(crate) fn is_out_of_space(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Whether `directory` has no room for a record. It tries a write, because the free counts do not show quotas.
pub(crate) fn is_disk_full(directory: &Path) -> bool {
    let written = tempfile::tempfile_in(directory).and_then(|mut file| file.write_all(&[0; 4096]));

    written.is_err_and(|error| is_out_of_space(&error))
}
