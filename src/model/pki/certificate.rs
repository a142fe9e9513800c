//! Reads and verifies certificates.

use crate::csr::with_certificate;
use crate::identity::ip_address;
use crate::{CertificateError, HOST_VALIDITY_DAYS, HostIdentity, PkiError};
use raftsman_util::tls::{ClientVerifier, parse_certificates};
use rustls::pki_types::UnixTime;
use rustls::server::danger::ClientCertVerifier as _;
use std::time::Duration;
use x509_parser::prelude::{FromDer as _, GeneralName, X509Certificate, X509Name};

/// Precedes the generation in the organizational unit of a CA's subject. A cluster's first CA has no such unit.
pub(crate) const GENERATION_PREFIX: &str = "generation ";

/// The contents of a certificate. Times are in Unix seconds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateInfo {
    pub common_name: String,
    pub organizations: Vec<String>,
    /// The DNS names and IP addresses among the subject alternative names.
    pub names: Vec<String>,
    pub not_before: i64,
    pub not_after: i64,
    /// Set for a host certificate, which is for both server and client authentication. The signers of
    /// CertificateSigningRequests issue only one of the two.
    pub host: Option<HostIdentity>,
    /// For a CA: 1 for a cluster's first, and higher with each rotation.
    pub generation: u32,
    /// The common name of the CA that has issued it.
    pub issuer_name: String,
    pub issuer_generation: u32,
    pub(crate) public_key: Vec<u8>,
}

impl CertificateInfo {
    /// Reads the first certificate of a PEM text, without verifying it.
    ///
    /// # Errors
    /// It is malformed.
    pub fn parse(pem: &str) -> Result<Self, PkiError> {
        with_certificate(pem, |certificate| {
            let subject = certificate.subject();
            let organizations = subject.iter_organization().filter_map(|name| name.as_str().ok());
            let names = certificate.subject_alternative_name().ok().flatten();
            let names = names.iter().flat_map(|names| &names.value.general_names).filter_map(|name| match name {
                GeneralName::DNSName(name) => Some((*name).to_owned()),
                other => ip_address(other).map(|address| address.to_string()),
            });
            let usage = certificate.extended_key_usage().ok().flatten();
            let is_host = usage.is_some_and(|usage| usage.value.server_auth && usage.value.client_auth);

            Self {
                common_name: common_name(subject),
                organizations: organizations.map(str::to_owned).collect(),
                names: names.collect(),
                not_before: certificate.validity().not_before.timestamp(),
                not_after: certificate.validity().not_after.timestamp(),
                host: HostIdentity::from_certificate(certificate).filter(|_| is_host),
                generation: generation(subject),
                issuer_name: common_name(certificate.issuer()),
                issuer_generation: generation(certificate.issuer()),
                public_key: certificate.public_key().subject_public_key.data.to_vec(),
            }
        })
    }

    /// Whether the certificate should be renewed at `now`: when a third of its lifetime is left, or up to 5% of it
    /// earlier. The jitter comes from the key, so that host and master agree on it. A certificate that ends with the CA
    /// is never due, because a renewal could not extend it. One from a CA before `ca` is always due.
    pub fn is_due(&self, ca: &Self, now: i64) -> bool {
        // A renewed certificate keeps its `not_before`.
        let lifetime = (self.not_after - self.not_before).clamp(0, HOST_VALIDITY_DAYS * 86_400);
        let jitter = lifetime / 20 * i64::from(self.public_key.last().copied().unwrap_or_default()) / 255;
        self.issuer_generation < ca.generation
            || (self.not_after < ca.not_after && now >= self.not_after - lifetime / 3 - jitter)
    }
}

/// [`CertificateInfo::issuer_generation`] of a DER certificate. `None` if it is malformed.
pub fn issuer_generation(certificate: &[u8]) -> Option<u32> {
    X509Certificate::from_der(certificate).ok().map(|(_, certificate)| generation(certificate.issuer()))
}

fn common_name(name: &X509Name<'_>) -> String {
    name.iter_common_name().find_map(|name| name.as_str().ok()).unwrap_or_default().to_owned()
}

fn generation(name: &X509Name<'_>) -> u32 {
    let mut units = name.iter_organizational_unit();
    units.find_map(|unit| unit.as_str().ok()?.strip_prefix(GENERATION_PREFIX)?.parse().ok()).unwrap_or(1)
}

/// Reads a client or host certificate that a CA of the bundle has issued, both PEM. It may have expired.
pub(crate) fn verify_issued(ca: &str, certificate: &str) -> Result<CertificateInfo, PkiError> {
    let info = CertificateInfo::parse(certificate)?;
    match verify_chain(ca, certificate, info.not_after) {
        Ok(()) => Ok(info),
        Err(error) => Err(PkiError::certificate(format!("{:?}", info.common_name), error)),
    }
}

/// Verifies a client certificate against a CA bundle, both PEM, at a time in Unix seconds.
pub(crate) fn verify_chain(ca: &str, certificate: &str, at: i64) -> Result<(), CertificateError> {
    let verifier = ClientVerifier::from_pem(ca.as_bytes())?.ignore_root_validity();
    let chain = parse_certificates(certificate.as_bytes())?;
    let (leaf, intermediates) = chain.split_first().ok_or(CertificateError::EmptyChain)?;

    let at = UnixTime::since_unix_epoch(Duration::from_secs(u64::try_from(at).unwrap_or_default()));
    verifier.verify_client_cert(leaf, intermediates, at).map(drop).map_err(CertificateError::Untrusted)
}
