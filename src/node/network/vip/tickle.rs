//! Tickle ACKs, as in CTDB. A client whose request a dead host had acknowledged has nothing to retransmit, and would
//! wait until its own timeout. An ACK with wrong sequence numbers makes it reply with the right ones, and the VIP's
//! next holder, which does not know the connection, answers that with a reset.

use super::checksum::checksum;
use crate::interface::{TcpConnection, octets};
use socket2::{Domain, Protocol, Socket, Type};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// Delay before each round. The address may not have moved yet, and Linux replies to such a packet at most twice a
/// second.
const ROUND_DELAYS_MS: [u64; 5] = [100, 600, 600, 1200, 2400];
const TCP: u8 = 6;
const HOP_LIMIT: u8 = 64;

/// Sends all rounds of tickle ACKs.
pub(super) async fn tickle(connections: Vec<TcpConnection>) -> io::Result<()> {
    if connections.is_empty() {
        return Ok(());
    }
    let connections = Arc::new(connections);
    for delay in ROUND_DELAYS_MS {
        tokio::time::sleep(Duration::from_millis(delay)).await;
        let connections = Arc::clone(&connections);
        tokio::task::spawn_blocking(move || send(&connections)).await??;
    }
    Ok(())
}

fn send(connections: &[TcpConnection]) -> io::Result<()> {
    for domain in [Domain::IPV4, Domain::IPV6] {
        let mut in_family =
            connections.iter().filter(|connection| Domain::for_address(connection.client) == domain).peekable();
        if in_family.peek().is_none() {
            continue;
        }

        // `IPPROTO_RAW` sends the IP header as given, so the source need not be an address of this host.
        let socket = Socket::new(domain, Type::RAW, Some(Protocol::from(libc::IPPROTO_RAW)))?;
        for connection in in_family {
            // One unreachable client must not stop the others.
            let _ = socket.send_to(&ack_packet(connection), &SocketAddr::new(connection.client.ip(), 0).into());
        }
    }

    Ok(())
}

/// Builds an ACK from the server to the client, with sequence and acknowledgement number 0.
fn ack_packet(TcpConnection { client, server }: &TcpConnection) -> Vec<u8> {
    // Data offset 5, ACK flag and a non-zero window: a zero window would forbid the client to send.
    const HEADER_TAIL: [u8; 8] = [5 << 4, 0x10, 0x04, 0, 0, 0, 0, 0];
    let mut segment = [&server.port().to_be_bytes()[..], &client.port().to_be_bytes(), &[0; 8], &HEADER_TAIL].concat();
    let sum = checksum(server.ip(), client.ip(), TCP, &segment);
    segment[16..18].copy_from_slice(&sum.to_be_bytes());
    let header: &[u8] = match server.ip() {
        // The kernel fills in identification and checksum.
        IpAddr::V4(_) => &[0x45, 0, 0, 40, 0, 0, 0, 0, HOP_LIMIT, TCP, 0, 0],
        IpAddr::V6(_) => &[0x60, 0, 0, 0, 0, 20, TCP, HOP_LIMIT],
    };
    [header, &octets(server.ip()), &octets(client.ip()), &segment].concat()
}
