//! TLS termination with the active table's certificates. A changed Secret applies from the next handshake.

use crate::serve::worker::SharedState;
use rustls::ServerConfig;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use std::sync::Arc;
use tokio_rustls::TlsAcceptor;

/// Resolves the certificate for a port by SNI.
#[derive(Debug)]
struct CertResolver {
    shared: Arc<SharedState>,
    port: u16,
}

impl ResolvesServerCert for CertResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.shared.routing().table.port(self.port)?.certificate(hello.server_name())
    }
}

pub fn acceptor(shared: &Arc<SharedState>, port: u16) -> Result<TlsAcceptor, rustls::Error> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let certificates = Arc::new(CertResolver { shared: Arc::clone(shared), port });
    let versions = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let mut config = versions.with_no_client_auth().with_cert_resolver(certificates);
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    // Session tickets let returning clients skip the key exchange, on any worker.
    config.ticketer = rustls::crypto::ring::Ticketer::new()?;
    Ok(TlsAcceptor::from(Arc::new(config)))
}
