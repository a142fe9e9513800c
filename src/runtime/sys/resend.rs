//! How long TCP waits before it sends again what was not acknowledged.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

/// `TCP_RTO_MAX_MS` of linux/tcp.h, from Linux 6.15 on.
const RTO_MAX_MS: libc::c_int = 44;

/// The least that the kernel takes.
const LONGEST_WAIT_MS: libc::c_int = 1000;

/// A connection between two hosts sends again at least once a second, where it would wait twice as long each time: it goes on
/// within a second after a cut has healed, and is given up after a quarter of a minute. Those that a listener accepts take this
/// from it. An older kernel leaves the socket as it is.
pub fn resend_soon(socket: BorrowedFd<'_>) {
    let (value, size) = (LONGEST_WAIT_MS, size_of::<libc::c_int>() as libc::socklen_t);
    // SAFETY: setsockopt(2) reads `size` bytes of `value`, which outlives the call.
    let done =
        unsafe { libc::setsockopt(socket.as_raw_fd(), libc::IPPROTO_TCP, RTO_MAX_MS, (&raw const value).cast(), size) };
    if done != 0 {
        tracing::debug!(error = %io::Error::last_os_error(), "TCP_RTO_MAX_MS is not set");
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use super::*;
    use std::net::{TcpListener, TcpStream};
    use std::os::fd::AsFd;

    /// `None`: the kernel does not know the option.
    fn longest_wait(socket: &TcpStream) -> Option<libc::c_int> {
        let (mut value, mut size): (libc::c_int, _) = (0, size_of::<libc::c_int>() as libc::socklen_t);
        // SAFETY: getsockopt(2) writes at most `size` bytes to `value`; both outlive the call.
        let done = unsafe {
            libc::getsockopt(socket.as_raw_fd(), libc::IPPROTO_TCP, RTO_MAX_MS, (&raw mut value).cast(), &raw mut size)
        };
        (done == 0).then_some(value)
    }

    #[test]
    fn our_connections_send_again_soon_and_others_are_left_alone() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        resend_soon(listener.as_fd());
        let connect = || TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (ours, other) = (connect(), connect());
        let (accepted, _) = listener.accept().unwrap();
        let usual = longest_wait(&other);
        resend_soon(ours.as_fd());
        let soon = usual.map(|_| LONGEST_WAIT_MS);
        assert_eq!([&ours, &accepted, &other].map(longest_wait), [soon, soon, usual]);
    }
}
