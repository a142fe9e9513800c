//! The identity of gRPC clients.

use raftsman_apiserver::auth::check_host;
use raftsman_config::Role;
use raftsman_pki::HostIdentity;
use raftsman_state::View;
use tonic::transport::CertificateDer;
use x509_parser::prelude::{FromDer, X509Certificate};

pub use raftsman_pki::Pems;

/// Organisation of masters' certificates.
pub const MASTERS_GROUP: &str = "raftsman:masters";
/// Organisation of nodes' certificates.
pub const NODES_GROUP: &str = "system:nodes";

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
        Self::parse(leaf).ok_or_else(|| tonic::Status::unauthenticated("the client certificate cannot be read"))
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
