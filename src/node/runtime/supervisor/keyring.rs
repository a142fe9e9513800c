//! Session keyrings. Whoever has a keyring as its session keyring may read its keys, whatever its user ID, and systemd
//! gives each service one that all its descendants inherit.

use nix::errno::Errno;
use std::io;

/// Gives this process a new, empty session keyring, which the next child inherits. Call before each fork into a pod.
///
/// The child could do this itself, but only after it has changed its user. The keyring would then count against that
/// user's quota of 200 keys, which all pods with the same ID share. Unlike runc's, the keyring has no name, so no other
/// process can join it.
#[allow(unsafe_code, reason = "neither libc nor nix wraps keyctl")]
pub(crate) fn join_new_session() -> io::Result<()> {
    let no_name = std::ptr::null::<libc::c_char>();
    // SAFETY: the operation takes one pointer, which may be null.
    let result = unsafe { libc::syscall(libc::SYS_keyctl, libc::KEYCTL_JOIN_SESSION_KEYRING, no_name) };

    match Errno::result(result) {
        // The kernel has no keyrings, or the host is a container whose seccomp filter, which pods inherit, denies them.
        Ok(_) | Err(Errno::ENOSYS | Errno::EPERM) => Ok(()),
        Err(errno) => Err(io::Error::other(format!("failed to create a session keyring: {}", errno.desc()))),
    }
}
