//! Key files that lie outside `dataDir`, with a symlink in a `pki.dir` inside it.
//!
//! The link keeps a key at its documented path, and valid when `dataDir` or `pki.dir` changes. It also makes the move atomic:
//! at any time the path leads to a complete key.

use nix::sys::statfs::{OVERLAYFS_SUPER_MAGIC, TMPFS_MAGIC, statfs};
use parking_lot::Mutex;
use raftsman_pki::{PkiError, write_private};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

/// Held during writes and moves. Otherwise a move could replace a new key with a link to the previous one.
static CHANGING: Mutex<()> = Mutex::new(());

/// Replaces a key file, or its target if it is a symlink.
///
/// # Errors
/// The file cannot be written.
pub fn write_key_file(path: &Path, text: &str) -> Result<(), PkiError> {
    let _changing = CHANGING.lock();
    let target = fs::read_link(path).map_or_else(|_| path.to_owned(), |target| path.with_file_name(target));

    write_private(&target, text)
}

/// Moves the key at `path` into `dir`, and leaves a link. A key that does not exist yet becomes an empty file. Does nothing
/// if `path` is a link already.
pub(crate) fn move_and_link(path: &Path, dir: &Path) -> io::Result<()> {
    let _changing = CHANGING.lock();
    if path.is_symlink() {
        return Ok(());
    }
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
        return Err(ErrorKind::InvalidInput.into());
    };

    let text = read_if_present(path)?.unwrap_or_default();
    create_key_dir(dir, parent)?;
    let target = free_name(&dir.join(name), &text)?;
    write_private(&target, &text).map_err(io::Error::other)?;

    let link = with_suffix(path, "link");
    // An interrupted move may have left it.
    let _ = fs::remove_file(&link);
    std::os::unix::fs::symlink(std::path::absolute(target)?, &link)?;
    fs::rename(&link, path)?;

    File::open(parent)?.sync_all()
}

/// Refuses a place that may not last as long as `origin`, as in a container whose only volume is `dataDir`.
fn create_key_dir(dir: &Path, origin: &Path) -> io::Result<()> {
    let existing = dir.ancestors().find(|ancestor| ancestor.exists()).unwrap_or(Path::new("."));
    let is_volatile = [TMPFS_MAGIC, OVERLAYFS_SUPER_MAGIC].contains(&statfs(existing)?.filesystem_type());
    if is_volatile && fs::metadata(existing)?.dev() != fs::metadata(origin)?.dev() {
        return Err(io::Error::other("it is on a tmpfs or in a container's layer; mount a volume there"));
    }

    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;

    // The new directory must survive a power cut before a link leads into it.
    File::open(existing)?.sync_all()
}

/// `preferred`, with a number if that holds another key: it may still open a data directory that was set aside.
fn free_name(preferred: &Path, text: &str) -> io::Result<PathBuf> {
    let mut candidate = preferred.to_owned();
    let mut number = 1_u32;

    // An empty file belongs to another link, which has yet to write its key.
    while read_if_present(&candidate)?.is_some_and(|existing| existing.is_empty() || existing != text) {
        number += 1;
        candidate = with_suffix(preferred, &number.to_string());
    }

    Ok(candidate)
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{suffix}"));

    name.into()
}

fn read_if_present(path: &Path) -> io::Result<Option<String>> {
    match fs::read_to_string(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
