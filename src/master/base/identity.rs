//! The identity of gRPC clients.

use parking_lot::Mutex;
use raftsman_apiserver::auth::check_host;
use raftsman_config::Role;
use raftsman_pki::HostIdentity;
use raftsman_state::View;
use std::collections::HashMap;
use std::sync::LazyLock;
use tonic::transport::CertificateDer;
use x509_parser::prelude::{FromDer, X509Certificate};

/// The cache of parsed certificates is emptied at this size.
const MAX_CACHED_IDENTITIES: usize = 16_384;
/// By certificate. A node presents its own with every lease renewal and token request. Revocation is checked separately.
static IDENTITIES: LazyLock<Mutex<HashMap<Vec<u8>, Identity>>> = LazyLock::new(Mutex::default);

/// The subject of a client's certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Identity {
    /// Common name.
    pub name: String,
    pub organisations: Vec<String>,
    /// The host identity in the certificate; has no roles if the certificate is not a host's.
    pub certificate: HostIdentity,
}

impl Identity {
    /// The subject of a request's client certificate.
    ///
    /// # Errors
    /// `unauthenticated` without a certificate that can be read.
    pub fn from_request<T>(request: &tonic::Request<T>) -> Result<Self, tonic::Status> {
        let certs = request.peer_certs().ok_or_else(|| tonic::Status::unauthenticated("no client certificate"))?;
        let leaf = certs.first().ok_or_else(|| tonic::Status::unauthenticated("no client certificate"))?;
        Self::parse_cached(leaf).ok_or_else(|| tonic::Status::unauthenticated("the client certificate cannot be read"))
    }

    fn parse_cached(der: &CertificateDer<'_>) -> Option<Self> {
        let bytes: &[u8] = der.as_ref();
        if let Some(identity) = IDENTITIES.lock().get(bytes) {
            return Some(identity.clone());
        }
        let identity = Self::parse(der)?;
        let mut cache = IDENTITIES.lock();
        if cache.len() >= MAX_CACHED_IDENTITIES {
            cache.clear();
        }
        cache.insert(bytes.to_vec(), identity.clone());
        Some(identity)
    }

    fn parse(der: &CertificateDer<'_>) -> Option<Self> {
        let (_, cert) = X509Certificate::from_der(der).ok()?;
        let subject = cert.subject();
        let name = subject.iter_common_name().next()?.as_str().ok()?.to_owned();
        let organisations = subject.iter_organization().filter_map(|o| o.as_str().ok().map(str::to_owned)).collect();
        Some(Self { name, organisations, certificate: HostIdentity::from_der(der).unwrap_or_default() })
    }

    /// The host name: the part of the common name after the role.
    pub fn host(&self) -> &str {
        self.name.rsplit(':').next().unwrap_or_default()
    }

    /// Checks that the certificate grants this role and that its host has not left the cluster.
    ///
    /// # Errors
    /// `permission_denied` with the reason.
    pub fn require_current(&self, view: &View, role: Role) -> Result<(), tonic::Status> {
        check_host(view, &self.certificate, role).map_err(|reason| tonic::Status::permission_denied(reason.to_string()))
    }

    /// Checks that the subject belongs to this organisation.
    ///
    /// # Errors
    /// `permission_denied` with both names.
    pub fn require_group(&self, organisation: &str) -> Result<(), tonic::Status> {
        if self.organisations.iter().any(|o| o == organisation) {
            return Ok(());
        }
        Err(tonic::Status::permission_denied(format!("{} is not a member of {organisation}", self.name)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cached_identity_is_that_of_the_same_certificate() {
        let certificates = ["a", "b"].map(|name| {
            let mut params = rcgen::CertificateParams::default();
            params.distinguished_name.push(rcgen::DnType::CommonName, name);
            (name, params.self_signed(&rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()).unwrap())
        });
        for (name, certificate) in certificates.iter().chain(&certificates) {
            assert_eq!(Identity::parse_cached(certificate.der()).unwrap().name, *name);
            assert!(IDENTITIES.lock().contains_key(&certificate.der().to_vec()));
        }
    }
}
