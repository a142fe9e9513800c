//! Bidirectional mount propagation (`mountPropagation: Bidirectional`).
//!
//! The supervisor's mount namespace receives the host's mounts but propagates nothing back. For a bidirectional volume,
//! the host's own mount is cloned from the host's namespace and mounted over the local copy.

use nix::sched::{CloneFlags, setns};
use raftsman_sys as sys;
use std::fs::File;
use std::io;
use std::path::Path;

/// Opens this process's mount namespace.
pub(crate) fn open_mount_namespace() -> io::Result<File> {
    File::open("/proc/self/ns/mnt")
}

/// Makes mounts at or below `path` propagate both ways between this namespace and the host's.
pub(crate) fn share(host: &File, path: &Path) -> io::Result<()> {
    if sys::is_shared_mount(path)? {
        return Ok(());
    }

    let original = open_mount_namespace()?;
    let directory = std::env::current_dir()?;
    setns(host, CloneFlags::CLONE_NEWNS)?;
    let cloned = sys::clone_tree(path);
    setns(&original, CloneFlags::CLONE_NEWNS)?;
    std::env::set_current_dir(directory)?;

    sys::move_tree(&cloned?, path)?;
    if sys::is_shared_mount(path)? {
        return Ok(());
    }

    let message =
        format!("{} is not on a shared mount of the host: share it first (mount --make-shared)", path.display());
    Err(io::Error::other(message))
}
