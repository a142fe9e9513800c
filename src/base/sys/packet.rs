//! Sends and receives raw Ethernet frames on packet sockets.

use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::time::{Duration, Instant};

/// Destination, source and EtherType.
const HEADER_LEN: usize = 14;
/// Longer received frames are truncated.
const MAX_FRAME_BYTES: usize = 2048;

/// The destination address and the EtherType, in network byte order.
fn parse_header(frame: &[u8]) -> io::Result<([u8; 6], u16)> {
    let (Some(destination), Some([high, low])) = (frame.first_chunk(), frame.get(12..HEADER_LEN)) else {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "an Ethernet frame has at least 14 bytes"));
    };
    Ok((*destination, u16::from_ne_bytes([*high, *low])))
}

/// Opens a packet socket. It receives nothing until it is bound.
fn open() -> io::Result<OwnedFd> {
    // SAFETY: plain integers.
    let fd = unsafe { libc::socket(libc::AF_PACKET, libc::SOCK_RAW | libc::SOCK_CLOEXEC, 0) };
    if fd < 0 {
        return Err(super::os_error("open a packet socket"));
    }
    // SAFETY: the descriptor was just returned to us.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

fn address(interface: u32, protocol: u16, destination: [u8; 6]) -> io::Result<libc::sockaddr_ll> {
    // SAFETY: sockaddr_ll is plain data for which all zeroes is valid.
    let mut address: libc::sockaddr_ll = unsafe { std::mem::zeroed() };
    address.sll_family = libc::AF_PACKET as u16;
    address.sll_protocol = protocol;
    address.sll_ifindex = i32::try_from(interface).map_err(io::Error::other)?;
    address.sll_halen = 6;
    address.sll_addr[..6].copy_from_slice(&destination);
    Ok(address)
}

fn send_on(socket: &OwnedFd, interface: u32, frame: &[u8]) -> io::Result<()> {
    let (destination, protocol) = parse_header(frame)?;
    let to = address(interface, protocol, destination)?;

    // SAFETY: the frame's bytes and the address are valid for the lengths given.
    let sent = unsafe {
        libc::sendto(
            socket.as_raw_fd(),
            frame.as_ptr().cast(),
            frame.len(),
            0,
            (&raw const to).cast(),
            std::mem::size_of::<libc::sockaddr_ll>() as libc::socklen_t,
        )
    };

    match usize::try_from(sent) {
        Ok(sent) if sent == frame.len() => Ok(()),
        _ => Err(super::os_error(format!("send a frame out of interface {interface}"))),
    }
}

/// Sends a complete Ethernet frame on an interface of this process's network namespace.
///
/// # Errors
/// The frame is shorter than a header, the interface is missing or down, or this process lacks `CAP_NET_RAW`.
pub fn send_frame(interface: u32, frame: &[u8]) -> io::Result<()> {
    parse_header(frame)?;
    send_on(&open()?, interface, frame)
}

/// Sends frames of one EtherType, then blocks for `timeout` and passes each received frame of that type to `on_frame`.
///
/// # Errors
/// As for [`send_frame`].
pub fn exchange_frames(
    interface: u32,
    frames: &[Vec<u8>],
    timeout: Duration,
    on_frame: &mut dyn FnMut(&[u8]),
) -> io::Result<()> {
    let Some(first) = frames.first() else { return Ok(()) };
    let (_, protocol) = parse_header(first)?;

    let socket = open()?;
    let local = address(interface, protocol, [0; 6])?;
    // SAFETY: the address is valid for the length given.
    let bound = unsafe {
        libc::bind(
            socket.as_raw_fd(),
            (&raw const local).cast(),
            std::mem::size_of::<libc::sockaddr_ll>() as libc::socklen_t,
        )
    };
    if bound < 0 {
        return Err(super::os_error(format!("listen on interface {interface}")));
    }

    frames.iter().try_for_each(|frame| send_on(&socket, interface, frame))?;

    let deadline = Instant::now() + timeout;
    let mut buffer = [0_u8; MAX_FRAME_BYTES];
    loop {
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Ok(());
        }

        let mut poll_fd = libc::pollfd { fd: socket.as_raw_fd(), events: libc::POLLIN, revents: 0 };
        let timeout_ms = i32::try_from(left.as_millis()).unwrap_or(i32::MAX).max(1);
        // SAFETY: one valid pollfd.
        if unsafe { libc::poll(&raw mut poll_fd, 1, timeout_ms) } <= 0 {
            continue; // Nothing yet, or a signal.
        }

        // SAFETY: the buffer is valid for the length given.
        let received =
            unsafe { libc::recv(socket.as_raw_fd(), buffer.as_mut_ptr().cast(), buffer.len(), libc::MSG_DONTWAIT) };
        match usize::try_from(received) {
            Ok(length) => on_frame(buffer.get(..length).unwrap_or_default()),
            Err(_) => match io::Error::last_os_error() {
                error if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {}
                _ => return Err(super::os_error(format!("listen on interface {interface}"))),
            },
        }
    }
}
