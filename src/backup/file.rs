//! Writes backup files atomically and verifies them.

use crate::{BackupError, Manifest, Passphrase, Reader, Totals};
use std::fs::{File, OpenOptions};
use std::io::{BufReader, BufWriter};
use std::os::unix::fs::OpenOptionsExt;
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
    let temp = TempFile::beside(path);
    // Never reuse an existing file or link, which would keep its owner and mode. If removal fails, so does the creation
    // below.
    let _ = std::fs::remove_file(&temp.0);
    let file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&temp.0)
        .map_err(BackupError::io("create the backup file"))?;
    let (out, totals) = write_content(BufWriter::with_capacity(1 << 20, file))?;
    let file =
        out.into_inner().map_err(|error| BackupError::Io { what: "write the backup", source: error.into_error() })?;
    file.sync_all().map_err(BackupError::io("write the backup"))?;
    drop(file);
    let file = File::open(&temp.0).map_err(BackupError::io("read the backup back"))?;
    let mut reader = Reader::open(BufReader::with_capacity(1 << 20, file), passphrase)?;
    let found = reader.drain()?;
    if found != totals {
        return Err(BackupError::Corrupt {
            block: 0,
            what: "the content read back differs from what was written".into(),
        });
    }
    std::fs::rename(&temp.0, path).map_err(BackupError::io("rename the backup file"))?;
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    File::open(parent).and_then(|dir| dir.sync_all()).map_err(BackupError::io("sync the backup directory"))?;
    Ok(WrittenBackup { manifest: reader.manifest().clone(), totals, bytes: reader.bytes() })
}

/// Removes the file on drop unless it was renamed.
struct TempFile(PathBuf);

impl TempFile {
    fn beside(path: &Path) -> Self {
        let mut name = path.as_os_str().to_owned();
        name.push(format!(".{}.part", std::process::id()));
        Self(PathBuf::from(name))
    }
}

impl Drop for TempFile {
    fn drop(&mut self) {
        // Gone already if it was renamed.
        let _ = std::fs::remove_file(&self.0);
    }
}
