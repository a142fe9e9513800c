//! Writes backup files atomically and verifies them.

use crate::{BackupError, Damage, Manifest, Passphrase, Reader, Totals};
use raftsman_util::atomic_file::{AtomicFile, Durability, PRIVATE_MODE};
use std::fs::File;
use std::io::{BufReader, BufWriter};
use std::path::{Path, PathBuf};

/// A backup that was written and read back.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WrittenBackup {
    pub manifest: Manifest,
    pub totals: Totals,
    /// The file size.
    pub bytes: u64,
}

/// Calls `write_content` on a temporary file beside `path`, syncs it, reads it back, and only then renames it. The file
/// is readable by its owner only, because it holds Secrets.
///
/// # Errors
///
/// `write_content` or the disk fails, or the file reads back differently. Any existing file at `path` is then left
/// unchanged.
pub fn write_file(
    path: &Path,
    passphrase: Option<&Passphrase>,
    write_content: impl FnOnce(BufWriter<File>) -> Result<(BufWriter<File>, Totals), BackupError>,
) -> Result<WrittenBackup, BackupError> {
    let temp_path = partial_path(path);
    let pending =
        AtomicFile::create_via(path, &temp_path, PRIVATE_MODE).map_err(BackupError::io("create the backup file"))?;
    let file = pending.file().try_clone().map_err(BackupError::io("create the backup file"))?;

    let (out, totals) = write_content(BufWriter::with_capacity(1 << 20, file))?;
    let file =
        out.into_inner().map_err(|error| BackupError::Io { what: "write the backup", source: error.into_error() })?;
    file.sync_all().map_err(BackupError::io("write the backup"))?;
    drop(file);

    let file = File::open(&temp_path).map_err(BackupError::io("read the backup back"))?;
    let mut reader = Reader::open(BufReader::with_capacity(1 << 20, file), passphrase)?;
    let read_back = reader.drain()?;
    if read_back != totals {
        return Err(BackupError::corrupt(0, Damage::ReadBack));
    }

    pending.commit(Durability::Durable).map_err(BackupError::io("move the backup file into place"))?;
    Ok(WrittenBackup { manifest: reader.manifest().clone(), totals, bytes: reader.bytes() })
}

/// `NAME.PID.part`, which the retention of scheduled backups recognizes as an unfinished file.
fn partial_path(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{}.part", std::process::id()));
    PathBuf::from(name)
}
