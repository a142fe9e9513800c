//! A pod's private key. It is made on the node, and leaves it in no form but its public half.

use bytes::Bytes;
use p521::ecdsa::signature::Signer as _;
use p521::elliptic_curve::rand_core::OsRng;
use p521::pkcs8::{EncodePrivateKey as _, EncodePublicKey as _};
use pem::{EncodeConfig, LineEnding, Pem};
use rcgen::{CertificateParams, DistinguishedName, KeyPair};
use yasna::Tag;
use yasna::models::ObjectIdentifier;

/// `ecdsa-with-SHA512`.
const WITH_SHA512: &[u64] = &[1, 2, 840, 10045, 4, 3, 4];

/// Why a key cannot be made.
#[derive(Debug, thiserror::Error)]
#[error("no key of type {kind}: {reason}")]
pub struct KeyError {
    kind: String,
    reason: String,
}

/// A key that waits for its certificate.
#[derive(Clone)]
pub struct Key {
    /// PKCS #8.
    pub pem: String,
    /// A request (PKCS #10, DER) that has nothing but the public key.
    pub stub: Bytes,
}

/// Private key and request, or what one of the libraries has said.
type Made = Result<(Vec<u8>, Vec<u8>), String>;

fn said(error: impl ToString) -> String {
    error.to_string()
}

impl Key {
    /// Of a `keyType`. Takes seconds for RSA.
    ///
    /// # Errors
    /// The type is unknown, or the system gives no random numbers.
    pub fn generate(kind: &str) -> Result<Self, KeyError> {
        let by_ring = |algorithm| with_stub(&KeyPair::generate_for(algorithm).map_err(said)?);
        let made = match kind {
            "ECDSAP256" => by_ring(&rcgen::PKCS_ECDSA_P256_SHA256),
            "ECDSAP384" => by_ring(&rcgen::PKCS_ECDSA_P384_SHA384),
            "ECDSAP521" => of_p521(),
            "ED25519" => of_ed25519(),
            "RSA3072" => of_rsa(3072),
            "RSA4096" => of_rsa(4096),
            _ => Err("this node does not know it".to_owned()),
        };
        let (key, stub) = made.map_err(|reason| KeyError { kind: kind.to_owned(), reason })?;
        let pem =
            pem::encode_config(&Pem::new("PRIVATE KEY", key), EncodeConfig::new().set_line_ending(LineEnding::LF));
        Ok(Self { pem, stub: stub.into() })
    }
}

fn with_stub(key: &KeyPair) -> Made {
    let mut empty = CertificateParams::default();
    empty.distinguished_name = DistinguishedName::new();
    Ok((key.serialize_der(), empty.serialize_request(key).map_err(said)?.der().to_vec()))
}

/// ring would write it in version 2 of PKCS #8, which OpenSSL does not read.
fn of_ed25519() -> Made {
    /// RFC 8410, section 7: all that stands before the key's 32 bytes.
    const BEFORE: [u8; 16] = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];
    let der = [&BEFORE[..], &rand::random::<[u8; 32]>()].concat();
    with_stub(&KeyPair::try_from(der).map_err(said)?)
}

fn of_rsa(bits: usize) -> Made {
    let key = rsa::RsaPrivateKey::new(&mut OsRng, bits).map_err(said)?;
    with_stub(&KeyPair::try_from(key.to_pkcs8_der().map_err(said)?.as_bytes()).map_err(said)?)
}

/// rcgen knows this curve only with another library below it.
fn of_p521() -> Made {
    let key = p521::SecretKey::random(&mut OsRng);
    let public = key.public_key().to_public_key_der().map_err(said)?;
    let info = yasna::construct_der(|info| {
        info.write_sequence(|info| {
            info.next().write_u8(0);
            info.next().write_sequence(|_subject| {});
            info.next().write_der(public.as_bytes());
            info.next().write_tagged_implicit(Tag::context(0), |attributes| attributes.write_set(|_| {}));
        });
    });
    let signer = p521::ecdsa::SigningKey::from_bytes(&key.to_bytes()).map_err(said)?;
    let signature: p521::ecdsa::Signature = signer.try_sign(&info).map_err(said)?;
    let signature = signature.to_der();
    let stub = yasna::construct_der(|request| {
        request.write_sequence(|request| {
            request.next().write_der(&info);
            request.next().write_sequence(|by| by.next().write_oid(&ObjectIdentifier::from_slice(WITH_SHA512)));
            request.next().write_bitvec_bytes(signature.as_bytes(), signature.as_bytes().len() * 8);
        });
    });
    Ok((key.to_pkcs8_der().map_err(said)?.as_bytes().to_vec(), stub))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    use raftsman_api::certificates::KEY_TYPES;
    use raftsman_api::registry;

    #[test]
    fn the_api_takes_a_key_of_each_type_and_sees_whether_it_has_signed() {
        let requests = registry::by_name_or_short("podcertificaterequests").unwrap();
        let is_taken = |stub: &[u8]| {
            let request = serde_json::json!({"spec": {"stubPKCS10Request": STANDARD.encode(stub)}});
            !requests.validate(&request).iter().any(|cause| cause.field.contains("stub"))
        };
        for kind in KEY_TYPES {
            let mut stub = Key::generate(kind).unwrap().stub.to_vec();
            assert!(is_taken(&stub), "{kind}");
            *stub.last_mut().unwrap() ^= 1;
            assert!(!is_taken(&stub), "{kind}");
        }
    }
}
