//! Mutual TLS with other nodes, and the rule for which volumes each may reach.

use super::ACCEPT_RETRY_DELAY;
use crate::protocol::Peer;
use parking_lot::RwLock;
use raftsman_blocks::{ByteStream, Connector, Host, Node};
use raftsman_config::Role;
use raftsman_pki::{Derived, HostCredentials, HostIdentity, Pems, RetirementGuard};
use raftsman_util::task;
use rustls::{ClientConfig, CommonState, ServerConfig};
use socket2::{SockRef, TcpKeepalive};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd as _;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_rustls::{TlsAcceptor, TlsConnector};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The transport judges a peer by the bytes that the socket takes, so the kernel must not buffer megabytes of them.
const MAX_UNSENT_BYTES: u32 = 128 << 10;
/// Closes the connection of a peer that has lost power, or has given it up during a partition. With the kernel's settings,
/// each such fault would hold descriptors and buffers for over two hours.
const KEEPALIVE: TcpKeepalive =
    TcpKeepalive::new().with_time(Duration::from_secs(30)).with_interval(Duration::from_secs(10)).with_retries(6);

/// Who may reach which volume.
#[derive(Default)]
struct Rules {
    peers: BTreeMap<String, Peer>,
    /// A new copy knows no members yet, and one that lags may not know its leader.
    placements: BTreeMap<String, BTreeSet<String>>,
    /// The nodes of each group, as its copy here has them. So a volume works even if the masters have forgotten it.
    members: BTreeMap<String, BTreeSet<String>>,
}

impl Rules {
    /// A peer that the agent has not named may be revoked.
    fn is_trusted(&self, host: &HostIdentity) -> bool {
        let is_valid = |peer: &Peer| peer.revoked_until.is_none_or(|until| host.issued_at > until);

        host.roles.contains(&Role::Node) && self.peers.get(&host.name).is_some_and(is_valid)
    }

    fn allows(&self, host: &HostIdentity, volume: &str) -> bool {
        let mut lists = [&self.placements, &self.members].into_iter().filter_map(|nodes| nodes.get(volume));

        self.is_trusted(host) && lists.any(|nodes| nodes.contains(&host.name))
    }
}

pub(super) struct Peers {
    rules: RwLock<Rules>,
    port: u16,
    credentials: HostCredentials,
    client: Derived<Arc<ClientConfig>>,
    server: Derived<Arc<ServerConfig>>,
}

impl Peers {
    pub fn new(credentials: HostCredentials, port: u16) -> Self {
        Self {
            rules: RwLock::default(),
            port,
            client: Derived::new(credentials.clone()),
            server: Derived::new(credentials.clone()),
            credentials,
        }
    }

    pub fn configure(&self, peers: BTreeMap<String, Peer>, placements: BTreeMap<String, BTreeSet<String>>) {
        let mut rules = self.rules.write();
        rules.placements = placements;

        // No peer is forgotten, because a new agent names the members of orphans only in its second call.
        for (name, peer) in peers {
            if !peer.is_uncertain || !rules.peers.contains_key(&name) {
                rules.peers.insert(name, peer);
            }
        }
    }

    pub fn set_members(&self, volume: &str, nodes: BTreeSet<String>) {
        let members = &mut self.rules.write().members;
        if nodes.is_empty() {
            members.remove(volume);
        } else {
            members.insert(volume.to_owned(), nodes);
        }
    }

    /// The node's current address, if the agent knows it.
    pub fn address(&self, node: &str) -> Option<SocketAddr> {
        Some(SocketAddr::new(self.rules.read().peers.get(node)?.address?, self.port))
    }

    pub async fn accept(self: &Arc<Self>, listener: TcpListener, host: &Host) {
        loop {
            let Ok((stream, source)) = listener.accept().await else {
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            };

            let served = self.clone().serve(stream, host.clone());
            task::spawn(async move {
                if let Err(error) = served.await {
                    tracing::debug!(%source, %error, "a connection from another node failed");
                }
            });
        }
    }

    async fn serve(self: Arc<Self>, stream: TcpStream, host: Host) -> io::Result<()> {
        tune(&stream)?;
        let acceptor = TlsAcceptor::from(self.server.get(Pems::grpc_server_config)?);
        let stream = timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream)).await??;

        let peer = self.authenticate(stream.get_ref().1)?;
        let stream = RetirementGuard::new(stream, &self.credentials);

        // Asked for each request, so a revocation also ends what an open connection may do.
        raftsman_blocks::serve(&host, stream, &move |volume: &str| self.rules.read().allows(&peer, volume)).await
    }

    fn authenticate(&self, connection: &CommonState) -> io::Result<HostIdentity> {
        let leaf = connection.peer_certificates().and_then(<[_]>::first);
        let host = leaf.and_then(|leaf| HostIdentity::from_der(leaf));

        host.filter(|host| self.rules.read().is_trusted(host))
            .ok_or_else(|| io::Error::other("the peer is not a node that shares a volume with this one"))
    }
}

fn tune(stream: &TcpStream) -> io::Result<()> {
    raftsman_sys::cap_tcp_rto(stream.as_fd());
    SockRef::from(stream).set_tcp_keepalive(&KEEPALIVE)?;
    SockRef::from(stream).set_tcp_notsent_lowat(MAX_UNSENT_BYTES)?;

    stream.set_nodelay(true)
}

pub(super) struct Dialer(pub Arc<Peers>);

#[async_trait::async_trait]
impl Connector for Dialer {
    async fn connect(&self, node: &Node) -> io::Result<Box<dyn ByteStream>> {
        let peers = &self.0;
        let address = match peers.address(&node.name) {
            Some(address) => address,
            None => node.address.parse().map_err(io::Error::other)?,
        };

        let stream = TcpStream::connect(address).await?;
        tune(&stream)?;
        let connector = TlsConnector::from(peers.client.get(|pems| pems.client_config(&[]))?);
        let stream = connector.connect(address.ip().into(), stream).await?;

        // The address may have passed to another node.
        let peer = peers.authenticate(stream.get_ref().1)?;
        if peer.name != node.name {
            return Err(io::Error::other(format!("{address} is node {}, not {}", peer.name, node.name)));
        }

        Ok(Box::new(stream))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_idle_connection_is_probed_within_a_minute() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();

        tune(&stream).unwrap();

        let socket = SockRef::from(&stream);
        assert!(socket.keepalive().unwrap());
        assert!(socket.tcp_keepalive_time().unwrap() <= Duration::from_secs(60));
    }

    #[test]
    fn a_node_reaches_only_its_own_volumes_with_a_valid_certificate() {
        let nodes = |volume: &str, node: &str| BTreeMap::from([(volume.to_owned(), [node.to_owned()].into())]);
        let peer = |name: &str| (name.to_owned(), Peer { revoked_until: Some(10), ..Peer::default() });
        let rules =
            Rules { peers: [peer("n1"), peer("n2")].into(), placements: nodes("a", "n1"), members: nodes("b", "n2") };

        for (name, role, issued_at, volume, expected) in [
            ("n1", Role::Node, 11, "a", true),
            ("n2", Role::Node, 11, "b", true),
            ("n1", Role::Node, 11, "b", false),
            ("n1", Role::Node, 10, "a", false),
            ("n1", Role::Master, 11, "a", false),
            ("n3", Role::Node, 11, "a", false),
        ] {
            let host = HostIdentity { name: name.to_owned(), roles: vec![role], issued_at, addresses: Vec::new() };
            assert_eq!(rules.allows(&host, volume), expected, "{host:?}, {volume}");
        }
    }
}
