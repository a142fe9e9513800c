//! Key files that lie outside `dataDir`, with a symlink inside it.
//!
//! The link keeps a key at its documented path, and valid when `dataDir` or `pki.dir` changes. It also makes the move atomic:
//! at any time the path leads to a complete key.

use crate::{PkiError, files};
use nix::sys::statfs::{OVERLAYFS_SUPER_MAGIC, TMPFS_MAGIC, statfs};
use parking_lot::Mutex;
use raftsman_config::{HostConfig, Role, key_dir_beside};
use raftsman_util::atomic_file::PRIVATE_MODE;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

/// Held during writes and moves. Otherwise a move could replace a new key with a link to the previous one.
static CHANGING: Mutex<()> = Mutex::new(());

/// Docker and Podman create these. With some storage drivers, a container's layer looks like an ordinary disk.
const CONTAINER_MARKERS: [&str; 2] = ["/.dockerenv", "/run/.containerenv"];

/// What the link of a key that does not exist yet leads to. Either way, the key is never written into `dataDir`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MissingKey {
    /// An empty file, which reserves the name.
    EmptyFile,
    /// Nothing, for a key whose absence makes its host fetch or create it.
    DanglingLink,
}

/// Replaces a key file, or its target if it is a symlink.
///
/// # Errors
/// The file cannot be written.
pub fn write_key_file(path: &Path, key: impl AsRef<[u8]>) -> Result<(), PkiError> {
    let _changing = CHANGING.lock();
    let target = fs::read_link(path).map_or_else(|_| path.to_owned(), |target| path.with_file_name(target));

    files::write(&target, key.as_ref(), PRIVATE_MODE)
}

/// Moves the keys with which a host authenticates, and a master signs, out of `dataDir`, if `pki.dir` is inside it. Release
/// 0.2.0 would bring them back with its next write. Blocks.
///
/// # Errors
/// As [`move_and_link`].
pub fn move_credential_keys(config: &HostConfig) -> io::Result<()> {
    if !config.has_pki_in_data_dir() {
        return Ok(());
    }

    let is_master = config.roles.contains(&Role::Master);
    let names: &[&str] = if is_master { &["host.key", "ca.key", "sa.key"] } else { &["host.key"] };
    let dir = key_dir_beside(&config.data_dir);

    names.iter().try_for_each(|name| move_and_link(&config.pki.dir.join(name), &dir, MissingKey::DanglingLink))
}

/// Moves the key at `path` into `dir`, and leaves a link. Does nothing if `path` is a link already.
///
/// # Errors
/// `dir` is not writable or not persistent. The key then works where it is.
pub fn move_and_link(path: &Path, dir: &Path, missing: MissingKey) -> io::Result<()> {
    let _changing = CHANGING.lock();

    replace_with_link(path, dir, missing)
        .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", dir.display())))
}

fn replace_with_link(path: &Path, dir: &Path, missing: MissingKey) -> io::Result<()> {
    if path.is_symlink() {
        return Ok(());
    }
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
        return Err(ErrorKind::InvalidInput.into());
    };

    let key = read_if_present(path)?.or_else(|| (missing == MissingKey::EmptyFile).then(Vec::new));
    create_key_dir(dir, parent)?;
    let target = free_name(&dir.join(name), key.as_deref().unwrap_or_default())?;
    if let Some(key) = &key {
        files::write(&target, key, PRIVATE_MODE).map_err(io::Error::other)?;
    }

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
fn free_name(preferred: &Path, key: &[u8]) -> io::Result<PathBuf> {
    let mut candidate = preferred.to_owned();
    let mut number = 1_u32;

    // An empty file belongs to another link, which has yet to write its key.
    while read_if_present(&candidate)?.is_some_and(|existing| existing.is_empty() || existing != key) {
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

fn read_if_present(path: &Path) -> io::Result<Option<Vec<u8>>> {
    match fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{CaKeys, CertificateAuthority, Pems};

    fn config(root: &Path, role: &str, pki_dir: &str) -> HostConfig {
        let config = serde_json::json!({
            "cluster": "c", "clusterId": "c", "name": "h", "roles": [role], "address": "192.0.2.1", "masters": [],
            "dataDir": root.join("data"), "pki": { "dir": root.join(pki_dir) },
        });

        HostConfig::parse(config.to_string().as_bytes()).unwrap()
    }

    /// The names in `pki.dir`, each with whether it is a link.
    fn listing(config: &HostConfig) -> Vec<(String, bool)> {
        let entries = fs::read_dir(&config.pki.dir).unwrap().map(Result::unwrap);
        let mut listing: Vec<_> =
            entries.map(|entry| (entry.file_name().into_string().unwrap(), entry.path().is_symlink())).collect();
        listing.sort();

        listing
    }

    fn join(config: &HostConfig) {
        for name in ["ca.crt", "host.crt", "host.key"] {
            write_key_file(&config.pki.dir.join(name), name).unwrap();
        }
    }

    #[test]
    fn a_nodes_key_leaves_only_a_pki_dir_inside_the_data_dir() {
        for (pki_dir, is_link) in [("data/pki", true), ("etc/pki", false)] {
            let root = tempfile::tempdir().unwrap();
            let config = config(root.path(), "node", pki_dir);
            join(&config);

            move_credential_keys(&config).unwrap();

            let expected = [("ca.crt", false), ("host.crt", false), ("host.key", is_link)];
            assert_eq!(listing(&config), expected.map(|(name, is_link)| (name.to_owned(), is_link)));
            assert_eq!(Pems::read(&config.pki).unwrap().key, "host.key");
        }
    }

    #[test]
    fn keys_that_a_master_fetches_or_rotates_later_stay_out_of_the_data_dir() {
        let root = tempfile::tempdir().unwrap();
        let config = config(root.path(), "master", "data/pki");
        join(&config);

        move_credential_keys(&config).unwrap();
        assert!(!config.pki.dir.join("ca.key").exists(), "the master must still fetch it");

        for _ in 0..2 {
            let ca = CertificateAuthority::generate("c").unwrap();
            ca.keys().write(&config.pki.dir).unwrap();
            move_credential_keys(&config).unwrap();

            let moved = CaKeys::read(&root.path().join("data.keys")).unwrap();
            assert!(moved.pems().eq(ca.keys().pems()));
        }

        assert!(listing(&config).iter().all(|(name, is_link)| *is_link == name.ends_with("key")));
    }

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

        move_and_link(&path, &dir, MissingKey::EmptyFile).unwrap();

        assert_eq!(fs::read_link(&path).unwrap(), dir.join("disk.key"));
        assert_eq!(fs::read_to_string(&path).unwrap(), "key");
    }
}
