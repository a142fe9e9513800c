//! Control of IP fragmentation.

use std::net::UdpSocket;
use std::os::fd::AsRawFd;

/// Sends every datagram whole and unfragmentable, whatever the kernel knows of the path MTU.
///
/// # Errors
/// The kernel rejects the socket option.
pub fn forbid_fragmentation(socket: &UdpSocket) -> std::io::Result<()> {
    let (level, option, value) = if socket.local_addr()?.is_ipv4() {
        (libc::IPPROTO_IP, libc::IP_MTU_DISCOVER, libc::IP_PMTUDISC_PROBE)
    } else {
        (libc::IPPROTO_IPV6, libc::IPV6_MTU_DISCOVER, libc::IPV6_PMTUDISC_PROBE)
    };
    let size = size_of::<libc::c_int>() as libc::socklen_t;

    // SAFETY: the descriptor is open, and `value` is a live `c_int` of `size` bytes.
    let result = unsafe { libc::setsockopt(socket.as_raw_fd(), level, option, (&raw const value).cast(), size) };
    if result == 0 { Ok(()) } else { Err(crate::os_error("forbid fragmentation")) }
}
