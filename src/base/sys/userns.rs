//! User namespace helpers: finding a namespace's owner, and ID-mapped mounts.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};

/// The user namespace that owns this namespace (ioctl_ns(2)).
pub fn owning_user_namespace(namespace: &File) -> io::Result<File> {
    const NS_GET_USERNS: libc::Ioctl = 0xb701;
    // SAFETY: a valid descriptor; the request takes no argument.
    let fd = unsafe { libc::ioctl(namespace.as_raw_fd(), NS_GET_USERNS) };
    if fd < 0 {
        return Err(super::os_error("NS_GET_USERNS"));
    }
    // SAFETY: the descriptor was just returned to us.
    Ok(unsafe { File::from_raw_fd(fd) })
}

/// ID-maps the top mount of a detached tree: files owned by ID N on disk appear as owned by ID N of this user
/// namespace.
pub fn map_ids(tree: &OwnedFd, user_namespace: &File) -> io::Result<()> {
    mount_setattr(tree, libc::MOUNT_ATTR_IDMAP, 0, user_namespace.as_raw_fd() as u64)
}

/// Makes the top mount of a detached tree read-only, or all its mounts if `recursive`.
pub fn make_read_only(tree: &OwnedFd, recursive: bool) -> io::Result<()> {
    mount_setattr(tree, libc::MOUNT_ATTR_RDONLY, if recursive { libc::AT_RECURSIVE } else { 0 }, 0)
}

fn mount_setattr(tree: &OwnedFd, attr_set: u64, flags: libc::c_int, userns_fd: u64) -> io::Result<()> {
    let attributes = libc::mount_attr { attr_set, attr_clr: 0, propagation: 0, userns_fd };
    // SAFETY: the descriptor is valid, the path ends in NUL, and the structure is valid for the size that is given.
    let result = unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            tree.as_raw_fd(),
            c"".as_ptr(),
            libc::AT_EMPTY_PATH | flags,
            &attributes as *const libc::mount_attr,
            size_of::<libc::mount_attr>(),
        )
    };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}
