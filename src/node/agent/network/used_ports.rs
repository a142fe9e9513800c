//! Finds the ports that this host uses, so that no LoadBalancer Service takes them on its address.

use super::{HostPortTable, NetworkStatus};
use parking_lot::RwLock;
use raftsman_network::interface::Protocol;
use raftsman_node_objects::cache::ObjectCache;
use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// The kernel sends no notification of a new listener.
const SCAN_INTERVAL: Duration = Duration::from_secs(10);
const FIRST_EPHEMERAL_PORT: u16 = 32768;
/// Each file of `/proc/net`, with its protocol and the state of a server's socket.
const TABLES: [(&str, &str, &str); 4] =
    [("tcp", "TCP", "0A"), ("tcp6", "TCP", "0A"), ("udp", "UDP", "07"), ("udp6", "UDP", "07")];

type Ports = BTreeSet<(&'static str, u16)>;

#[derive(Clone)]
pub struct UsedPortsMonitor {
    /// The address of the node's resolver, which is not one on which Services are served.
    pub dns_ip: Option<IpAddr>,
    pub cache: Arc<RwLock<ObjectCache>>,
    pub host_ports: HostPortTable,
    pub status: Arc<NetworkStatus>,
}

impl UsedPortsMonitor {
    /// Publishes the ports while the cluster serves Services on node addresses.
    pub async fn run(self) {
        let mut host_ports = self.host_ports.subscribe();
        let mut network_ready = self.status.subscribe_ready();
        let mut previous: Option<Ports> = None;

        loop {
            let is_enabled = self.cache.read().backend().node_load_balancer;
            let scan = move || scan(self.dns_ip);
            let scanned =
                if is_enabled { tokio::task::spawn_blocking(scan).await.ok().and_then(Result::ok) } else { None };

            let mut names = BTreeSet::new();
            if let Some(ports) = &scanned {
                for (protocol, port) in ports {
                    // A short-lived socket on an ephemeral port is a client's.
                    if *port < FIRST_EPHEMERAL_PORT
                        || previous.as_ref().is_none_or(|seen| seen.contains(&(*protocol, *port)))
                    {
                        names.insert(format!("{protocol}/{port}"));
                    }
                }

                let of_pods = host_ports.borrow();
                names.extend(of_pods.values().flatten().map(|port| port_name(port.protocol, port.port)));
            }
            previous = scanned;

            self.status.set_used_ports(Vec::from_iter(names).join(","));

            tokio::select! {
                () = tokio::time::sleep(SCAN_INTERVAL) => {}
                Ok(()) = host_ports.changed() => {}
                Ok(()) = network_ready.changed() => {}
            }
        }
    }
}

pub(super) fn port_name(protocol: Protocol, port: u16) -> String {
    format!("{protocol:?}/{port}").to_uppercase()
}

fn scan(dns_ip: Option<IpAddr>) -> io::Result<Ports> {
    let mut ports = Ports::new();

    for (file, protocol, state) in TABLES {
        let table = match std::fs::read_to_string(format!("/proc/net/{file}")) {
            Err(error) if error.kind() == io::ErrorKind::NotFound && file.ends_with('6') => continue,
            table => table?,
        };
        ports.extend(table.lines().filter_map(|line| Some((protocol, server_port(line, state, dns_ip)?))));
    }

    Ok(ports)
}

/// The port of a socket in `state`, unless it is bound to a loopback address or to `dns_ip`.
fn server_port(line: &str, state: &str, dns_ip: Option<IpAddr>) -> Option<u16> {
    let mut fields = line.split_whitespace();
    let (address, port) = fields.nth(1)?.split_once(':')?;
    if fields.nth(1)? != state {
        return None;
    }

    let words = (0..4).filter_map(|index| u32::from_str_radix(address.get(8 * index..8 * index + 8)?, 16).ok());
    let bytes: Vec<u8> = words.flat_map(u32::to_ne_bytes).collect();
    let v4 = <[u8; 4]>::try_from(bytes.as_slice()).map(IpAddr::from);
    let ip = v4.or_else(|_| <[u8; 16]>::try_from(bytes.as_slice()).map(IpAddr::from)).ok()?.to_canonical();
    let is_internal = ip.is_loopback() || Some(ip) == dns_ip;

    u16::from_str_radix(port, 16).ok().filter(|_| !is_internal)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_servers_on_external_addresses_count() {
        assert_eq!(server_port("0: 00000000:0016 00000000:0000 0A", "0A", None), Some(22));
        assert_eq!(server_port("0: 0100007F:0016 00000000:0000 0A", "0A", None), None);
        assert_eq!(server_port("0: 010200C0:9000 020200C0:0016 01", "0A", None), None);
    }

    #[test]
    fn a_socket_on_the_dns_address_does_not_count() {
        let dns_ip = Some(IpAddr::from([10, 96, 0, 10]));

        assert_eq!(server_port("0: 0A00600A:0035 00000000:0000 07", "07", dns_ip), None);
        assert_eq!(server_port("0: 00000000:0035 00000000:0000 07", "07", dns_ip), Some(53));
    }
}
