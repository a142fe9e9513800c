//! Validation of `stubPKCS10Request`, which carries the public key and proves possession of the private key.
//!
//! Mirrors Kubernetes' `pkg/apis/certificates/validation/validation.go`.

use crate::kinds::signing_request::has_valid_signature;
use raftsman_apimachinery::status::Cause;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::oid_registry::{OID_EC_P256, OID_NIST_EC_P384, OID_NIST_EC_P521, OID_SIG_ED25519};
use x509_parser::prelude::FromDer as _;
use x509_parser::public_key::PublicKey;

const PATH: &str = "spec.stubPKCS10Request";
const MAX_REQUEST_SIZE: usize = 10 * 1024;

pub(super) fn validate(der: &[u8]) -> Option<Cause> {
    if der.len() > MAX_REQUEST_SIZE {
        return Some(Cause::too_long(PATH, MAX_REQUEST_SIZE));
    }
    verify(der).err().map(|detail| Cause::invalid(PATH, "<value omitted>", detail))
}

/// Returns the DER-encoded `SubjectPublicKeyInfo`, as it appears in a certificate.
pub(super) fn public_key(der: &[u8]) -> Option<&[u8]> {
    let (_, request) = X509CertificationRequest::from_der(der).ok()?;
    Some(request.certification_request_info.subject_pki.raw)
}

fn verify(der: &[u8]) -> Result<(), &'static str> {
    let (_, request) = X509CertificationRequest::from_der(der).map_err(|_| "must be a valid PKCS#10 CSR")?;
    let info = &request.certification_request_info;
    let key = &info.subject_pki;
    let curve = key.algorithm.parameters.as_ref().and_then(|parameters| parameters.as_oid().ok());

    let is_signed = match key.parsed() {
        Ok(PublicKey::RSA(rsa)) if ![3072, 4096].contains(&rsa.key_size()) => {
            return Err("RSA keys must have modulus size 3072 or 4096");
        }
        Ok(PublicKey::EC(_))
            if ![Some(OID_EC_P256), Some(OID_NIST_EC_P384), Some(OID_NIST_EC_P521)].contains(&curve) =>
        {
            return Err("elliptic public keys must use curve P256, P384, or P521");
        }
        Ok(PublicKey::RSA(_) | PublicKey::EC(_)) => has_valid_signature(&request),
        _ if key.algorithm.algorithm == OID_SIG_ED25519 => has_valid_signature(&request),
        _ => return Err("unknown public key type; supported types are Ed25519, ECDSA, and RSA"),
    };

    if is_signed { Ok(()) } else { Err("invalid signature") }
}
