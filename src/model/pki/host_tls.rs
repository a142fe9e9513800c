//! TLS between the cluster's own hosts.
//!
//! Unlike the policy for users' certificates, it ignores the CA's own validity period, as tonic's clients do. A host that
//! was off while the CA expired must still reach a master to get the extended one.

use raftsman_util::tls::{Identity, Trust, client_config, provider, root_store, server_config};
use rustls::client::WebPkiServerVerifier;
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, ServerConfig};
use std::io;
use std::sync::Arc;

/// TLS for a connection to another host, whose certificate one of the CAs in the PEM bundle `ca` has issued.
///
/// # Errors
/// A certificate or the key is unusable.
pub fn host_client_config(ca: &str, identity: Option<Identity<'_>>, alpn: &[&[u8]]) -> io::Result<Arc<ClientConfig>> {
    let roots = Arc::new(root_store(ca.as_bytes()).map_err(io::Error::other)?);
    let verifier = WebPkiServerVerifier::builder_with_provider(roots, provider()).build().map_err(io::Error::other)?;

    let mut config = client_config(Trust::CaBundle(ca.as_bytes()), identity, alpn).map_err(io::Error::other)?;
    config.dangerous().set_certificate_verifier(verifier);

    Ok(Arc::new(config))
}

pub(crate) fn host_server_config(ca: &str, identity: Identity<'_>) -> io::Result<Arc<ServerConfig>> {
    let roots = Arc::new(root_store(ca.as_bytes()).map_err(io::Error::other)?);
    let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider()).build().map_err(io::Error::other)?;

    server_config(identity, verifier, &[b"h2"]).map(Arc::new).map_err(io::Error::other)
}
