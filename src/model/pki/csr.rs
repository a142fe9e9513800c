//! Host keys, certificate signing requests (CSRs) and CA public key pins.

use crate::{CertificateError, CsrError, PkiError};
use raftsman_util::tls::parse_certificates;
use rcgen::{
    CertificateParams, CertificateSigningRequestParams, KeyPair, PublicKeyData, SanType, SubjectPublicKeyInfo,
};
use sha2::{Digest, Sha256};
use std::fmt::Write as _;
use x509_parser::prelude::{FromDer, X509Certificate, X509CertificationRequest};

/// A private key that never leaves its host, and the CSR (PKCS#10) that is sent to a master.
pub struct HostKey {
    /// PKCS#8 in PEM.
    pub key: String,
    /// The CSR in PEM.
    pub request: String,
}

impl HostKey {
    /// Generates a key and its CSR.
    ///
    /// # Errors
    ///
    /// [`PkiError::Certificate`].
    pub fn generate(name: &str) -> Result<Self, PkiError> {
        Self::from_key_pair(
            name,
            &KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(|error| host_error(name, error))?,
        )
    }

    /// Creates a CSR for an existing PEM key.
    ///
    /// # Errors
    ///
    /// [`PkiError::Certificate`] if the key is malformed.
    pub fn with_key(name: &str, key: &str) -> Result<Self, PkiError> {
        Self::from_key_pair(name, &KeyPair::from_pem(key).map_err(|error| host_error(name, error))?)
    }

    fn from_key_pair(name: &str, key: &KeyPair) -> Result<Self, PkiError> {
        // The master decides the certificate's contents. The CSR only carries the public key and proves possession.
        let request = CertificateParams::default().serialize_request(key).map_err(|error| host_error(name, error))?;
        let request = request.pem().map_err(|error| host_error(name, error))?;
        Ok(Self { key: key.serialize_pem(), request })
    }
}

fn host_error(name: &str, error: rcgen::Error) -> PkiError {
    PkiError::certificate(format!("host {name}"), error)
}

/// What a certificate takes from a CSR whose signature is valid.
pub(crate) struct VerifiedRequest {
    pub public_key: SubjectPublicKeyInfo,
    pub subject_alt_names: Vec<SanType>,
}

impl VerifiedRequest {
    fn from_pem(request: &str) -> Result<Self, CsrError> {
        let der = pem::parse(request)?.into_contents();
        let (_, parsed) = X509CertificationRequest::from_der(&der)?;

        // rcgen would infer the curve from the signature's hash, but OpenSSL signs with SHA-256 on every curve.
        let public_key = SubjectPublicKeyInfo::from_der(parsed.certification_request_info.subject_pki.raw)
            .map_err(|_| CsrError::UnsupportedKey)?;

        let verified =
            CertificateSigningRequestParams::from_der(&der.as_slice().into()).map_err(CsrError::Verification)?;
        Ok(Self { public_key, subject_alt_names: verified.params.subject_alt_names })
    }
}

/// Parses a CSR and verifies its signature.
pub(crate) fn parse_and_verify(subject: &str, request: &str) -> Result<VerifiedRequest, PkiError> {
    VerifiedRequest::from_pem(request).map_err(|error| PkiError::certificate(subject, error))
}

/// The hex SHA-256 of a CSR's public key, which identifies a host across retries.
///
/// # Errors
///
/// The CSR is malformed or its signature is invalid.
pub fn csr_key_hash(request: &str) -> Result<String, PkiError> {
    Ok(to_hex(&Sha256::digest(parse_and_verify("a host", request)?.public_key.der_bytes())))
}

/// The hex SHA-256 of a CA's SubjectPublicKeyInfo. A joining host verifies the CA with it, like kubeadm's
/// `--discovery-token-ca-cert-hash`.
///
/// # Errors
///
/// The certificate is malformed.
pub fn pin(certificate: &str) -> Result<String, PkiError> {
    with_certificate(certificate, |certificate| to_hex(&Sha256::digest(certificate.public_key().raw)))
}

/// [`pin`] of a certificate in DER.
///
/// # Errors
/// The certificate cannot be read.
pub fn pin_der(certificate: &[u8]) -> Result<String, PkiError> {
    let (_, certificate) = X509Certificate::from_der(certificate).map_err(unreadable)?;
    Ok(to_hex(&Sha256::digest(certificate.public_key().raw)))
}

/// Whole days until a PEM certificate expires; negative if it has expired.
///
/// # Errors
///
/// The certificate is malformed.
pub fn days_left(certificate: &str, now_seconds: i64) -> Result<i64, PkiError> {
    with_certificate(certificate, |certificate| {
        (certificate.validity().not_after.timestamp() - now_seconds).div_euclid(86_400)
    })
}

/// Inspects the first certificate of a PEM text.
///
/// The text is decoded as for TLS. A decoder that also takes sections with other labels would read one certificate while
/// another is verified or trusted.
pub(crate) fn with_certificate<T>(pem: &str, inspect: impl FnOnce(&X509Certificate<'_>) -> T) -> Result<T, PkiError> {
    let chain = parse_certificates(pem.as_bytes()).map_err(unreadable)?;
    let first = chain.first().ok_or_else(|| unreadable(CertificateError::NoCertificateSection))?;
    let (_, certificate) = X509Certificate::from_der(first.as_ref()).map_err(unreadable)?;

    Ok(inspect(&certificate))
}

/// The error for a certificate whose subject is not known.
fn unreadable(source: impl Into<CertificateError>) -> PkiError {
    PkiError::certificate("a certificate", source)
}

fn to_hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}
