//! Safely enters a container's working directory. The path is untrusted, and this runs with full root privileges.

use crate::supervisor::userns::UserNamespace;
use libcontainer::oci_spec::runtime::Spec;
use nix::sys::stat::{Mode, mkdirat, umask};
use raftsman_sys as sys;
use std::ffi::OsStr;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::Path;

/// The messages continue the phrase `working directory "…"`.
#[derive(Debug, thiserror::Error)]
pub(super) enum EnterError {
    #[error("cannot be created or opened: {0}")]
    Open(#[source] io::Error),
    #[error("cannot be opened: it contains a symlink loop, or a /proc magic link, which may lead out of the container")]
    UnsafeLink,
    #[error("is outside of the container's root file system")]
    Outside,
}

impl From<io::Error> for EnterError {
    fn from(error: io::Error) -> Self {
        match error.raw_os_error() {
            Some(libc::ELOOP) => Self::UnsafeLink,
            _ => Self::Open(error),
        }
    }
}

/// Enters the directory, creating it if missing. Symlinks resolve only inside the container's root. Magic links of
/// /proc, which lead to other roots and open descriptors, are rejected.
pub(super) fn enter(path: &str) -> Result<(), EnterError> {
    let root = OpenOptions::new().read(true).custom_flags(libc::O_PATH | libc::O_DIRECTORY).open("/")?;
    let directory = open(&root, Path::new(path), give_to_root)?;
    nix::unistd::fchdir(&directory).map_err(io::Error::from)?;
    // A directory that was concurrently moved out of its mount is unreachable from the root.
    if sys::cwd_is_below_root()? { Ok(()) } else { Err(EnterError::Outside) }
}

/// Creates the directory in the mounted root file system of `bundle`, if that will be read-only when [`enter`] runs.
/// Symlinks resolve only inside that root.
pub(super) fn create_in_read_only_root(bundle: &Path, path: &Path, users: Option<&UserNamespace>) -> io::Result<()> {
    if path.parent().is_none() {
        return Ok(());
    }

    let spec: Spec = serde_json::from_slice(&std::fs::read(bundle.join("config.json"))?)?;
    let is_read_only = spec.root().as_ref().is_some_and(|root| root.readonly() == Some(true));
    let is_in_volume = spec.mounts().iter().flatten().any(|mount| path.starts_with(mount.destination()));
    if !is_read_only || is_in_volume {
        return Ok(());
    }

    let root = File::open(bundle.join("rootfs"))?;
    let create = || open(&root, path, |_, _| {}).map(drop);

    // The supervisor is single-threaded, so the mask affects nothing else.
    let previous_mask = umask(Mode::empty());
    // The path may resolve only once the volumes are mounted. If it does not, `enter` reports the error.
    let _ = match users {
        // The pod's root user must own the directories, to create mount points in them.
        Some(users) => users.as_root(create),
        None => create(),
    };
    umask(previous_mask);

    Ok(())
}

/// Gives a directory that was just created as the container's user to root, as runc leaves it. The group of a set-group-ID
/// parent stays. A file system that refuses, such as NFS with `root_squash`, keeps the user as the owner.
fn give_to_root(parent: &OwnedFd, name: &OsStr) {
    // Another container may have replaced the entry.
    let flags = libc::O_DIRECTORY | libc::O_NOFOLLOW | libc::O_CLOEXEC;
    let Ok(directory) = sys::open_in_root(parent, Path::new(name), flags).map(File::from) else { return };

    let inherits_group = directory.metadata().is_ok_and(|metadata| metadata.mode() & libc::S_ISGID != 0);
    let _ = fchown(&directory, Some(0), (!inherits_group).then_some(0));
}

/// Opens a directory, and calls `on_created` with the parent and the name of each one that it has to create.
fn open(root: &File, path: &Path, on_created: fn(&OwnedFd, &OsStr)) -> io::Result<OwnedFd> {
    let flags = libc::O_PATH | libc::O_DIRECTORY;
    match (sys::open_in_root(root, path, flags), path.parent()) {
        (Err(error), Some(parent)) if error.kind() == io::ErrorKind::NotFound => {
            let parent = open(root, parent, on_created)?;
            // A path without a file name ends in "..", which exists once its parent does.
            if let Some(name) = path.file_name() {
                match mkdirat(&parent, name, Mode::from_bits_truncate(0o755)) {
                    Ok(()) => on_created(&parent, name),
                    // A dangling symlink, or created concurrently.
                    Err(nix::Error::EEXIST) => {}
                    Err(error) => return Err(error.into()),
                }
            }

            sys::open_in_root(root, path, flags)
        }
        (opened, _) => opened,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::sched::{CloneFlags, unshare};
    use std::fs;
    use std::os::unix::fs::symlink;

    /// Runs `run` on a new thread chrooted to `root`.
    fn in_root(root: &Path, run: impl FnOnce() + Send + 'static) {
        let root = root.to_owned();
        let thread = std::thread::spawn(move || {
            unshare(CloneFlags::CLONE_FS).unwrap();
            nix::unistd::chroot(&root).unwrap();
            run();
        });
        thread.join().unwrap();
    }

    #[test]
    fn creates_directories_and_confines_symlinks() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("srv")).unwrap();
        symlink("/srv", dir.path().join("link")).unwrap();
        symlink("../../..", dir.path().join("srv/up")).unwrap();
        symlink("/nothing", dir.path().join("lost")).unwrap();
        symlink("/round", dir.path().join("round")).unwrap();

        in_root(dir.path(), || {
            for (path, expected) in [
                ("/", "/"),
                ("/srv", "/srv"),
                ("/link/new/one", "/srv/new/one"),
                ("/a/b/../c", "/a/c"),
                ("/srv/up", "/"),
            ] {
                enter(path).unwrap();
                assert_eq!(std::env::current_dir().unwrap().to_str(), Some(expected), "{path}");
            }

            assert!(matches!(enter("/lost"), Err(EnterError::Open(_))));
            assert!(matches!(enter("/round"), Err(EnterError::UnsafeLink)));
        });

        assert!(dir.path().join("srv/new/one").is_dir() && !dir.path().join("nothing").exists());
    }

    #[test]
    fn detects_cwd_outside_root() {
        let dir = tempfile::tempdir().unwrap();
        in_root(dir.path(), || {
            // chroot does not change the working directory.
            assert!(!sys::cwd_is_below_root().unwrap());
            enter("/").unwrap();
            assert!(sys::cwd_is_below_root().unwrap());
        });
    }
}
