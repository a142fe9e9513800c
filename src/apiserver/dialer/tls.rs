//! Client-side TLS to pods, Services and external webhooks.

use crate::stream::NodeTls;
use raftsman_util::tls::{self, Identity};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use std::io;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;

/// A connection, with or without TLS.
pub trait Io: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

/// How the server's certificate is verified.
///
/// Unlike [`tls::Trust`], a trusted certificate may be the server's own, a bundle's certificates that are not valid
/// X.509 are skipped, and having no valid one is an error.
#[derive(Clone, Copy)]
pub enum Trust<'a> {
    /// No verification, as Kubernetes' proxy does for pods.
    SkipVerify,
    /// Against these CAs (PEM).
    CaBundle(&'a [u8]),
    /// Against the system's trust roots.
    System,
}

/// Accepts a chain to a trusted certificate, or a trusted certificate itself.
#[derive(Debug)]
struct PinningVerifier {
    inner: Arc<WebPkiServerVerifier>,
    /// Certificates that are trusted directly: many webhooks use a self-signed certificate as their CA bundle.
    pinned: Vec<CertificateDer<'static>>,
}

impl PinningVerifier {
    fn new(pinned: Vec<CertificateDer<'static>>) -> io::Result<Self> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(pinned.iter().cloned());
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let inner = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build();
        Ok(Self { inner: inner.map_err(io::Error::other)?, pinned })
    }
}

impl ServerCertVerifier for PinningVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.pinned.iter().any(|pinned| pinned == end_entity) {
            rustls::client::verify_server_name(&ParsedCertificate::try_from(end_entity)?, name)?;
            return Ok(ServerCertVerified::assertion());
        }
        self.inner.verify_server_cert(end_entity, intermediates, name, ocsp, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}

fn resolve_trust(trust: &Trust<'_>) -> io::Result<tls::Trust<'static>> {
    let trusted = match trust {
        Trust::SkipVerify => return Ok(tls::Trust::SkipVerify),
        Trust::CaBundle(pem) => tls::parse_certificates(pem).map_err(io::Error::other)?,
        Trust::System => tls::system_certificates(),
    };
    Ok(tls::Trust::Custom(Arc::new(PinningVerifier::new(trusted)?)))
}

/// Performs a TLS handshake with the server `name` over a connection, presenting `identity` if set.
pub(crate) async fn tls_connect(
    io: impl Io + 'static,
    name: &str,
    trust: &Trust<'_>,
    identity: Option<&NodeTls>,
) -> io::Result<Box<dyn Io>> {
    let identity = identity.map(|own| Identity { certificate: &own.certificate, key: &own.key });
    let config = tls::client_config(resolve_trust(trust)?, identity, &[]).map_err(io::Error::other)?;
    let name = ServerName::try_from(name.to_owned()).map_err(io::Error::other)?;
    Ok(Box::new(TlsConnector::from(Arc::new(config)).connect(name, io).await?))
}
