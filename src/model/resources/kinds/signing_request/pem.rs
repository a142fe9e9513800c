//! Validation of PEM-encoded certificate requests and certificates.
//!
//! Mirrors Kubernetes' `pkg/apis/certificates/validation/validation.go`.

use p521::ecdsa::signature::Verifier as _;
use p521::ecdsa::{Signature, VerifyingKey};
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::error::X509Error;
use x509_parser::nom;
use x509_parser::oid_registry::OID_NIST_EC_P521;
use x509_parser::pem::Pem;
use x509_parser::prelude::{FromDer, X509Certificate};

/// Why a request or a list of certificates is invalid.
#[derive(Debug, thiserror::Error)]
pub enum PemError {
    #[error("PEM block type must be CERTIFICATE REQUEST")]
    NotARequest,
    #[error("the signature is invalid, or its algorithm is not supported")]
    InvalidSignature,
    #[error("only CERTIFICATE PEM blocks are allowed, found {label:?}")]
    NotACertificate { label: String },
    #[error("must contain at least one CERTIFICATE PEM block")]
    NoCertificate,
    #[error(transparent)]
    Der(#[from] nom::Err<X509Error>),
}

/// Validates a PKCS#10 request, whose signature proves possession of the private key.
///
/// # Errors
///
/// The request is malformed or its signature is invalid.
pub fn validate_request(text: &[u8]) -> Result<(), PemError> {
    let block = Pem::iter_from_buffer(text).next().and_then(Result::ok);
    let block = block.filter(|block| block.label == "CERTIFICATE REQUEST");
    let block = block.ok_or(PemError::NotARequest)?;
    let (_, request) = X509CertificationRequest::from_der(&block.contents)?;

    if has_valid_signature(&request) { Ok(()) } else { Err(PemError::InvalidSignature) }
}

/// Whether the request is signed with its own key.
pub fn has_valid_signature(request: &X509CertificationRequest<'_>) -> bool {
    let info = &request.certification_request_info;
    let curve = info.subject_pki.algorithm.parameters.as_ref().and_then(|parameters| parameters.as_oid().ok());
    if curve != Some(OID_NIST_EC_P521) {
        return request.verify_signature().is_ok();
    }

    // x509-parser does not support this curve.
    let Ok(key) = VerifyingKey::from_sec1_bytes(&info.subject_pki.subject_public_key.data) else { return false };
    let Ok(signature) = Signature::from_der(&request.signature_value.data) else { return false };
    key.verify(info.raw, &signature).is_ok()
}

/// Validates a list of certificates. Empty input is accepted.
///
/// # Errors
///
/// There is no PEM block, or a block is not a valid certificate.
pub fn validate_certificates(text: &[u8]) -> Result<(), PemError> {
    if text.is_empty() {
        return Ok(());
    }

    let mut count = 0;
    // Text that is not a PEM block ends the list.
    for block in Pem::iter_from_buffer(text).map_while(Result::ok) {
        if block.label != "CERTIFICATE" {
            return Err(PemError::NotACertificate { label: block.label });
        }
        X509Certificate::from_der(&block.contents)?;
        count += 1;
    }

    if count == 0 { Err(PemError::NoCertificate) } else { Ok(()) }
}
