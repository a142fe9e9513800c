//! Opens a TLS connection to a node's agent: directly, or through a tunnel that the node opens if it cannot be dialed.
//!
//! Mutual TLS runs end to end on both paths, so the agent authorizes a tunneled request like any other.

use crate::dialer::Io;
use raftsman_config::Role;
use raftsman_pki::HostIdentity;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use std::{fmt, io};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;
use tower::BoxError;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Without it, a node that accepts a connection and then hangs would block forever.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// A tunnel is requested if the direct TCP connection takes longer, as with the attempt delay of RFC 8305.
const CONNECT_HEAD_START: Duration = Duration::from_millis(250);
/// Extends the head start once TCP has connected: this is most likely the node, and it is only busy.
const HANDSHAKE_HEAD_START: Duration = Duration::from_secs(1);
/// A node drops requests for tunnels beyond 32, from all masters together, so a burst of streams waits here.
const MAX_PENDING_TUNNELS: usize = 8;

/// Where a node's agent listens. Displays as the socket address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeAddress {
    pub name: String,
    pub socket: SocketAddr,
    /// The node is known to need a tunnel.
    pub behind_nat: bool,
    /// A node that is not ready is not expected to reconnect soon.
    pub ready: bool,
}

impl NodeAddress {
    #[cfg(test)]
    pub(crate) fn new(name: &str, socket: SocketAddr) -> Self {
        Self { name: name.to_owned(), socket, behind_nat: false, ready: true }
    }
}

impl fmt::Display for NodeAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.socket, f)
    }
}

/// Asks nodes to connect to this master.
#[async_trait::async_trait]
pub trait NodeTunnels: Send + Sync {
    /// Returns a byte stream to the node's agent, or within seconds the reason why there is none. With
    /// `wait_for_stream`, a node that is connected to no master gets some time to reconnect.
    async fn open(&self, node: &str, wait_for_stream: bool) -> Result<Box<dyn Io>, BoxError>;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Path {
    Direct,
    Tunnel,
}

/// Connects to one node, and remembers which path worked.
pub(super) struct NodeConnector {
    node: NodeAddress,
    /// `None` only in tests.
    tls: Option<Arc<ClientConfig>>,
    tunnels: Option<Arc<dyn NodeTunnels>>,
    expects_tunnel: AtomicBool,
    pending_tunnels: Semaphore,
}

impl NodeConnector {
    pub fn new(node: NodeAddress, tls: Option<Arc<ClientConfig>>, tunnels: Option<Arc<dyn NodeTunnels>>) -> Self {
        Self {
            expects_tunnel: node.behind_nat.into(),
            pending_tunnels: Semaphore::new(MAX_PENDING_TUNNELS),
            node,
            tls,
            tunnels,
        }
    }

    pub fn node(&self) -> &NodeAddress {
        &self.node
    }

    /// Returns the connection that is ready first. The direct path is always tried, and has a head start unless the
    /// node needed a tunnel last time.
    pub async fn connect(&self) -> io::Result<(Box<dyn Io>, Path)> {
        let expects_tunnel = self.expects_tunnel.load(Relaxed);
        let accepted = AtomicBool::new(false);
        let mut direct = pin!(self.connect_directly(&accepted));
        let Some(tunnels) = &self.tunnels else { return Ok((direct.await?, Path::Direct)) };

        let mut tunneled = pin!(async {
            let pending = timeout(CONNECT_TIMEOUT, self.pending_tunnels.acquire()).await;
            let pending = pending.map_err(|_| timed_out("waiting for other tunnels"))?;
            let tunnel = tunnels.open(&self.node.name, expects_tunnel && self.node.ready).await;
            drop(pending);

            self.handshake(tunnel.map_err(io::Error::other)?).await
        });
        let delayed = async {
            if !expects_tunnel {
                sleep(CONNECT_HEAD_START).await;
                if accepted.load(Relaxed) {
                    sleep(HANDSHAKE_HEAD_START).await;
                }
            }
            tunneled.as_mut().await
        };

        let (path, first) = tokio::select! {
            biased;
            result = &mut direct => (Path::Direct, result),
            result = delayed => (Path::Tunnel, result),
        };
        let (connection, path) = match (path, first) {
            (path, Ok(connection)) => (connection, path),
            (Path::Direct, Err(error)) => (tunneled.await.map_err(|other| both_failed(&error, &other))?, Path::Tunnel),
            (Path::Tunnel, Err(error)) => (direct.await.map_err(|other| both_failed(&other, &error))?, Path::Direct),
        };

        if self.expects_tunnel.swap(path == Path::Tunnel, Relaxed) != (path == Path::Tunnel) {
            tracing::info!(node = self.node.name, address = %self.node, ?path, "the path to a node has changed");
        }

        Ok((connection, path))
    }

    /// Sets `accepted` once TCP has connected.
    async fn connect_directly(&self, accepted: &AtomicBool) -> io::Result<Box<dyn Io>> {
        let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect(self.node.socket)).await;
        let stream = connected.map_err(|_| timed_out("connection"))??;
        accepted.store(true, Relaxed);
        stream.set_nodelay(true)?;
        self.handshake(Box::new(stream)).await
    }

    /// Checks the node's name as well as its address, because private addresses repeat across networks.
    async fn handshake(&self, transport: Box<dyn Io>) -> io::Result<Box<dyn Io>> {
        let Some(config) = &self.tls else { return Ok(transport) };
        let handshake = TlsConnector::from(config.clone()).connect(ServerName::from(self.node.socket.ip()), transport);
        let stream = timeout(HANDSHAKE_TIMEOUT, handshake).await.map_err(|_| timed_out("TLS handshake"))??;
        let leaf = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
        let host = leaf.and_then(|leaf| HostIdentity::from_der(leaf)).unwrap_or_default();
        if host.name != self.node.name || !host.roles.contains(&Role::Node) {
            return Err(io::Error::other(format!("the address belongs to another host, {:?}", host.name)));
        }
        Ok(Box::new(stream))
    }
}

fn timed_out(step: &str) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("{step} timed out"))
}

fn both_failed(direct: &io::Error, tunnel: &io::Error) -> io::Error {
    io::Error::other(format!("{direct}; tunnel failed: {tunnel}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_pki::{CertificateAuthority, HostProfile, Pems};
    use std::sync::atomic::AtomicUsize;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpSocket};
    use tokio_rustls::TlsAcceptor;

    fn issue(ca: &CertificateAuthority, name: &str, role: Role) -> Pems {
        let profile = HostProfile {
            name: name.to_owned(),
            roles: vec![role],
            addresses: Vec::new(),
            kubernetes_service_ip: None,
            domain: "cluster.local".to_owned(),
            extra_sans: Vec::new(),
        };
        let issued = ca.issue_host(&profile).unwrap();
        Pems { ca: ca.certificate().to_owned(), certificate: issued.certificate, key: issued.key }
    }

    /// Completes the handshake, sends one byte and waits for the client to close.
    async fn greet(host: Pems, transport: impl Io) -> io::Result<usize> {
        let mut stream = TlsAcceptor::from(host.grpc_server_config()?).accept(transport).await?;
        stream.write_u8(7).await?;
        stream.flush().await?;
        stream.read(&mut [0]).await
    }

    async fn listen(host: Pems, listener: TcpListener) {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(greet(host.clone(), stream));
        }
    }

    /// Leads to one host, as many times as `remaining` allows.
    struct FakeTunnels {
        host: Pems,
        remaining: AtomicUsize,
    }

    #[async_trait::async_trait]
    impl NodeTunnels for FakeTunnels {
        async fn open(&self, _: &str, wait_for_stream: bool) -> Result<Box<dyn Io>, BoxError> {
            if self.remaining.load(Relaxed) == 0 {
                return Err(format!("not connected (waited: {wait_for_stream})").into());
            }
            self.remaining.fetch_sub(1, Relaxed);
            let (near, far) = tokio::io::duplex(1 << 16);
            tokio::spawn(greet(self.host.clone(), far));
            Ok(Box::new(near))
        }
    }

    /// A connector to `n1` with one tunnel to `tunnel_host`, and the socket at its address, which does not listen yet.
    fn connector(ca: &CertificateAuthority, tunnel_host: &str) -> (NodeConnector, TcpSocket) {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let tls = issue(ca, "m1", Role::Master).client_config(&[]).unwrap();
        let tunnels = FakeTunnels { host: issue(ca, tunnel_host, Role::Node), remaining: AtomicUsize::new(1) };
        let node = NodeAddress::new("n1", socket.local_addr().unwrap());
        (NodeConnector::new(node, Some(tls), Some(Arc::new(tunnels))), socket)
    }

    async fn connect(connector: &NodeConnector) -> Result<Path, String> {
        let (mut connection, path) = connector.connect().await.map_err(|error| error.to_string())?;
        assert_eq!(connection.read_u8().await.unwrap(), 7);
        Ok(path)
    }

    #[tokio::test]
    async fn uses_a_tunnel_until_the_node_can_be_dialed() {
        let ca = CertificateAuthority::generate("test").unwrap();
        let (connector, socket) = connector(&ca, "n1");
        assert_eq!(connect(&connector).await, Ok(Path::Tunnel));
        let error = connect(&connector).await.unwrap_err();
        assert!(error.contains("refused") && error.ends_with("not connected (waited: true)"), "{error}");
        tokio::spawn(listen(issue(&ca, "n1", Role::Node), socket.listen(8).unwrap()));
        assert_eq!(connect(&connector).await, Ok(Path::Direct));
        assert!(!connector.expects_tunnel.load(Relaxed));
    }

    #[tokio::test]
    async fn does_not_wait_for_a_node_that_is_not_ready() {
        let (mut connector, _socket) = connector(&CertificateAuthority::generate("test").unwrap(), "n1");
        connector.node.ready = false;
        assert_eq!(connect(&connector).await, Ok(Path::Tunnel));
        let error = connect(&connector).await.unwrap_err();
        assert!(error.ends_with("(waited: false)"), "{error}");
    }

    #[tokio::test]
    async fn a_silent_host_at_the_nodes_address_does_not_block_the_tunnel() {
        let (connector, socket) = connector(&CertificateAuthority::generate("test").unwrap(), "n1");
        let _silent = socket.listen(8).unwrap();
        assert_eq!(connect(&connector).await, Ok(Path::Tunnel));
    }

    #[tokio::test]
    async fn another_host_is_rejected_on_both_paths() {
        let ca = CertificateAuthority::generate("test").unwrap();
        for (name, role) in [("n2", Role::Node), ("n1", Role::Master)] {
            let (connector, socket) = connector(&ca, "n3");
            tokio::spawn(listen(issue(&ca, name, role), socket.listen(8).unwrap()));
            let error = connect(&connector).await.unwrap_err();
            assert!(error.contains(&format!("another host, {name:?};")) && error.ends_with("\"n3\""), "{error}");
        }
    }
}
