//! Serves NodePorts and host ports on 127.0.0.1, by a proxy in the agent.
//!
//! NAT would need `route_localnet`, which opens the host's loopback services to its neighbours whenever the rules that guard them are
//! flushed (CVE-2020-8558). It would also take ports from the host's own processes.

use raftsman_network::interface::{HostPort, Protocol, ServiceEntry};
use raftsman_node_objects::cache::Name;
use raftsman_util::task::SpawnBoxed;
use std::collections::{BTreeMap, HashMap};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// Concurrent TCP connections or UDP clients per port.
const MAX_CLIENTS: usize = 256;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// A UDP client is forgotten after this long without a response.
const UDP_IDLE_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_DATAGRAM: usize = 65_535;
/// The previous proxy of a port may still be closing. A port that stays in use is left to its process.
const BIND_ATTEMPTS: u32 = 5;
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The protocol and local address of a proxy, and the address that it connects to.
type Forwards = BTreeMap<(Protocol, SocketAddr), SocketAddr>;

/// Running proxies. Dropping one closes its port and its connections.
type Proxies = BTreeMap<(Protocol, SocketAddr), (watch::Sender<SocketAddr>, JoinSet<()>)>;

pub struct LocalhostPorts {
    node_ip: IpAddr,
    node_ports: BTreeMap<Name, Proxies>,
    host_ports: Proxies,
}

impl LocalhostPorts {
    pub fn new(node_ip: IpAddr) -> Self {
        Self { node_ip, node_ports: BTreeMap::new(), host_ports: Proxies::new() }
    }

    pub fn set_service(&mut self, name: &Name, entry: Option<&ServiceEntry>) {
        let ports = entry.filter(|entry| !entry.foreign).into_iter().flat_map(|entry| &entry.ports);
        let forward = |protocol, port| ((protocol, localhost(port)), SocketAddr::new(self.node_ip, port));
        let forwards: Forwards = ports.filter_map(|port| Some(forward(port.protocol, port.node_port?))).collect();
        // A node with a loopback address would connect to its own proxy.
        if forwards.is_empty() || self.node_ip.is_loopback() {
            self.node_ports.remove(name);
        } else {
            update(self.node_ports.entry(name.clone()).or_default(), forwards);
        }
    }

    pub fn set_host_ports(&mut self, ports: &[HostPort]) {
        if !self.node_ip.is_loopback() {
            update(&mut self.host_ports, host_port_forwards(ports));
        }
    }
}

fn localhost(port: u16) -> SocketAddr {
    SocketAddr::new(Ipv4Addr::LOCALHOST.into(), port)
}

/// The first pod that claims a port gets it, as in the NAT rules.
fn host_port_forwards(ports: &[HostPort]) -> Forwards {
    let mut forwards = Forwards::new();
    for port in ports.iter().filter(|port| port.address.is_none_or(|ip| ip.is_loopback())) {
        let local = port.address.map_or(localhost(port.port), |ip| SocketAddr::new(ip, port.port));
        forwards.entry((port.protocol, local)).or_insert(port.to);
    }
    forwards
}

fn update(proxies: &mut Proxies, forwards: Forwards) {
    proxies.retain(|key, _| forwards.contains_key(key));
    for ((protocol, local), to) in forwards.into_iter().filter(|((protocol, _), _)| *protocol != Protocol::Sctp) {
        let (target, _) = proxies.entry((protocol, local)).or_insert_with(|| {
            let (sender, target) = watch::channel(to);
            let mut task = JoinSet::new();
            task.spawn_boxed(serve(protocol, local, target));
            (sender, task)
        });
        target.send_if_modified(|current| std::mem::replace(current, to) != to);
    }
}

async fn serve(protocol: Protocol, local: SocketAddr, mut target: watch::Receiver<SocketAddr>) {
    for attempt in 1..=BIND_ATTEMPTS {
        let result = match protocol {
            Protocol::Udp => serve_udp(local, &mut target).await,
            _ => serve_tcp(local, &target).await,
        };
        if let (Err(error), BIND_ATTEMPTS) = (result, attempt) {
            tracing::warn!(?protocol, address = %local, %error, "cannot serve a NodePort or host port on loopback");
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

async fn serve_tcp(local: SocketAddr, target: &watch::Receiver<SocketAddr>) -> io::Result<()> {
    let listener = TcpListener::bind(local).await?;
    let mut connections = JoinSet::new();

    loop {
        while connections.try_join_next().is_some() {}
        if connections.len() >= MAX_CLIENTS {
            connections.join_next().await;
        }

        match listener.accept().await {
            Ok((client, _)) => {
                connections.spawn_boxed(relay_tcp(client, *target.borrow()));
            }
            // Out of file descriptors.
            Err(_) => tokio::time::sleep(RETRY_DELAY).await,
        }
    }
}

async fn relay_tcp(client: TcpStream, target: SocketAddr) -> io::Result<()> {
    let server = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(target)).await??;
    raftsman_util::relay::splice_tcp(client, server).await.map(drop)
}

async fn serve_udp(local: SocketAddr, target: &mut watch::Receiver<SocketAddr>) -> io::Result<()> {
    let listener = Arc::new(UdpSocket::bind(local).await?);
    let mut clients: HashMap<SocketAddr, Arc<UdpSocket>> = HashMap::new();
    let mut relays = JoinSet::new();
    let mut datagram = Vec::with_capacity(MAX_DATAGRAM);

    loop {
        datagram.clear();
        let (_, client) = listener.recv_buf_from(&mut datagram).await?;

        if target.has_changed().unwrap_or_default() {
            (clients, relays) = Default::default();
        }
        while let Some(Ok(expired)) = relays.try_join_next() {
            clients.remove(&expired);
        }

        let to = *target.borrow_and_update();
        if !clients.contains_key(&client) {
            let Ok(server) = connect_udp(to).await.map(Arc::new) else { continue };
            if clients.len() >= MAX_CLIENTS {
                // Senders that use a new source port each time still get through, without responses.
                let _ = server.send(&datagram).await;
                continue;
            }
            relays.spawn_boxed(relay_responses(Arc::clone(&server), Arc::clone(&listener), client));
            clients.insert(client, server);
        }

        if let Some(server) = clients.get(&client) {
            let _ = server.send(&datagram).await;
        }
    }
}

async fn connect_udp(target: SocketAddr) -> io::Result<UdpSocket> {
    let any: IpAddr = if target.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(target).await?;
    Ok(socket)
}

/// Returns the client when it has expired.
async fn relay_responses(server: Arc<UdpSocket>, listener: Arc<UdpSocket>, client: SocketAddr) -> SocketAddr {
    let mut datagram = Vec::with_capacity(MAX_DATAGRAM);
    while let Ok(Ok(_)) = tokio::time::timeout(UDP_IDLE_TIMEOUT, server.recv_buf(&mut datagram)).await {
        let _ = listener.send_to(&datagram, client).await;
        datagram.clear();
    }
    client
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    fn host_port(protocol: Protocol, port: u16, address: Option<&str>, to: SocketAddr) -> HostPort {
        HostPort { uid: String::new(), protocol, port, address: address.map(|ip| ip.parse().unwrap()), to }
    }

    fn free_port() -> u16 {
        std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port()
    }

    #[test]
    fn port_of_another_host_ip_is_not_served_on_loopback() {
        let first = "10.244.1.7:80".parse().unwrap();
        let second = "10.244.1.8:80".parse().unwrap();
        let ports = [(1, None, first), (1, None, second), (2, Some("127.0.0.2"), first), (3, Some("10.0.0.9"), first)];
        let forwards = host_port_forwards(&ports.map(|(port, ip, to)| host_port(Protocol::Tcp, port, ip, to)));
        let described: Vec<_> = forwards.iter().map(|((_, local), to)| format!("{local} {to}")).collect();
        assert_eq!(described, ["127.0.0.1:1 10.244.1.7:80", "127.0.0.2:2 10.244.1.7:80"]);
    }

    #[tokio::test]
    async fn tcp_is_relayed_until_the_port_is_removed() {
        let pod = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = free_port();
        let mut ports = LocalhostPorts::new("192.0.2.1".parse().unwrap());
        ports.set_host_ports(&[host_port(Protocol::Tcp, port, None, pod.local_addr().unwrap())]);
        // On this single-threaded runtime, the proxy binds its port now.
        tokio::task::yield_now().await;

        let mut client = TcpStream::connect(localhost(port)).await.unwrap();
        let mut server = pod.accept().await.unwrap().0;
        server.write_u8(7).await.unwrap();
        assert_eq!(client.read_u8().await.unwrap(), 7);

        ports.set_host_ports(&[]);
        assert!(client.read_u8().await.is_err());
        assert!(TcpStream::connect(localhost(port)).await.is_err());
    }

    #[tokio::test]
    async fn udp_follows_the_port_to_its_next_pod() {
        let client = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let port = free_port();
        let mut ports = LocalhostPorts::new("192.0.2.1".parse().unwrap());

        for byte in [1, 2] {
            let pod = UdpSocket::bind("127.0.0.1:0").await.unwrap();
            let mut received = [0];
            ports.set_host_ports(&[host_port(Protocol::Udp, port, None, pod.local_addr().unwrap())]);
            tokio::task::yield_now().await;

            client.send_to(&[byte], localhost(port)).await.unwrap();
            let (_, proxy) = pod.recv_from(&mut received).await.unwrap();
            pod.send_to(&[received[0] + 10], proxy).await.unwrap();
            assert_eq!(client.recv_from(&mut received).await.unwrap().1, localhost(port));
            assert_eq!(received, [byte + 10]);
        }
    }
}
