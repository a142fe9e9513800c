//! Verification of servers' and clients' certificates.

use super::crypto::{ALGORITHMS, provider};
use super::issuers::{IssuerRules, Peer};
use super::leaf::adapt;
use super::{TlsError, parse_certificates, root_store};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};
use std::fmt::Debug;
use std::sync::Arc;

/// Trusted certificates. As in Go, a peer may present one of them, or a chain that leads to one.
#[derive(Debug, Clone)]
pub struct Roots {
    anchors: Arc<RootCertStore>,
    certificates: Arc<[CertificateDer<'static>]>,
}

impl Roots {
    /// # Errors
    /// Any certificate of the bundle is invalid.
    pub fn from_pem(bundle: &[u8]) -> Result<Self, TlsError> {
        Ok(Self { anchors: Arc::new(root_store(bundle)?), certificates: parse_certificates(bundle)?.into() })
    }

    pub fn skipping_invalid(certificates: Vec<CertificateDer<'static>>) -> Self {
        let mut anchors = RootCertStore::empty();
        anchors.add_parsable_certificates(certificates.iter().cloned());

        Self { anchors: Arc::new(anchors), certificates: certificates.into() }
    }

    pub fn is_empty(&self) -> bool {
        self.anchors.is_empty()
    }

    fn contains(&self, certificate: &CertificateDer<'_>) -> bool {
        self.certificates.iter().any(|trusted| trusted[..] == certificate[..])
    }

    fn issuer_rules(&self, peer: Peer, now: UnixTime) -> IssuerRules<'_> {
        IssuerRules { anchors: &self.anchors.roots, roots: &self.certificates, peer, checks_root_validity: true, now }
    }

    fn verify_server(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let adapted = adapt(leaf)?;
        let parsed = ParsedCertificate::try_from(&adapted)?;

        if self.contains(leaf) {
            let no_issuers = RootCertStore::empty();
            let result = verify_server_cert_signed_by_trust_anchor(&parsed, &no_issuers, &[], now, ALGORITHMS.all);
            return allow_unknown_issuer(result);
        }

        verify_server_cert_signed_by_trust_anchor(&parsed, &self.anchors, intermediates, now, ALGORITHMS.all)?;
        self.issuer_rules(Peer::Server, now).verify(&adapted, intermediates).map_err(Error::from)
    }
}

/// For a certificate that is trusted itself. webpki looks for an issuer only after it has checked validity and usage.
fn allow_unknown_issuer(result: Result<(), Error>) -> Result<(), Error> {
    match result {
        Err(Error::InvalidCertificate(CertificateError::UnknownIssuer)) => Ok(()),
        other => other,
    }
}

/// # Errors
/// The certificate is not valid for `name`.
pub fn verify_name(certificate: &CertificateDer<'_>, name: &ServerName<'_>) -> Result<(), Error> {
    let adapted = adapt(certificate)?;
    verify_server_name(&ParsedCertificate::try_from(&adapted)?, name)
}

/// The names that a server's certificate must have, in place of the one that was dialed.
pub trait ExpectedNames: Debug + Send + Sync {
    fn matches(&self, certificate: &CertificateDer<'_>) -> bool;
}

#[derive(Debug)]
pub(super) enum ServerVerifier {
    DialedName(Roots),
    OtherNames(Roots, Box<dyn ExpectedNames>),
    KeyOnly,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self {
            Self::DialedName(roots) => {
                roots.verify_server(leaf, intermediates, now)?;
                verify_name(leaf, name)?;
            }
            Self::OtherNames(roots, names) => {
                roots.verify_server(leaf, intermediates, now)?;
                if !names.matches(leaf) {
                    return Err(CertificateError::NotValidForName.into());
                }
            }
            Self::KeyOnly => {}
        }

        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, &adapt(certificate)?, signature, &ALGORITHMS)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, &adapt(certificate)?, signature, &ALGORITHMS)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ALGORITHMS.supported_schemes()
    }
}

/// Requires and verifies a client's certificate.
#[derive(Debug)]
pub struct ClientVerifier {
    chains: Arc<dyn ClientCertVerifier>,
    roots: Roots,
    /// Not with revocation lists, which can be checked only along a chain.
    allows_direct_trust: bool,
    checks_root_validity: bool,
    is_mandatory: bool,
}

impl ClientVerifier {
    /// # Errors
    /// The bundle is invalid or empty.
    pub fn from_pem(bundle: &[u8]) -> Result<Self, TlsError> {
        Self::new(Roots::from_pem(bundle)?, Vec::new())
    }

    /// # Errors
    /// `roots` is empty, or a revocation list is invalid.
    pub fn new(roots: Roots, revocation_lists: Vec<CertificateRevocationListDer<'static>>) -> Result<Self, TlsError> {
        let builder = WebPkiClientVerifier::builder_with_provider(roots.anchors.clone(), provider());
        let allows_direct_trust = revocation_lists.is_empty();
        let chains = builder.with_crls(revocation_lists).enforce_revocation_expiration().build()?;

        Ok(Self { chains, roots, allows_direct_trust, checks_root_validity: true, is_mandatory: true })
    }

    /// For finding the issuer of a certificate, which may outlive it. Not for handshakes.
    #[must_use]
    pub fn ignore_root_validity(self) -> Self {
        Self { checks_root_validity: false, ..self }
    }

    /// Also admits clients without a certificate.
    #[must_use]
    pub fn allow_unauthenticated(self) -> Self {
        Self { is_mandatory: false, ..self }
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.chains.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let adapted = adapt(leaf)?;

        if self.allows_direct_trust && self.roots.contains(leaf) {
            allow_unknown_issuer(self.chains.verify_client_cert(&adapted, &[], now).map(|_| ()))?;
            return Ok(ClientCertVerified::assertion());
        }

        let verified = self.chains.verify_client_cert(&adapted, intermediates, now)?;
        let rules = IssuerRules {
            checks_root_validity: self.checks_root_validity,
            ..self.roots.issuer_rules(Peer::Client, now)
        };
        rules.verify(&adapted, intermediates)?;

        Ok(verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, &adapt(certificate)?, signature, &ALGORITHMS)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, &adapt(certificate)?, signature, &ALGORITHMS)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ALGORITHMS.supported_schemes()
    }
}
