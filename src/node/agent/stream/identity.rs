//! The node's TLS credentials.

use crate::error::AgentError;
use jiff::Timestamp;
use raftsman_config::Pki;
use raftsman_pki::{CertificateInfo, HostCredentials, PkiDirectory};
use std::path::Path;
use tonic::transport::Endpoint;

/// This host's current certificate and key, and the CA that it trusts. Clones see each other's renewals.
#[derive(Clone)]
pub struct Identity {
    pub(super) directory: PkiDirectory,
}

impl Identity {
    /// Loads the files from the PKI directory.
    ///
    /// # Errors
    ///
    /// A file cannot be read.
    pub fn load(dir: &Path) -> Result<Self, AgentError> {
        let directory = PkiDirectory::open(&Pki { dir: dir.to_owned() });
        Ok(Self { directory: directory.map_err(|error| AgentError::Preflight(error.to_string()))? })
    }

    pub fn credentials(&self) -> &HostCredentials {
        self.directory.credentials()
    }

    /// Returns the certificate's expiry time, or `None` if it cannot be parsed.
    pub fn not_after(&self) -> Option<Timestamp> {
        Timestamp::from_second(CertificateInfo::parse(&self.credentials().current().certificate).ok()?.not_after).ok()
    }

    /// An endpoint with the current certificate. Its channels keep that certificate, so replace a channel that fails.
    pub(crate) fn endpoint(&self, host: &str) -> Result<Endpoint, tonic::transport::Error> {
        Endpoint::new(format!("https://{host}"))?.tls_config(self.credentials().current().client_tls_by_address())
    }
}
