//! Pipe helpers: splice(2) and FIONREAD.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, RawFd};

/// Moves at most `limit` bytes from a pipe to `position` in a file, without blocking. Even if this process is killed,
/// each byte is in exactly one of the two. Returns 0 at EOF.
pub fn splice(pipe: &impl AsRawFd, file: &File, position: u64, limit: usize) -> io::Result<usize> {
    let mut offset = libc::loff_t::try_from(position).map_err(io::Error::other)?;
    let flags = libc::SPLICE_F_NONBLOCK | libc::SPLICE_F_MOVE;
    // SAFETY: two valid descriptors, a null offset for the pipe as it must be, and a valid offset for the file.
    let moved =
        unsafe { libc::splice(pipe.as_raw_fd(), std::ptr::null_mut(), file.as_raw_fd(), &mut offset, limit, flags) };
    usize::try_from(moved).map_err(|_| io::Error::last_os_error())
}

pub fn bytes_available(fd: RawFd) -> io::Result<usize> {
    let mut count: libc::c_int = 0;
    // SAFETY: FIONREAD writes one int.
    if unsafe { libc::ioctl(fd, libc::FIONREAD, &mut count) } < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(usize::try_from(count).unwrap_or_default())
}
