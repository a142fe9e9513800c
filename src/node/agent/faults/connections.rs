//! The addresses with which a pod has TCP connections, from the socket tables of its network namespace.

use super::probe::in_netns;
use raftsman_api::faults::Connections;
use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

const LISTEN_STATE: &str = "0A";

pub(super) async fn list(netns: PathBuf) -> io::Result<Connections> {
    let tables = in_netns(netns, || {
        let ipv4 = std::fs::read_to_string("/proc/thread-self/net/tcp")?;
        match std::fs::read_to_string("/proc/thread-self/net/tcp6") {
            Ok(ipv6) => Ok(ipv4 + &ipv6),
            // The kernel has no IPv6.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(ipv4),
            Err(error) => Err(error),
        }
    });

    Ok(from_tables(&tables.await?))
}

struct Socket {
    local: SocketAddr,
    remote: SocketAddr,
    is_listening: bool,
}

/// A connection was accepted if its local port has a listener. A closed one stays in the table for a minute, at the end that
/// closed it, so both directions are needed to see short connections.
fn from_tables(tables: &str) -> Connections {
    let sockets: Vec<Socket> = tables.lines().filter_map(parse_socket).collect();
    let listeners = sockets.iter().filter(|socket| socket.is_listening);
    let served_ports: BTreeSet<u16> = listeners.map(|socket| socket.local.port()).collect();

    let mut connections = Connections::default();
    for Socket { local, remote, .. } in sockets.iter().filter(|socket| !socket.is_listening) {
        if served_ports.contains(&local.port()) {
            connections.from.insert(remote.ip());
        } else {
            connections.to.insert(remote.ip());
        }
    }
    connections
}

/// `None` for a table's heading.
fn parse_socket(line: &str) -> Option<Socket> {
    let mut columns = line.split_whitespace().skip(1);

    Some(Socket {
        local: parse_address(columns.next()?)?,
        remote: parse_address(columns.next()?)?,
        is_listening: columns.next()? == LISTEN_STATE,
    })
}

/// The kernel prints an address as 32-bit words in the machine's byte order.
fn parse_address(text: &str) -> Option<SocketAddr> {
    let (words, port) = text.split_once(':')?;

    let mut bytes = Vec::new();
    for start in (0..words.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(words.get(start..start + 8)?, 16).ok()?.to_ne_bytes());
    }
    let address = match <[u8; 4]>::try_from(bytes.as_slice()) {
        Ok(ipv4) => IpAddr::from(ipv4),
        Err(_) => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?).to_canonical(),
    };

    Some(SocketAddr::new(address, u16::from_str_radix(port, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tells_callers_from_those_called() {
        let tables = "\
  sl  local_address rem_address   st tx_queue rx_queue
   0: 0501F40A:C350 0A00600A:18EB 01 00000000:00000000
  sl  local_address                         remote_address                        st
   0: 00000000000000000000000000000000:1F90 00000000000000000000000000000000:0000 0A
   1: 0000000000000000FFFF00000501F40A:1F90 0000000000000000FFFF00000702F40A:9C40 06
";
        let addresses = |address: &str| BTreeSet::from([address.parse::<IpAddr>().unwrap()]);

        assert_eq!(from_tables(tables), Connections { to: addresses("10.96.0.10"), from: addresses("10.244.2.7") });
    }
}
