//! Adapts end-entity certificates that Go accepts and webpki does not: those of X.509 version 1, those marked as a CA,
//! and those with critical policies or the extended key usage "any".
//!
//! webpki still does all verification, on a copy of version 3 without these extensions. The copy's signature field
//! holds the body that was really signed. [`OriginalSignature`] verifies the signature over that body, and that the copy
//! follows from it. A copy has no basic constraints, so it can never act as an issuer.

use rustls::CertificateError;
use rustls::pki_types::{AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm};
use std::collections::BTreeSet;
use yasna::Tag;

/// Starts the signature field of a copy.
const COPY_MARKER: &[u8] = b"raftsman adapted certificate";

const VERSION_3: &[u8] = &[0xa0, 3, 2, 1, 2];
/// Serial number, algorithm, issuer, validity, subject and public key.
const VERSION_1_FIELDS: usize = 6;
const EXTENSIONS_TAG: u64 = 3;
const BASIC_CONSTRAINTS: &[u8] = &[6, 3, 0x55, 0x1d, 19];
const CERTIFICATE_POLICIES: &[u8] = &[6, 3, 0x55, 0x1d, 32];
const EXTENDED_KEY_USAGE: &[u8] = &[6, 3, 0x55, 0x1d, 37];
const ANY_USAGE: &[u8] = &[6, 4, 0x55, 0x1d, 37, 0];
const TRUE: &[u8] = &[1, 1, 0xff];

/// Returns the certificate in the form that webpki is to verify. It must not be sent or stored.
pub(super) fn adapt(certificate: &CertificateDer<'_>) -> Result<CertificateDer<'static>, rustls::Error> {
    let adapted = adapt_der(certificate).ok_or(CertificateError::BadEncoding)?;
    Ok(CertificateDer::from(adapted))
}

fn adapt_der(certificate: &[u8]) -> Option<Vec<u8>> {
    let [body, algorithm, signature] = <[Vec<u8>; 3]>::try_from(read_sequence(certificate)?).ok()?;
    let signature_bytes = read_bits(&signature)?;
    if signature_bytes.starts_with(COPY_MARKER) {
        return None;
    }

    let Some(adapted_body) = adapt_body(&body) else { return Some(certificate.to_vec()) };
    let original = [COPY_MARKER, write_sequence(&[body, signature]).as_slice()].concat();
    let original = yasna::construct_der(|writer| writer.write_bitvec_bytes(&original, original.len() * 8));

    Some(write_sequence(&[adapted_body, algorithm, original]))
}

/// Adapts a `TBSCertificate`. `None` leaves it to webpki as it is.
fn adapt_body(body: &[u8]) -> Option<Vec<u8>> {
    let mut fields = read_sequence(body)?;
    if fields.len() == VERSION_1_FIELDS {
        fields.insert(0, VERSION_3.to_vec());
        return Some(write_sequence(&fields));
    }

    let tag = Tag::context(EXTENSIONS_TAG);
    let list = yasna::parse_der(&fields.pop()?, |reader| reader.read_tagged(tag, |inner| inner.read_der())).ok()?;
    let mut seen = BTreeSet::new();
    let mut kept = Vec::new();
    let mut needs_copy = false;
    for extension in read_sequence(&list)? {
        let parts = read_sequence(&extension)?;
        if !seen.insert(parts.first()?.clone()) {
            return None;
        }

        match parts.as_slice() {
            [id, .., value] if id == EXTENDED_KEY_USAGE && allows_any_usage(value)? => needs_copy = true,
            [id, .., value] if id == BASIC_CONSTRAINTS => needs_copy |= is_ca(value)?,
            [id, critical, _] if id == CERTIFICATE_POLICIES && critical == TRUE => needs_copy = true,
            _ => kept.push(extension),
        }
    }

    if !kept.is_empty() {
        let list = write_sequence(&kept);
        fields.push(yasna::construct_der(|writer| writer.write_tagged(tag, |inner| inner.write_der(&list))));
    }
    needs_copy.then(|| write_sequence(&fields))
}

fn allows_any_usage(extended_key_usage: &[u8]) -> Option<bool> {
    let value = yasna::parse_der(extended_key_usage, |reader| reader.read_bytes()).ok()?;
    Some(read_sequence(&value)?.iter().any(|usage| usage == ANY_USAGE))
}

fn is_ca(basic_constraints: &[u8]) -> Option<bool> {
    let value = yasna::parse_der(basic_constraints, |reader| reader.read_bytes()).ok()?;
    Some(read_sequence(&value)?.first().is_some_and(|flag| flag == TRUE))
}

pub(super) fn read_sequence(der: &[u8]) -> Option<Vec<Vec<u8>>> {
    yasna::parse_der(der, |reader| reader.collect_sequence_of(|item| item.read_der())).ok()
}

pub(super) fn write_sequence(items: &[Vec<u8>]) -> Vec<u8> {
    yasna::construct_der(|writer| {
        writer.write_sequence(|sequence| items.iter().for_each(|item| sequence.next().write_der(item)));
    })
}

fn read_bits(der: &[u8]) -> Option<Vec<u8>> {
    let (bytes, bits) = yasna::parse_der(der, |reader| reader.read_bitvec_bytes()).ok()?;
    (bits == bytes.len() * 8).then_some(bytes)
}

/// A signature algorithm that also verifies the copies that [`adapt`] makes.
#[derive(Debug)]
pub(super) struct OriginalSignature(pub &'static dyn SignatureVerificationAlgorithm);

impl SignatureVerificationAlgorithm for OriginalSignature {
    fn verify_signature(&self, public_key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let Some(original) = signature.strip_prefix(COPY_MARKER) else {
            return self.0.verify_signature(public_key, message, signature);
        };

        match read_sequence(original).as_deref() {
            Some([body, signature]) if adapt_body(body).as_deref() == Some(message) => {
                self.0.verify_signature(public_key, body, &read_bits(signature).ok_or(InvalidSignature)?)
            }
            _ => Err(InvalidSignature),
        }
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.0.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.0.signature_alg_id()
    }
}
