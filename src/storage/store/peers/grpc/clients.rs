//! gRPC clients for the other members. They connect lazily and reconnect automatically.

use crate::config::ConfigError;
use crate::peers::grpc::connector::{ConnectTimeouts, PeerConnector};
use crate::peers::grpc::heartbeats::HeartbeatStream;
use crate::peers::grpc::peer::GrpcPeer;
use crate::peers::grpc::{CONNECTION_WINDOW_BYTES, MAX_MESSAGE_BYTES, STREAM_WINDOW_BYTES};
use crate::peers::{Peer, PeerError, Transport, Window};
use crate::raft::config::Timing;
use crate::raft::types::Member;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use raftsman_pki::HostCredentials;
use raftsman_proto::v1::peers_client::PeersClient;
use std::collections::HashMap;
use std::fmt::Display;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::{Channel, Endpoint, Uri};

/// The TLS handshake timeout as a multiple of the connect timeout; a handshake needs CPU time on both sides.
const HANDSHAKE_TIMEOUT_FACTOR: u32 = 4;

type NewConnector = fn(&HostCredentials, &Member, ConnectTimeouts) -> std::io::Result<PeerConnector>;

/// A client on one connection.
pub(crate) type Client = PeersClient<Channel>;

/// Three connections, so that neither a batch of entries nor a snapshot holds up a heartbeat.
pub(crate) struct Clients {
    /// Heartbeats, votes and read indexes.
    pub(crate) control: Client,
    /// Entries and forwarded transactions.
    pub(crate) bulk: Client,
    /// Snapshots.
    pub(crate) snapshot: Client,
}

/// All peers of a member.
pub(crate) struct PeerClients {
    cluster: MetadataValue<Ascii>,
    member: MetadataValue<Ascii>,
    tls: HostCredentials,
    timing: Timing,
    runtime: tokio::runtime::Handle,
    peers: Mutex<HashMap<u64, (Member, Arc<GrpcPeer>)>>,
    lineage: Arc<AtomicU64>,
    rejections: Arc<Notify>,
    window: Arc<OnceLock<Arc<Window>>>,
}

impl PeerClients {
    /// Creates the clients of `member`. The connections run on `runtime`.
    ///
    /// # Errors
    ///
    /// The cluster ID is not a valid metadata value.
    pub(crate) fn new(
        cluster: &str,
        member: u64,
        tls: HostCredentials,
        timing: Timing,
        runtime: tokio::runtime::Handle,
    ) -> Result<Self, ConfigError> {
        let cluster = super::cluster_metadata(cluster)?;
        let member = MetadataValue::from(member);

        Ok(Self {
            cluster,
            member,
            tls,
            timing,
            runtime,
            peers: Mutex::default(),
            lineage: Arc::default(),
            rejections: Arc::default(),
            window: Arc::default(),
        })
    }

    fn endpoint(&self, uri: String) -> Result<Endpoint, tonic::transport::Error> {
        Ok(Endpoint::from_shared(uri)?
            .connect_timeout(self.timing.connect)
            .http2_keep_alive_interval(self.timing.keepalive)
            .keep_alive_timeout(self.timing.keepalive)
            // The kernel probes a connection without requests, which wakes neither process.
            .keep_alive_while_idle(false)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .tcp_nodelay(true))
    }

    fn client(&self, member: &Member, new_connector: NewConnector) -> Result<Client, PeerError> {
        let unreachable = |error: &dyn Display| {
            PeerError::Unreachable(format!("peer {} at {}: {error}", member.name, member.address))
        };

        let timeouts =
            ConnectTimeouts { tcp: self.timing.connect, handshake: self.timing.connect * HANDSHAKE_TIMEOUT_FACTOR };
        let connector = new_connector(&self.tls, member, timeouts).map_err(|error| unreachable(&error))?;

        // The connector does the TLS.
        let endpoint = self.endpoint(format!("http://{}", member.address)).map_err(|error| unreachable(&error))?;
        let endpoint = endpoint.connect_timeout(timeouts.tcp + timeouts.handshake);

        let _guard = self.runtime.enter();
        let connect = tower::service_fn(move |_: Uri| connector.clone().connect());
        Ok(client(endpoint.connect_with_connector_lazy(connect)))
    }
}

fn client(channel: Channel) -> Client {
    PeersClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES).max_encoding_message_size(MAX_MESSAGE_BYTES)
}

impl Transport for PeerClients {
    fn peer(&self, id: u64, member: &Member) -> Result<Arc<dyn Peer>, PeerError> {
        let mut peers = self.peers.lock();
        if let Some((known, peer)) = peers.get(&id)
            && known == member
        {
            return Ok(peer.clone());
        }

        let raft = || self.client(member, PeerConnector::new);
        let snapshot = self.client(member, PeerConnector::for_snapshots)?;
        let clients = Clients { control: raft()?, bulk: raft()?, snapshot };

        let peer = Arc::new(GrpcPeer {
            cluster: self.cluster.clone(),
            member: self.member.clone(),
            target: id,
            name: member.name.clone(),
            window: self.window.clone(),
            lineage: self.lineage.clone(),
            rejections: self.rejections.clone(),
            clients,
            heartbeats: HeartbeatStream::new(),
        });

        peers.insert(id, (member.clone(), peer.clone()));
        Ok(peer)
    }

    fn refuses_connections<'a>(&'a self, _id: u64, member: &'a Member) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let connection = TcpStream::connect(member.address.as_str()).await;
            connection.is_err_and(|error| error.kind() == std::io::ErrorKind::ConnectionRefused)
        })
    }

    fn set_lineage(&self, lineage: u64) {
        self.lineage.store(lineage, Ordering::Release);
    }

    fn set_window(&self, window: Arc<Window>) {
        self.window.get_or_init(|| window);
    }

    fn rejections(&self) -> Option<&Notify> {
        Some(self.rejections.as_ref())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Profile;
    use crate::rt;
    use std::time::Duration;
    use tokio::net::{TcpListener, TcpSocket};

    fn credentials() -> HostCredentials {
        let own = rcgen::generate_simple_self_signed(["m1".to_owned()]).unwrap();
        let certificate = own.cert.pem();

        raftsman_pki::Pems { ca: certificate.clone(), certificate, key: own.signing_key.serialize_pem() }.into()
    }

    #[tokio::test]
    async fn only_a_port_without_a_listener_refuses_connections() {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let member = Member { name: "m2".into(), address: socket.local_addr().unwrap().to_string() };
        let timing = Timing::from_profile(Profile::Lan);
        let peers = PeerClients::new("test", 1, credentials(), timing, tokio::runtime::Handle::current()).unwrap();
        assert!(peers.refuses_connections(2, &member).await);

        // A paused process accepts nothing either.
        let _listener = socket.listen(1).unwrap();
        assert!(!peers.refuses_connections(2, &member).await);
    }

    #[tokio::test]
    async fn reconnects_to_member_that_accepts_and_hangs() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let member = Member { name: "m2".into(), address: listener.local_addr().unwrap().to_string() };
        let tls = credentials();
        let timing = Timing { connect: Duration::from_millis(20), ..Timing::from_profile(Profile::Lan) };
        let handle = tokio::runtime::Handle::current();
        let peers = PeerClients::new("test", 1, tls, timing, handle).unwrap();
        let peer = peers.peer(2, &member).unwrap();

        let requests = async {
            loop {
                assert!(peer.identity(1, Duration::from_millis(50)).await.is_err());
            }
        };
        // Both connections stay open and silent.
        let calls = async {
            let first = listener.accept().await.unwrap();
            (first, listener.accept().await.unwrap())
        };

        tokio::select! {
            biased;
            called = rt::timeout(Duration::from_secs(20), calls) => {
                called.unwrap();
            }
            () = requests => {}
        }
    }
}
