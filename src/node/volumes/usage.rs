//! Measures a directory's disk usage, like `du`.

use std::collections::HashSet;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Usage {
    /// Bytes on disk of the visited entries.
    pub bytes: u64,
    /// The number of files and directories visited.
    pub entries: u64,
    /// False if the walk stopped early.
    pub complete: bool,
}

/// Sums the blocks under `dir` on its own file system, stopping once `max_bytes` is exceeded or `max_entries` were
/// visited. Symlinks are not followed, and hard links count once. Blocks.
///
/// # Errors
///
/// `dir` itself cannot be read. Entries that vanish during the walk are skipped.
pub fn usage(dir: &Path, max_bytes: u64, max_entries: usize) -> io::Result<Usage> {
    let root = fs::symlink_metadata(dir)?;
    let mut total = Usage { bytes: allocated_bytes(&root), entries: 1, complete: true };
    if root.is_file() {
        return Ok(total);
    }

    let mut seen = HashSet::new();
    let mut remaining = max_entries;
    let mut stack = vec![fs::read_dir(dir)?];
    while let Some(entries) = stack.last_mut() {
        let Some(entry) = entries.next() else {
            stack.pop();
            continue;
        };

        if remaining == 0 || total.bytes > max_bytes {
            return Ok(Usage { complete: false, ..total });
        }
        remaining -= 1;

        let Ok(entry) = entry else { continue };
        let Ok(metadata) = entry.metadata() else { continue };
        if metadata.dev() != root.dev() || (metadata.nlink() > 1 && !metadata.is_dir() && !seen.insert(metadata.ino()))
        {
            continue;
        }

        total.bytes = total.bytes.saturating_add(allocated_bytes(&metadata));
        total.entries += 1;
        if metadata.is_dir() {
            match fs::read_dir(entry.path()) {
                Ok(entries) => stack.push(entries),
                // Files below a path longer than `PATH_MAX` cannot be counted.
                Err(error) => total.complete &= error.kind() != io::ErrorKind::InvalidFilename,
            }
        }
    }

    Ok(total)
}

/// `st_blocks` counts 512-byte units regardless of the file system's block size (stat(2)).
fn allocated_bytes(metadata: &fs::Metadata) -> u64 {
    metadata.blocks().saturating_mul(512)
}
