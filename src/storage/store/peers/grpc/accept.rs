//! Accepts TLS connections on the peer port and routes them by the ALPN protocols of their ClientHello.

use crate::peers::grpc::PEER_ALPN;
use crate::peers::grpc::handshake_log::HandshakeLog;
use raftsman_pki::{Derived, HostCredentials, Pems};
use std::collections::VecDeque;
use std::io;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinHandle};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::server::Acceptor;
use tokio_rustls::server::TlsStream;

/// Connections that stay silent are closed after this time.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum number of concurrent handshakes, sized for many nodes reconnecting at once. One more aborts the oldest. A
/// handshake takes milliseconds, so silent connections evict each other and leave file descriptors for the log.
const MAX_HANDSHAKES: usize = 1024;

/// Delay after a failed accept, for example for lack of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// Maximum number of established connections waiting to be served.
const BACKLOG: usize = 64;

/// A queue of established connections.
pub(super) type Accepted = mpsc::Receiver<io::Result<TlsStream<TcpStream>>>;

/// Where a [`PeerAcceptor`] delivers its connections.
pub(super) struct ConnectionQueues {
    /// Those that carry Raft RPCs.
    pub(super) peers: Accepted,
    pub(super) others: Accepted,
}

#[derive(Clone)]
pub(super) struct PeerAcceptor {
    config: Arc<Derived<Arc<ServerConfig>>>,
    timeout: Duration,
    max_handshakes: usize,
    /// The runtime that does all I/O for peer connections.
    runtime: Handle,
    peers: mpsc::Sender<io::Result<TlsStream<TcpStream>>>,
    others: mpsc::Sender<io::Result<TlsStream<TcpStream>>>,
}

impl PeerAcceptor {
    pub(super) fn new(tls: &HostCredentials, runtime: Handle) -> io::Result<(Self, ConnectionQueues)> {
        let config = Arc::new(Derived::new(tls.clone()));
        config.get(Pems::grpc_server_config)?;

        let (peers, peers_rx) = mpsc::channel(BACKLOG);
        let (others, others_rx) = mpsc::channel(BACKLOG);
        let acceptor =
            Self { config, timeout: HANDSHAKE_TIMEOUT, max_handshakes: MAX_HANDSHAKES, runtime, peers, others };

        Ok((acceptor, ConnectionQueues { peers: peers_rx, others: others_rx }))
    }

    /// Accepts until it is dropped.
    pub(super) async fn run(self, listener: TcpListener) {
        let mut handshakes: VecDeque<AbortHandle> = VecDeque::new();
        let log = Arc::new(HandshakeLog::default());

        loop {
            match listener.accept().await {
                Ok((connection, from)) => {
                    handshakes.retain(|other| !other.is_finished());
                    if handshakes.len() >= self.max_handshakes
                        && let Some(oldest) = handshakes.pop_front()
                    {
                        oldest.abort();
                    }

                    let handshake = tokio::spawn(tls_handshake(self.config.clone(), self.timeout, connection));
                    handshakes.push_back(handshake.abort_handle());

                    let acceptor = self.clone();
                    let log = log.clone();
                    tokio::spawn(async move {
                        if let Err(error) = acceptor.route(handshake).await {
                            log.failed(from.ip(), &error);
                        }
                    });
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to accept a connection on the peer port");
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                }
            }
        }
    }

    /// Only handshakes are evicted; an established connection may wait to be served.
    async fn route(self, handshake: JoinHandle<io::Result<(TlsStream<TcpStream>, bool)>>) -> io::Result<()> {
        let (stream, is_peer) = handshake.await.map_err(io::Error::other)??;
        let (stream, to) =
            if is_peer { (move_to_runtime(stream, &self.runtime).await?, self.peers) } else { (stream, self.others) };
        to.send(Ok(stream)).await.map_err(|_| io::Error::other("the peer port is no longer served"))
    }
}

/// Performs the handshake, and returns the stream and whether it is a peer connection.
async fn tls_handshake(
    config: Arc<Derived<Arc<ServerConfig>>>,
    timeout: Duration,
    connection: TcpStream,
) -> io::Result<(TlsStream<TcpStream>, bool)> {
    connection.set_nodelay(true)?;
    let started = with_timeout(timeout, LazyConfigAcceptor::new(Acceptor::default(), connection)).await?;
    let is_peer =
        started.client_hello().alpn().is_some_and(|mut offered| offered.any(|protocol| protocol == PEER_ALPN));

    let config = config.get(Pems::grpc_server_config)?;
    // Peers handshake here too, so that clients without a certificate cost the Raft thread nothing.
    let stream = with_timeout(timeout, started.into_stream(config)).await?;
    Ok((stream, is_peer))
}

async fn with_timeout<T>(timeout: Duration, handshake: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let timed_out = || io::Error::new(io::ErrorKind::TimedOut, "TLS handshake timed out");
    tokio::time::timeout(timeout, handshake).await.map_err(|_| timed_out())?
}

/// Moves the stream to the I/O driver of another runtime.
async fn move_to_runtime(mut stream: TlsStream<TcpStream>, to: &Handle) -> io::Result<TlsStream<TcpStream>> {
    let socket = std::net::TcpStream::from(stream.get_ref().0.as_fd().try_clone_to_owned()?);
    let moving = to.spawn(async move {
        *stream.get_mut().0 = TcpStream::from_std(socket)?;
        Ok(stream)
    });
    moving.await.map_err(io::Error::other)?
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peers::grpc::connector::{ConnectTimeouts, PeerConnector};
    use crate::raft::types::Member;
    use tokio::io::AsyncReadExt;
    use tokio_rustls::TlsConnector;
    use tokio_rustls::rustls::pki_types::ServerName;

    const TIMEOUTS: ConnectTimeouts = ConnectTimeouts { tcp: HANDSHAKE_TIMEOUT, handshake: HANDSHAKE_TIMEOUT };

    fn tls() -> HostCredentials {
        let own = rcgen::generate_simple_self_signed(["m1".to_owned()]).unwrap();
        let certificate = own.cert.pem();
        Pems { ca: certificate.clone(), certificate, key: own.signing_key.serialize_pem() }.into()
    }

    struct LogLines(mpsc::UnboundedSender<String>);

    impl io::Write for LogLines {
        fn write(&mut self, line: &[u8]) -> io::Result<usize> {
            let _ = self.0.send(String::from_utf8_lossy(line).into_owned());
            Ok(line.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[tokio::test]
    async fn an_expired_client_certificate_is_logged_as_a_warning() {
        let (lines, mut logged) = mpsc::unbounded_channel();
        let warnings = tracing_subscriber::fmt().with_max_level(tracing::Level::WARN);
        let _default = tracing::subscriber::set_default(warnings.with_writer(move || LogLines(lines.clone())).finish());
        let tls = tls();
        let (acceptor, _queues) = PeerAcceptor::new(&tls, Handle::current()).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let member = Member { name: "m1".into(), address: listener.local_addr().unwrap().to_string() };
        let running = tokio::spawn(acceptor.run(listener));

        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let mut params = rcgen::CertificateParams::new(["n1".to_owned()]).unwrap();
        params.not_after = rcgen::date_time_ymd(2000, 1, 1);
        let certificate = params.self_signed(&key).unwrap().pem();
        let expired =
            HostCredentials::from(Pems { ca: tls.current().ca.clone(), certificate, key: key.serialize_pem() });
        let connector = PeerConnector::new(&expired, &member, TIMEOUTS).unwrap();
        let _connection = connector.connect().await;
        let line = tokio::time::timeout(Duration::from_secs(30), logged.recv()).await.unwrap().unwrap();
        assert!(line.contains("127.0.0.1") && line.to_lowercase().contains("expired"), "{line}");
        running.abort();
    }

    #[tokio::test]
    async fn new_connections_use_replaced_credentials() {
        let server = tls();
        let client = tls();
        let (acceptor, mut queues) = PeerAcceptor::new(&server, Handle::current()).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let member = Member { name: "m1".into(), address: listener.local_addr().unwrap().to_string() };
        let running = tokio::spawn(acceptor.run(listener));

        let connector = PeerConnector::new(&client, &member, TIMEOUTS).unwrap();
        assert!(connector.clone().connect().await.is_err());

        let next = tls().current();
        assert!(server.replace(Pems::clone(&next)) && client.replace(Pems::clone(&next)));
        let _connection = connector.connect().await.unwrap();
        assert!(queues.peers.recv().await.unwrap().is_ok());

        running.abort();
    }

    #[tokio::test]
    async fn silent_connections_do_not_lock_out_peers() {
        let tls = tls();
        let (acceptor, mut queues) = PeerAcceptor::new(&tls, Handle::current()).unwrap();
        // With this timeout, connections are closed only by eviction.
        let acceptor = PeerAcceptor { max_handshakes: 4, timeout: Duration::from_secs(3600), ..acceptor };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let running = tokio::spawn(acceptor.run(listener));

        let mut silent = Vec::new();
        for _ in 0..40 {
            silent.push(TcpStream::connect(address).await.unwrap());
        }

        for (number, connection) in silent[..36].iter_mut().enumerate() {
            let ended = tokio::time::timeout(Duration::from_secs(20), connection.read(&mut [0])).await;
            assert!(matches!(ended, Ok(Ok(0) | Err(_))), "connection {number} is kept");
        }

        let member = Member { name: "m1".into(), address: address.to_string() };
        let connector = PeerConnector::new(&tls, &member, TIMEOUTS).unwrap();
        let (peer, served) = tokio::join!(connector.connect(), queues.peers.recv());
        assert!(peer.is_ok() && served.unwrap().is_ok());

        running.abort();
    }

    #[tokio::test]
    async fn routes_peers_and_others_despite_silent_connection() {
        let tls = tls();
        let (acceptor, mut queues) = PeerAcceptor::new(&tls, Handle::current()).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let running = tokio::spawn(acceptor.run(listener));
        let _silent = TcpStream::connect(address).await.unwrap();

        let member = Member { name: "m1".into(), address: address.to_string() };
        let connector = PeerConnector::new(&tls, &member, TIMEOUTS).unwrap();
        let (peer, served) = tokio::join!(connector.connect(), queues.peers.recv());
        assert_eq!(served.unwrap().unwrap().get_ref().1.alpn_protocol(), Some(b"h2".as_slice()));
        drop(peer.unwrap());

        let connection = TcpStream::connect(address).await.unwrap();
        let connector = TlsConnector::from(tls.current().client_config(&[]).unwrap());
        let connecting = connector.connect(ServerName::try_from("m1").unwrap(), connection);
        let (other, served) = tokio::join!(connecting, queues.others.recv());
        assert!(served.unwrap().is_ok() && other.is_ok());
        assert!(queues.peers.try_recv().is_err() && queues.others.try_recv().is_err());
        running.abort();
    }
}
