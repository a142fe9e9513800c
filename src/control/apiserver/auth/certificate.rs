//! X.509 client certificate authentication. The handshake requests a certificate but never requires one, so an
//! untrusted certificate gets a readable 401 instead of a broken connection.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/authentication/request/x509/x509.go`.

use super::{Authenticator, AuthnError, AuthnRequest, UserInfo};
use raftsman_util::tls::{ClientVerifier, TlsError};
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, SignatureScheme};
use x509_parser::prelude::{FromDer, X509Certificate, X509Error};

/// Why a client certificate does not authenticate a request.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CertificateError {
    #[error("no certificate")]
    Missing,
    #[error("the client certificate is not accepted: {0}")]
    Untrusted(#[source] rustls::Error),
    #[error("the client certificate is not X.509: {0}")]
    Malformed(#[source] x509_parser::nom::Err<X509Error>),
    #[error("the client certificate has no common name")]
    NoCommonName,
    /// It was valid when the connection was opened.
    #[error("the client certificate has expired")]
    Expired,
    #[error("a cross-site request may not use the client certificate")]
    CrossSite,
}

/// Accepts any certificate whose key the client holds; [`ClientCertificates::verify`] validates it after the handshake.
#[derive(Debug)]
pub(crate) struct ClientCertificates {
    inner: ClientVerifier,
}

impl ClientCertificates {
    /// Trusts certificates issued by these CAs.
    ///
    /// # Errors
    /// The bundle is invalid or empty.
    pub fn new(bundle: &[u8]) -> Result<Self, TlsError> {
        Ok(Self { inner: ClientVerifier::from_pem(bundle)? })
    }

    /// Verifies a certificate chain and returns its user.
    ///
    /// # Errors
    /// The chain is not trusted, or names no user.
    pub fn verify(&self, chain: &[CertificateDer<'_>]) -> Result<UserInfo, CertificateError> {
        let (leaf, intermediates) = chain.split_first().ok_or(CertificateError::Missing)?;
        self.inner.verify_client_cert(leaf, intermediates, UnixTime::now()).map_err(CertificateError::Untrusted)?;

        user_from_certificate(leaf)
    }
}

/// The last second (Unix time) in which a chain that was just verified is valid.
pub(crate) fn valid_until(chain: &[CertificateDer<'_>]) -> Option<i64> {
    let not_after = |der: &CertificateDer<'_>| {
        X509Certificate::from_der(der).ok().map(|(_, certificate)| certificate.validity().not_after.timestamp())
    };
    let (leaf, intermediates) = chain.split_first()?;
    // An intermediate that has expired already was not part of the verified path.
    let now = jiff::Timestamp::now().as_second();
    intermediates.iter().filter_map(not_after).filter(|end| *end >= now).chain(not_after(leaf)).min()
}

/// Authenticates the user of the connection's client certificate.
pub(super) struct CertificateAuthenticator;

impl Authenticator for CertificateAuthenticator {
    fn authenticate(&self, request: &AuthnRequest<'_>) -> Result<UserInfo, AuthnError> {
        request.certificate.clone()
    }
}

/// The user that a certificate names: the common name, with the organizations as groups.
///
/// # Errors
/// The certificate cannot be parsed or has no common name.
fn user_from_certificate(der: &[u8]) -> Result<UserInfo, CertificateError> {
    let (_, certificate) = X509Certificate::from_der(der).map_err(CertificateError::Malformed)?;

    let subject = certificate.subject();
    let name = subject.iter_common_name().find_map(|name| name.as_str().ok()).ok_or(CertificateError::NoCommonName)?;
    let groups = subject.iter_organization().filter_map(|group| group.as_str().ok().map(str::to_owned));

    let mut user = UserInfo::new(name, groups);
    if let Some(host) = raftsman_pki::HostIdentity::from_der(der) {
        user.extra.insert(super::hosts::ISSUED_AT.to_owned(), vec![host.issued_at.to_string()]);
    }
    Ok(user)
}

impl ClientCertVerifier for ClientCertificates {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.inner.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        _leaf: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        // Verified after the handshake, when there is a request to respond to.
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.inner.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.inner.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}
