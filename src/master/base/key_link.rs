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

/// Docker and Podman create these. With some storage drivers, a container's layer looks like an ordinary disk.
const CONTAINER_MARKERS: [&str; 2] = ["/.dockerenv", "/run/.containerenv"];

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
    let is_on_other_device = fs::metadata(existing)?.dev() != fs::metadata(origin)?.dev();

    let is_container = CONTAINER_MARKERS.iter().any(|marker| Path::new(marker).exists());
    let leaves_volume = is_container && is_on_root_mount(existing)? && !is_on_root_mount(origin)?;

    if (is_volatile && is_on_other_device) || leaves_volume {
        return Err(io::Error::other("it is on a tmpfs or in a container's layer; mount a volume there"));
    }

    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;

    // The new directory must survive a power cut before a link leads into it.
    File::open(existing)?.sync_all()
}

fn is_on_root_mount(path: &Path) -> io::Result<bool> {
    let path = path.canonicalize()?;

    Ok(!path.ancestors().any(|dir| dir.parent().is_some() && raftsman_sys::is_mount_point(dir)))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_to_another_mount_leaves_the_root_mount() {
        let root = tempfile::tempdir().unwrap();
        let link = root.path().join("data");
        std::os::unix::fs::symlink("/proc/self", &link).unwrap();

        assert!(is_on_root_mount(Path::new("/")).unwrap());
        assert!(!is_on_root_mount(&link).unwrap());
    }

    #[test]
    fn interrupted_move_is_completed() {
        let root = tempfile::tempdir().unwrap();
        let (path, dir) = (root.path().join("pki/disk.key"), root.path().join("keys"));
        write_key_file(&path, "key").unwrap();
        write_key_file(&dir.join("disk.key"), "key").unwrap();
        std::os::unix::fs::symlink(dir.join("disk.key"), with_suffix(&path, "link")).unwrap();

        move_and_link(&path, &dir).unwrap();

        assert_eq!(fs::read_link(&path).unwrap(), dir.join("disk.key"));
        assert_eq!(fs::read_to_string(&path).unwrap(), "key");
    }
}
