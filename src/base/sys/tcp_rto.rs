//! Caps the TCP retransmission timeout (RTO).

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

/// From linux/tcp.h, since Linux 6.15.
const TCP_RTO_MAX_MS: libc::c_int = 44;

/// The smallest value that the kernel accepts.
const MAX_RTO_MS: libc::c_int = 1000;

/// Caps the exponential retransmission backoff at one second. The connection then recovers within a second after a
/// partition heals, and times out after about 15 seconds. Accepted sockets inherit the setting from their listener. Has
/// no effect on older kernels.
pub fn cap_tcp_rto(socket: BorrowedFd<'_>) {
    let value = MAX_RTO_MS;
    let size = size_of::<libc::c_int>() as libc::socklen_t;
    // SAFETY: setsockopt(2) reads `size` bytes of `value`, which outlives the call.
    let result = unsafe {
        libc::setsockopt(socket.as_raw_fd(), libc::IPPROTO_TCP, TCP_RTO_MAX_MS, (&raw const value).cast(), size)
    };
    if result != 0 {
        tracing::debug!(error = %io::Error::last_os_error(), "failed to set TCP_RTO_MAX_MS");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};
    use std::os::fd::AsFd;

    /// `None` if the kernel does not support the option.
    fn rto_max(socket: &TcpStream) -> Option<libc::c_int> {
        let mut value: libc::c_int = 0;
        let mut size = size_of::<libc::c_int>() as libc::socklen_t;

        // SAFETY: getsockopt(2) writes at most `size` bytes to `value`; both outlive the call.
        let result = unsafe {
            libc::getsockopt(
                socket.as_raw_fd(),
                libc::IPPROTO_TCP,
                TCP_RTO_MAX_MS,
                (&raw mut value).cast(),
                &raw mut size,
            )
        };

        (result == 0).then_some(value)
    }

    #[test]
    fn caps_only_configured_and_accepted_sockets() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        cap_tcp_rto(listener.as_fd());
        let connect = || TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let ours = connect();
        let other = connect();
        let (accepted, _) = listener.accept().unwrap();
        let default = rto_max(&other).expect("this test needs Linux 6.15");
        cap_tcp_rto(ours.as_fd());

        assert_eq!([&ours, &accepted, &other].map(rto_max), [MAX_RTO_MS, MAX_RTO_MS, default].map(Some));
    }
}
