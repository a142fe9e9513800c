//! Server-side TLS configuration.

use crate::auth::{ClientCertificates, UserInfo};
use parking_lot::Mutex;
use raftsman_pki::{
    ConnectionTimes, Derived, HostCredentials, MASTERS_GROUP, NODES_GROUP, Pems, UserConnections, issuer_generation,
};
use raftsman_util::tls::{Identity, TlsError, server_config};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Which of a master's credentials is unusable.
#[derive(Debug, thiserror::Error)]
pub enum ServerTlsError {
    #[error("CA certificate: {0}")]
    Ca(#[source] TlsError),
    #[error("the server's certificate or key: {0}")]
    Identity(#[source] TlsError),
}

/// The TLS state that all listeners of a master share. It follows the host's credentials.
#[derive(Clone)]
pub struct ServerTls {
    pub(super) credentials: HostCredentials,
    config: Arc<Derived<Tls>>,
    administrators: Arc<Mutex<BTreeMap<String, i64>>>,
    user_connections: Arc<Mutex<UserConnections>>,
}

impl ServerTls {
    pub fn new(credentials: HostCredentials) -> Self {
        let config = Arc::new(Derived::new(credentials.clone()));
        Self { credentials, config, administrators: Arc::default(), user_connections: Arc::default() }
    }

    /// For each administrator who has connected, the expiry (Unix seconds) of the certificate that they last presented.
    pub fn administrators(&self) -> BTreeMap<String, i64> {
        self.administrators.lock().clone()
    }

    /// For each user who has connected with a client certificate. Hosts are not listed.
    pub fn user_connections(&self) -> UserConnections {
        self.user_connections.lock().clone()
    }

    pub(super) fn current(&self) -> Result<Tls, ServerTlsError> {
        self.config.get(configure)
    }

    /// Records the issuer of a verified client certificate (DER), and its expiry if it is an administrator's.
    pub(super) fn record_client(&self, user: &UserInfo, certificate: &[u8], expiry: i64) {
        let is_host = user.is_in_group(MASTERS_GROUP) || user.is_in_group(NODES_GROUP);
        if !is_host && let Some(issuer) = issuer_generation(certificate) {
            let at = jiff::Timestamp::now().as_millisecond();
            let mut users = self.user_connections.lock();
            let times = users.entry(user.name.clone()).or_default().entry(issuer);
            times.or_insert(ConnectionTimes { first: at, last: at }).last = at;
        }
        if user.is_in_group("system:masters") {
            self.administrators.lock().insert(user.name.clone(), expiry);
        }
    }
}

/// A TLS configuration and its client certificate verifier.
pub(super) type Tls = (Arc<rustls::ServerConfig>, Arc<ClientCertificates>);

/// Builds the configuration: TLS 1.2 and 1.3, HTTP/2 and HTTP/1.1, with client certificates requested.
fn configure(pems: &Pems) -> Result<Tls, ServerTlsError> {
    let clients = ClientCertificates::new(pems.ca.as_bytes()).map_err(ServerTlsError::Ca)?;
    let clients = Arc::new(clients);

    let identity = Identity { certificate: pems.certificate.as_bytes(), key: pems.key.as_bytes() };
    let config = server_config(identity, clients.clone(), &[b"h2", b"http/1.1"]).map_err(ServerTlsError::Identity)?;

    Ok((Arc::new(config), clients))
}
