//! Connections as they come in: told apart by what their first message asks for, before anything else is done for them.

use crate::config::PeerTls;
use crate::peers::grpc::PEER;
use crate::peers::grpc::handshake_log::HandshakeLog;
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
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::server::{Acceptor, WebPkiClientVerifier};
use tokio_rustls::rustls::{RootCertStore, ServerConfig};
use tokio_rustls::server::TlsStream;

/// Who connects and says nothing is let go after this.
const HANDSHAKE: Duration = Duration::from_secs(10);

/// Connections at their handshake at once: as many as nodes that come back together. One more ends the one that has been at it
/// longest. A handshake takes milliseconds, so those who say nothing drive out one another, and leave descriptors for the log.
const HANDSHAKES: usize = 1024;

/// After an accept that failed, for want of file descriptors for example.
const PAUSE: Duration = Duration::from_millis(50);

/// Connections with their handshake behind them, which wait to be served.
const WAITING: usize = 64;

/// Where connections go.
pub(super) type Accepted = mpsc::Receiver<io::Result<TlsStream<TcpStream>>>;

/// Sorts connections; see the module.
#[derive(Clone)]
pub(super) struct Sorting {
    config: Arc<ServerConfig>,
    /// See [`HANDSHAKE`].
    patience: Duration,
    /// See [`HANDSHAKES`].
    places: usize,
    /// Carries those of peers, reading and writing included.
    runtime: Handle,
    peers: mpsc::Sender<io::Result<TlsStream<TcpStream>>>,
    others: mpsc::Sender<io::Result<TlsStream<TcpStream>>>,
}

impl Sorting {
    /// With these certificates; gives the ends at which connections of peers and all others come out.
    pub(super) fn new(tls: &PeerTls, runtime: Handle) -> io::Result<(Self, Accepted, Accepted)> {
        let (peers, of_peers) = mpsc::channel(WAITING);
        let (others, of_others) = mpsc::channel(WAITING);
        let config = server_config(tls)?;
        Ok((Self { config, patience: HANDSHAKE, places: HANDSHAKES, runtime, peers, others }, of_peers, of_others))
    }

    /// Accepts until it is dropped.
    pub(super) async fn run(self, listener: TcpListener) {
        let mut shaking: VecDeque<AbortHandle> = VecDeque::new();
        let log = Arc::new(HandshakeLog::default());
        loop {
            match listener.accept().await {
                Ok((connection, from)) => {
                    shaking.retain(|other| !other.is_finished());
                    if shaking.len() >= self.places
                        && let Some(longest) = shaking.pop_front()
                    {
                        longest.abort();
                    }
                    let handshake = tokio::spawn(shake(self.config.clone(), self.patience, connection));
                    shaking.push_back(handshake.abort_handle());
                    let (sorting, log) = (self.clone(), log.clone());
                    tokio::spawn(async move {
                        if let Err(error) = sorting.sort(handshake).await {
                            log.failed(from.ip(), &error);
                        }
                    });
                }
                Err(error) => {
                    tracing::warn!(%error, "the peer port cannot accept");
                    tokio::time::sleep(PAUSE).await;
                }
            }
        }
    }

    /// Only the handshake is ended for want of a place: whoever has it behind him may wait to be served.
    async fn sort(self, handshake: JoinHandle<io::Result<(TlsStream<TcpStream>, bool)>>) -> io::Result<()> {
        let (stream, of_peer) = handshake.await.map_err(io::Error::other)??;
        let (stream, to) =
            if of_peer { (moved(stream, &self.runtime).await?, self.peers) } else { (stream, self.others) };
        to.send(Ok(stream)).await.map_err(|_| io::Error::other("the port is served no more"))
    }
}

/// The connection with its handshake behind it, and whether it is a peer's.
async fn shake(
    config: Arc<ServerConfig>,
    patience: Duration,
    connection: TcpStream,
) -> io::Result<(TlsStream<TcpStream>, bool)> {
    connection.set_nodelay(true)?;
    let started = timed(patience, LazyConfigAcceptor::new(Acceptor::default(), connection)).await?;
    let of_peer = started.client_hello().alpn().is_some_and(|mut asked| asked.any(|protocol| protocol == PEER));
    // Also for peers: whoever has no certificate costs the Raft thread nothing.
    let stream = timed(patience, started.into_stream(config)).await?;
    Ok((stream, of_peer))
}

async fn timed<T>(patience: Duration, shaking: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let late = || io::Error::new(io::ErrorKind::TimedOut, "no handshake");
    tokio::time::timeout(patience, shaking).await.map_err(|_| late())?
}

/// The stream, known to the poller of this runtime instead of the one that it came by.
async fn moved(mut stream: TlsStream<TcpStream>, to: &Handle) -> io::Result<TlsStream<TcpStream>> {
    let socket = std::net::TcpStream::from(stream.get_ref().0.as_fd().try_clone_to_owned()?);
    let moving = to.spawn(async move {
        *stream.get_mut().0 = TcpStream::from_std(socket)?;
        Ok(stream)
    });
    moving.await.map_err(io::Error::other)?
}

fn server_config(tls: &PeerTls) -> io::Result<Arc<ServerConfig>> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(&tls.ca)? {
        roots.add(certificate).map_err(io::Error::other)?;
    }
    let verifier = WebPkiClientVerifier::builder(Arc::new(roots)).build().map_err(io::Error::other)?;
    let builder = ServerConfig::builder().with_client_cert_verifier(verifier);
    let mut config =
        builder.with_single_cert(certificates(&tls.certificate)?, key(&tls.key)?).map_err(io::Error::other)?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(Arc::new(config))
}

/// The certificates of a PEM text.
pub(super) fn certificates(pem: &str) -> io::Result<Vec<CertificateDer<'static>>> {
    CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<_, _>>().map_err(io::Error::other)
}

/// The key of a PEM text.
pub(super) fn key(pem: &str) -> io::Result<PrivateKeyDer<'static>> {
    PrivateKeyDer::from_pem_slice(pem.as_bytes()).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::peers::grpc::connector::PeerConnector;
    use crate::raft::types::Member;
    use tokio::io::AsyncReadExt;
    use tokio_rustls::TlsConnector;
    use tokio_rustls::rustls::ClientConfig;
    use tokio_rustls::rustls::pki_types::ServerName;

    fn tls() -> PeerTls {
        let own = rcgen::generate_simple_self_signed(["m1".to_owned()]).unwrap();
        let certificate = own.cert.pem();
        PeerTls { ca: certificate.clone(), certificate, key: own.signing_key.serialize_pem() }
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
        let (sorting, _of_peers, _of_others) = Sorting::new(&tls, Handle::current()).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let member = Member { name: "m1".into(), address: listener.local_addr().unwrap().to_string() };
        let running = tokio::spawn(sorting.run(listener));

        let key = rcgen::KeyPair::generate().unwrap();
        let mut params = rcgen::CertificateParams::new(["n1".to_owned()]).unwrap();
        params.not_after = rcgen::date_time_ymd(2000, 1, 1);
        let expired = PeerTls { certificate: params.self_signed(&key).unwrap().pem(), key: key.serialize_pem(), ..tls };
        let connector = PeerConnector::new(&expired, &member, (HANDSHAKE, HANDSHAKE), |_| ()).unwrap();
        let _connection = connector.connect().await;
        let line = tokio::time::timeout(Duration::from_secs(30), logged.recv()).await.unwrap().unwrap();
        assert!(line.contains("127.0.0.1") && line.to_lowercase().contains("expired"), "{line}");
        running.abort();
    }

    #[tokio::test]
    async fn a_peer_gets_in_however_many_are_silent() {
        let tls = tls();
        let (sorting, mut of_peers, _of_others) = Sorting::new(&tls, Handle::current()).unwrap();
        // Whoever is let go is so for want of a place.
        let sorting = Sorting { places: 4, patience: Duration::from_secs(3600), ..sorting };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let running = tokio::spawn(sorting.run(listener));
        let mut silent = Vec::new();
        for _ in 0..40 {
            silent.push(TcpStream::connect(address).await.unwrap());
        }
        for (number, connection) in silent[..36].iter_mut().enumerate() {
            let ended = tokio::time::timeout(Duration::from_secs(20), connection.read(&mut [0])).await;
            assert!(matches!(ended, Ok(Ok(0) | Err(_))), "connection {number} is kept");
        }
        let member = Member { name: "m1".into(), address: address.to_string() };
        let connector = PeerConnector::new(&tls, &member, (HANDSHAKE, HANDSHAKE), |_| ()).unwrap();
        let (peer, served) = tokio::join!(connector.connect(), of_peers.recv());
        assert!(peer.is_ok() && served.unwrap().is_ok());
        running.abort();
    }

    #[tokio::test]
    async fn peers_are_told_from_others_and_who_is_silent_holds_up_nobody() {
        let tls = tls();
        let (sorting, mut of_peers, mut of_others) = Sorting::new(&tls, Handle::current()).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let running = tokio::spawn(sorting.run(listener));
        let _silent = TcpStream::connect(address).await.unwrap();

        let member = Member { name: "m1".into(), address: address.to_string() };
        let connector = PeerConnector::new(&tls, &member, (HANDSHAKE, HANDSHAKE), |_| ()).unwrap();
        let (peer, served) = tokio::join!(connector.connect(), of_peers.recv());
        assert_eq!(served.unwrap().unwrap().get_ref().1.alpn_protocol(), Some(b"h2".as_slice()));
        drop(peer.unwrap());

        let mut roots = RootCertStore::empty();
        roots.add(certificates(&tls.ca).unwrap().remove(0)).unwrap();
        let config = ClientConfig::builder().with_root_certificates(roots);
        let config = config.with_client_auth_cert(certificates(&tls.certificate).unwrap(), key(&tls.key).unwrap());
        let connection = TcpStream::connect(address).await.unwrap();
        let connector = TlsConnector::from(Arc::new(config.unwrap()));
        let connecting = connector.connect(ServerName::try_from("m1").unwrap(), connection);
        let (other, served) = tokio::join!(connecting, of_others.recv());
        assert!(served.unwrap().is_ok() && other.is_ok());
        assert!(of_peers.try_recv().is_err() && of_others.try_recv().is_err());
        running.abort();
    }
}
