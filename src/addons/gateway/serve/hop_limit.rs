//! Reads and sets the hop limit (TTL) of datagrams.
//!
//! The proxy decrements it as a router does. That ends every forwarding loop, also one through other replicas, Services
//! or node ports, where no address reveals it.

use nix::sys::socket::{ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, setsockopt, sockopt};
use socket2::Socket;
use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::os::fd::AsRawFd as _;
use tokio::net::UdpSocket;

/// Linux's default. It bounds the work that one looping datagram causes.
const MAX_HOP_LIMIT: u32 = 64;

#[derive(Debug)]
pub struct Received {
    pub client: SocketAddr,
    pub length: usize,
    /// The hop limit with which to forward the datagram. At 0 it must be dropped.
    pub hops_left: u32,
}

/// Makes the kernel report hop limits to [`receive`]. An IPv6 socket also gets IPv4 datagrams.
pub fn enable_reporting(socket: &Socket, is_ipv6: bool) -> io::Result<()> {
    setsockopt(socket, sockopt::Ipv4RecvTtl, &true)?;
    if is_ipv6 {
        setsockopt(socket, sockopt::Ipv6RecvHopLimit, &true)?;
    }
    Ok(())
}

/// Receives a datagram without waiting.
pub fn receive(socket: &UdpSocket, buffer: &mut [u8]) -> io::Result<Received> {
    let mut control = nix::cmsg_space!(i32, i32);
    let mut buffers = [IoSliceMut::new(buffer)];
    let message =
        recvmsg::<SockaddrStorage>(socket.as_raw_fd(), &mut buffers, Some(control.as_mut_slice()), MsgFlags::empty())?;

    let hop_limit = message.cmsgs()?.find_map(|control_message| match control_message {
        ControlMessageOwned::Ipv4Ttl(limit) | ControlMessageOwned::Ipv6HopLimit(limit) => u32::try_from(limit).ok(),
        _ => None,
    });
    match (message.address.as_ref().and_then(socket_address), hop_limit) {
        (Some(client), Some(limit)) => {
            Ok(Received { client, length: message.bytes, hops_left: limit.saturating_sub(1).min(MAX_HOP_LIMIT) })
        }
        _ => Err(io::Error::other("the kernel reported no sender or no hop limit")),
    }
}

fn socket_address(address: &SockaddrStorage) -> Option<SocketAddr> {
    let v4 = address.as_sockaddr_in().map(|address| SocketAddr::V4((*address).into()));
    v4.or_else(|| address.as_sockaddr_in6().map(|address| SocketAddr::V6((*address).into())))
}

/// Sets the hop limit of later datagrams. An IPv6 socket uses the IPv4 option for IPv4-mapped addresses.
pub fn set(socket: &Socket, is_ipv6: bool, hop_limit: u32) -> io::Result<()> {
    socket.set_ttl_v4(hop_limit)?;
    if is_ipv6 {
        socket.set_unicast_hops_v6(hop_limit)?;
    }
    Ok(())
}
