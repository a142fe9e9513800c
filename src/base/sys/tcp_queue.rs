//! Reads the length of a TCP socket's send queue.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

/// The bytes that were written to the socket, but that the peer's kernel has not acknowledged. A reset does not clear
/// the count.
///
/// # Errors
/// The socket is not a connection.
pub fn unacknowledged_bytes(socket: BorrowedFd<'_>) -> io::Result<usize> {
    let mut count: libc::c_int = 0;
    // SAFETY: SIOCOUTQ, which is TIOCOUTQ, writes one int.
    if unsafe { libc::ioctl(socket.as_raw_fd(), libc::TIOCOUTQ, &raw mut count) } < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(usize::try_from(count).unwrap_or_default())
}
