//! Direct I/O: a durable write that bypasses the page cache takes one disk request instead of a copy, a write and a
//! flush.

use rustix::fs::OFlags;
use std::fs;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::sync::OnceLock;

/// A second descriptor of a file, lazily opened with `O_DIRECT` and `O_DSYNC`.
#[derive(Debug, Default)]
pub(super) struct DirectWriter(OnceLock<Option<fs::File>>);

impl DirectWriter {
    /// Writes durably. Returns `false` if the file system lacks direct I/O, or the buffer or offset is misaligned.
    pub(super) fn write(&self, file: &fs::File, path: &Path, from: &[u8], offset: u64) -> io::Result<bool> {
        let Some(direct) = self.0.get_or_init(|| open(file, path).ok()) else { return Ok(false) };
        match direct.write_all_at(from, offset) {
            Ok(()) => Ok(true),
            // Nothing was written.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(false),
            Err(error) => Err(error),
        }
    }
}

fn open(file: &fs::File, path: &Path) -> io::Result<fs::File> {
    let flags = i32::try_from((OFlags::DIRECT | OFlags::DSYNC).bits()).map_err(io::Error::other)?;
    let direct = fs::OpenOptions::new().write(true).custom_flags(flags).open(path)?;
    let original = file.metadata()?;
    let reopened = direct.metadata()?;
    // The path may refer to another file by now.
    if (original.dev(), original.ino()) == (reopened.dev(), reopened.ino()) {
        Ok(direct)
    } else {
        Err(io::ErrorKind::NotFound.into())
    }
}
