//! Client-side TLS to pods, Services and external webhooks.

use crate::stream::NodeTls;
use raftsman_util::tls::{self, Identity, Roots};
use rustls::pki_types::ServerName;
use std::io;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;

/// A connection, with or without TLS.
pub trait Io: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

/// How the server's certificate is verified.
///
/// Unlike [`tls::Trust`], a bundle's certificates that are not valid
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

fn resolve_trust(trust: &Trust<'_>) -> io::Result<tls::Trust<'static>> {
    let trusted = match trust {
        Trust::SkipVerify => return Ok(tls::Trust::SkipVerify),
        Trust::CaBundle(pem) => tls::parse_intact_certificates(pem),
        Trust::System => tls::system_certificates(),
    };

    let roots = Roots::skipping_invalid(trusted);
    if roots.is_empty() {
        return Err(io::Error::other("there is no valid CA certificate to verify the server with"));
    }
    Ok(tls::Trust::Roots(roots))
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
