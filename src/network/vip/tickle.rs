//! Tickle ACKs: a client whose request a dead machine had acknowledged has nothing to send again, and would wait until its own time
//! limit. An acknowledgement with wrong numbers makes it answer with the right ones, and by those the address's next carrier, which
//! does not know the connection, resets it.

use super::checksum::checksum;
use crate::border::{TcpConnection, octets};
use socket2::{Domain, Protocol, Socket, Type};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// Before each round, in milliseconds. The address may not have moved yet, and Linux answers such a packet twice a second at most.
const PAUSES: [u64; 5] = [100, 600, 600, 1200, 2400];
const TCP: u8 = 6;
const HOPS: u8 = 64;

/// All rounds.
pub(super) async fn tickle(connections: Vec<TcpConnection>) -> io::Result<()> {
    if connections.is_empty() {
        return Ok(());
    }
    let connections = Arc::new(connections);
    for pause in PAUSES {
        tokio::time::sleep(Duration::from_millis(pause)).await;
        let connections = Arc::clone(&connections);
        tokio::task::spawn_blocking(move || send(&connections)).await??;
    }
    Ok(())
}

fn send(connections: &[TcpConnection]) -> io::Result<()> {
    for domain in [Domain::IPV4, Domain::IPV6] {
        let mut ours = connections.iter().filter(|one| Domain::for_address(one.client) == domain).peekable();
        if ours.peek().is_none() {
            continue;
        }
        // It sends IP headers as they are given, so the source need not be an address of this machine.
        let socket = Socket::new(domain, Type::RAW, Some(Protocol::from(libc::IPPROTO_RAW)))?;
        for connection in ours {
            // That one client cannot be reached says nothing of the others.
            let _ = socket.send_to(&packet(connection), &SocketAddr::new(connection.client.ip(), 0).into());
        }
    }
    Ok(())
}

/// From the server to the client, with 0 for both numbers.
fn packet(TcpConnection { client, server }: &TcpConnection) -> Vec<u8> {
    // Five words of header; ACK; a window, for one of 0 would say that nothing may be sent.
    const REST: [u8; 8] = [5 << 4, 0x10, 0x04, 0, 0, 0, 0, 0];
    let mut segment = [&server.port().to_be_bytes()[..], &client.port().to_be_bytes(), &[0; 8], &REST].concat();
    let sum = checksum(server.ip(), client.ip(), TCP, &segment);
    segment[16..18].copy_from_slice(&sum.to_be_bytes());
    let header: &[u8] = match server.ip() {
        // The kernel fills in identification and checksum.
        IpAddr::V4(_) => &[0x45, 0, 0, 40, 0, 0, 0, 0, HOPS, TCP, 0, 0],
        IpAddr::V6(_) => &[0x60, 0, 0, 0, 0, 20, TCP, HOPS],
    };
    [header, &octets(server.ip()), &octets(client.ip()), &segment].concat()
}
