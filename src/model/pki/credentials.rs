//! A host's TLS credentials, which change while it runs.
//!
//! Servers and clients hold a [`HostCredentials`] and read the current value for each new connection. Open connections
//! keep the certificate of their handshake.

use crate::certificate::verify_chain;
use crate::host_tls::{host_client_config, host_server_config};
use crate::{CertificateError, PkiError};
use parking_lot::Mutex;
use raftsman_config::Pki;
use raftsman_util::tls::Identity;
use rustls::{ClientConfig, ServerConfig};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};
use tokio::sync::watch;
use tonic::transport::{self, Certificate, ClientTlsConfig};

/// Without it, a peer that accepts a connection and then hangs would block the client forever.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);

/// The contents of `ca.crt`, `host.crt` and `host.key`.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Pems {
    /// The trusted CAs.
    pub ca: String,
    pub certificate: String,
    pub key: String,
}

impl Pems {
    /// Reads the files without checking their contents.
    ///
    /// # Errors
    /// Names the file that cannot be read.
    pub fn read(pki: &Pki) -> Result<Self, PkiError> {
        let read = |name: &str| crate::files::read(&pki.dir.join(name));
        Ok(Self { ca: read("ca.crt")?, certificate: read("host.crt")?, key: read("host.key")? })
    }

    /// Checks that the key belongs to the certificate, and that the certificate is valid now and issued by a trusted CA.
    pub(crate) fn check(&self) -> Result<(), PkiError> {
        let invalid = |error: CertificateError| PkiError::certificate("this host", error);

        self.grpc_server_config().map_err(CertificateError::Unusable).map_err(invalid)?;
        verify_chain(&self.ca, &self.certificate, jiff::Timestamp::now().as_second()).map_err(invalid)
    }

    /// Mutual TLS for a gRPC connection to the host with this name or IP address.
    pub fn client_tls(&self, host: &str) -> ClientTlsConfig {
        self.client_tls_by_address().domain_name(host)
    }

    /// Mutual TLS for a gRPC connection to the host in the endpoint's URL.
    pub fn client_tls_by_address(&self) -> ClientTlsConfig {
        ClientTlsConfig::new()
            .identity(transport::Identity::from_pem(&self.certificate, &self.key))
            .ca_certificate(Certificate::from_pem(&self.ca))
            .timeout(HANDSHAKE_TIMEOUT)
    }

    /// Mutual TLS for a client that offers these ALPN protocols.
    ///
    /// # Errors
    /// A certificate or the key is unusable.
    pub fn client_config(&self, alpn: &[&[u8]]) -> io::Result<Arc<ClientConfig>> {
        let identity = Identity { certificate: self.certificate.as_bytes(), key: self.key.as_bytes() };
        host_client_config(&self.ca, Some(identity), alpn)
    }

    /// TLS for an HTTP/2 server that requires client certificates.
    ///
    /// # Errors
    /// A certificate or the key is unusable.
    pub fn grpc_server_config(&self) -> io::Result<Arc<ServerConfig>> {
        let identity = Identity { certificate: self.certificate.as_bytes(), key: self.key.as_bytes() };
        host_server_config(&self.ca, identity)
    }
}

/// The current [`Pems`] of a host. Clones share the value.
#[derive(Clone)]
pub struct HostCredentials(watch::Sender<Arc<Pems>>);

impl HostCredentials {
    pub fn current(&self) -> Arc<Pems> {
        self.0.borrow().clone()
    }

    /// Notifies of later changes.
    pub fn subscribe(&self) -> watch::Receiver<Arc<Pems>> {
        self.0.subscribe()
    }

    /// Returns whether the value differs from the previous one.
    pub fn replace(&self, pems: Pems) -> bool {
        self.0.send_if_modified(|current| {
            let is_new = **current != pems;
            if is_new {
                *current = Arc::new(pems);
            }
            is_new
        })
    }
}

impl From<Pems> for HostCredentials {
    fn from(pems: Pems) -> Self {
        Self(watch::Sender::new(Arc::new(pems)))
    }
}

impl fmt::Debug for HostCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("HostCredentials")
    }
}

/// Caches a value that is built from the credentials, and rebuilds it after they change.
///
/// A rebuilt TLS configuration has an empty session cache, so no connection resumes with the previous certificate.
pub struct Derived<T> {
    credentials: HostCredentials,
    cached: Mutex<Option<(Arc<Pems>, T)>>,
}

impl<T: Clone> Derived<T> {
    pub fn new(credentials: HostCredentials) -> Self {
        Self { credentials, cached: Mutex::new(None) }
    }

    /// Returns the value for the current credentials.
    ///
    /// # Errors
    /// That of `build`, which is not cached.
    pub fn get<E>(&self, build: impl FnOnce(&Pems) -> Result<T, E>) -> Result<T, E> {
        let mut cached = self.cached.lock();
        let pems = self.credentials.current();
        if let Some((source, value)) = &*cached
            && Arc::ptr_eq(source, &pems)
        {
            return Ok(value.clone());
        }
        let value = build(&pems)?;
        *cached = Some((pems, value.clone()));
        Ok(value)
    }
}
