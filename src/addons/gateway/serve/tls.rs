//! TLS from clients: terminates it with the active table's certificates, or passes it through, by SNI. A changed Secret
//! applies from the next handshake.

use crate::plan::table::{CertificateRequest, ListenerId};
use crate::serve::client::TlsSession;
use crate::serve::routing::ActiveRoute;
use crate::serve::worker::SharedState;
use raftsman_util::relay::Resettable;
use raftsman_util::tls::{provider, server_provider};
use rustls::NamedGroup;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{
    Accepted, Acceptor, ClientHello, NoServerSessionStorage, ResolvesServerCert, WebPkiClientVerifier,
};
use rustls::sign::CertifiedKey;
use rustls::{DigitallySignedStruct, DistinguishedName, ServerConfig, SignatureScheme};
use std::io;
use std::sync::Arc;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio_rustls::server::{StartHandshake, TlsStream};

const MAX_HELLO_BYTES: usize = 64 << 10;

/// Resolves the certificate for a listener by SNI.
#[derive(Debug)]
struct CertResolver {
    shared: Arc<SharedState>,
    listener: ListenerId,
}

impl ResolvesServerCert for CertResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let routing = self.shared.routing();
        let configured = routing.table.port(self.listener).and_then(|port| port.certificate(hello.server_name()));

        configured.or_else(|| self.shared.default_certificate())
    }
}

pub enum Handshake {
    Http(Box<TlsStream<Resettable>>, TlsSession),
    /// A decrypted stream for this route.
    Terminated(Box<TlsStream<Resettable>>, Arc<ActiveRoute>),
    /// A stream for this route, and the bytes already read from it.
    Passthrough(Resettable, Arc<ActiveRoute>, Vec<u8>),
}

/// The TLS configuration of one listener.
#[derive(Debug)]
pub struct TlsServer {
    certificates: Arc<CertResolver>,
    /// For HTTPS without client certificates.
    common: Arc<ServerConfig>,
}

impl TlsServer {
    pub fn new(shared: &Arc<SharedState>, listener: ListenerId) -> Result<Self, rustls::Error> {
        let certificates = Arc::new(CertResolver { shared: Arc::clone(shared), listener });
        let mut common = https_config(server_provider(), &certificates, None)?;
        // Session tickets let returning clients skip the key exchange, on any worker.
        common.ticketer = shared.ticketer()?;
        Ok(Self { certificates, common: Arc::new(common) })
    }

    pub async fn accept(&self, mut stream: Resettable) -> io::Result<Handshake> {
        let (accepted, received) = read_hello(&mut stream).await?;
        let server_name = accepted.client_hello().server_name().unwrap_or_default().to_ascii_lowercase();

        let routing = self.certificates.shared.routing();
        let port = routing.table.port(self.certificates.listener);
        let target = port.and_then(|port| port.stream(&server_name));
        if let Some(target) = target.filter(|target| !target.terminate) {
            return Ok(Handshake::Passthrough(stream, Arc::clone(routing.route(Some(target.route))), received));
        }

        let request = port.and_then(|port| port.certificate_request(&server_name));
        let needs_p384 = accepted.client_hello().named_groups().is_some_and(lacks_usual_group);
        let provider = if needs_p384 { provider } else { server_provider };
        let config = match (target, request) {
            (None, None) if !needs_p384 => Arc::clone(&self.common),
            (None, _) => Arc::new(https_config(provider(), &self.certificates, request).map_err(io::Error::other)?),
            (Some(_), _) => Arc::new(server_config(provider(), &self.certificates, request).map_err(io::Error::other)?),
        };

        let route = target.map(|target| Arc::clone(routing.route(Some(target.route))));
        let asks_for_certificate = request.is_some();
        // A slow client must not keep an old table in memory.
        drop(routing);

        let stream = Box::new(StartHandshake::from_parts(accepted, stream).into_stream(config).await?);
        if let Some(route) = route {
            return Ok(Handshake::Terminated(stream, route));
        }
        let chain = asks_for_certificate.then(|| stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec());
        Ok(Handshake::Http(stream, TlsSession::new(server_name, chain)))
    }
}

fn lacks_usual_group(groups: &[NamedGroup]) -> bool {
    !groups.contains(&NamedGroup::X25519) && !groups.contains(&NamedGroup::secp256r1)
}

/// Without a ticketer the result resumes no sessions: resumption would skip the verification of client certificates.
fn server_config(
    provider: Arc<CryptoProvider>,
    certificates: &Arc<CertResolver>,
    request: Option<&CertificateRequest>,
) -> Result<ServerConfig, rustls::Error> {
    let verifier: Arc<dyn ClientCertVerifier> = match request {
        None => WebPkiClientVerifier::no_client_auth(),
        Some(request) if request.required => Arc::clone(&request.ca.verifier),
        Some(request) => Arc::new(DeferredVerifier(Arc::clone(&request.ca.verifier))),
    };

    let versions = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let mut config =
        versions.with_client_cert_verifier(verifier).with_cert_resolver(Arc::<CertResolver>::clone(certificates));
    config.session_storage = Arc::new(NoServerSessionStorage {});

    Ok(config)
}

/// Like [`server_config`], and offers both HTTP versions by ALPN.
fn https_config(
    provider: Arc<CryptoProvider>,
    certificates: &Arc<CertResolver>,
    request: Option<&CertificateRequest>,
) -> Result<ServerConfig, rustls::Error> {
    let mut config = server_config(provider, certificates, request)?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];

    Ok(config)
}

/// Returns the ClientHello, and every byte that was read.
async fn read_hello(stream: &mut Resettable) -> io::Result<(Accepted, Vec<u8>)> {
    let mut acceptor = Acceptor::default();
    let mut received = Vec::new();

    while received.len() < MAX_HELLO_BYTES {
        let start = received.len();
        received.reserve(2048);
        if stream.read_buf(&mut received).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }

        let mut unread = received.get(start..).unwrap_or_default();
        while !unread.is_empty() {
            if acceptor.read_tls(&mut unread)? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }

        match acceptor.accept() {
            Ok(Some(accepted)) => return Ok((accepted, received)),
            Ok(None) => {}
            Err((error, mut alert)) => {
                let mut bytes: Vec<u8> = Vec::new();
                alert.write_all(&mut bytes)?;
                stream.write_all(&bytes).await?;
                return Err(io::Error::other(error));
            }
        }
    }

    Err(io::Error::other("the ClientHello is too large"))
}

/// Accepts any certificate whose key the client holds, or none. The route's policy verifies the chain.
#[derive(Debug)]
struct DeferredVerifier(Arc<dyn ClientCertVerifier>);

impl ClientCertVerifier for DeferredVerifier {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}
