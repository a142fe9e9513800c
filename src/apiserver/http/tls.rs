//! Server-side TLS configuration.

use crate::auth::ClientCertificates;
use raftsman_util::tls::{parse_certificates, parse_key};
use rustls::RootCertStore;
use std::sync::Arc;

/// Certificates and key, all PEM.
#[derive(Clone)]
pub struct TlsPems {
    /// The CAs that are trusted to sign client certificates.
    pub ca: Vec<u8>,
    /// The server's certificate chain.
    pub certificate: Vec<u8>,
    /// The server's private key.
    pub key: Vec<u8>,
}

/// A TLS configuration and its client certificate verifier.
pub(super) type Tls = (Arc<rustls::ServerConfig>, Arc<ClientCertificates>);

/// Builds the configuration: TLS 1.2 and 1.3, HTTP/2 and HTTP/1.1, with client certificates requested.
///
/// # Errors
///
/// Names the unusable PEM and the reason.
pub(super) fn configure(pems: &TlsPems) -> Result<Tls, String> {
    let certificates = |label: &str, pem: &[u8]| {
        let all = parse_certificates(pem).map_err(|error| format!("{label}: {error}"))?;
        if all.is_empty() { Err(format!("{label}: no certificate found")) } else { Ok(all) }
    };
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let mut roots = RootCertStore::empty();
    for ca in certificates("CA certificate", &pems.ca)? {
        roots.add(ca).map_err(|error| format!("CA certificate: {error}"))?;
    }
    let clients =
        ClientCertificates::new(roots, provider.clone()).map_err(|error| format!("CA certificate: {error}"))?;
    let clients = Arc::new(clients);
    let key = parse_key(&pems.key).map_err(|error| format!("the server's key: {error}"))?;
    let mut config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?
        .with_client_cert_verifier(clients.clone())
        .with_single_cert(certificates("the server's certificate", &pems.certificate)?, key)
        .map_err(|error| format!("the server's certificate: {error}"))?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok((Arc::new(config), clients))
}
