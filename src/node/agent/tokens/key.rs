//! Generates a pod's private key. Only the public key ever leaves the node.

use bytes::Bytes;
use p521::ecdsa::signature::Signer as _;
use p521::elliptic_curve::Generate as _;
use p521::pkcs8::{EncodePrivateKey as _, EncodePublicKey as _};
use pem::{EncodeConfig, LineEnding, Pem};
use rcgen::{CertificateParams, DistinguishedName, KeyPair};
use yasna::Tag;
use yasna::models::ObjectIdentifier;

/// `ecdsa-with-SHA512`.
const ECDSA_WITH_SHA512: &[u64] = &[1, 2, 840, 10045, 4, 3, 4];

#[derive(Debug, thiserror::Error)]
#[error("failed to generate a key of type {key_type}: {reason}")]
pub struct KeyError {
    key_type: String,
    reason: String,
}

/// A key for which a certificate is being requested.
#[derive(Clone)]
pub struct PodKey {
    /// PKCS #8.
    pub pem: String,
    /// A stub CSR (PKCS #10, DER) that contains only the public key.
    pub stub: Bytes,
}

/// The DER private key and stub CSR, or a library's error message.
type KeyAndStub = Result<(Vec<u8>, Vec<u8>), String>;

fn stringify(error: impl ToString) -> String {
    error.to_string()
}

impl PodKey {
    /// Generates a key of the given `keyType`. Takes seconds for RSA.
    ///
    /// # Errors
    ///
    /// The type is unknown, or the system's random number generator fails.
    pub fn generate(key_type: &str) -> Result<Self, KeyError> {
        let with_ring = |algorithm| with_stub(&KeyPair::generate_for(algorithm).map_err(stringify)?);
        let result = match key_type {
            "ECDSAP256" => with_ring(&rcgen::PKCS_ECDSA_P256_SHA256),
            "ECDSAP384" => with_ring(&rcgen::PKCS_ECDSA_P384_SHA384),
            "ECDSAP521" => generate_p521(),
            "ED25519" => generate_ed25519(),
            "RSA3072" => generate_rsa(3072),
            "RSA4096" => generate_rsa(4096),
            _ => Err("unsupported key type".to_owned()),
        };
        let (key, stub) = result.map_err(|reason| KeyError { key_type: key_type.to_owned(), reason })?;

        let pem =
            pem::encode_config(&Pem::new("PRIVATE KEY", key), EncodeConfig::new().set_line_ending(LineEnding::LF));
        Ok(Self { pem, stub: stub.into() })
    }
}

fn with_stub(key: &KeyPair) -> KeyAndStub {
    let mut empty = CertificateParams::default();
    empty.distinguished_name = DistinguishedName::new();
    Ok((key.serialize_der(), empty.serialize_request(key).map_err(stringify)?.der().to_vec()))
}

/// Encoded by hand: ring would write PKCS #8 v2, which OpenSSL cannot read.
fn generate_ed25519() -> KeyAndStub {
    /// The bytes that precede the 32-byte key (RFC 8410, section 7).
    const PKCS8_PREFIX: [u8; 16] = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];
    let der = [&PKCS8_PREFIX[..], &rand::random::<[u8; 32]>()].concat();
    with_stub(&KeyPair::try_from(der).map_err(stringify)?)
}

fn generate_rsa(bits: usize) -> KeyAndStub {
    let key = rsa::PrivateKey::new(&mut rand::rng(), bits).map_err(stringify)?;
    with_stub(&KeyPair::try_from(key.to_pkcs8_der().map_err(stringify)?.as_bytes()).map_err(stringify)?)
}

/// Encoded by hand: rcgen supports P-521 only with a different crypto backend.
fn generate_p521() -> KeyAndStub {
    let key = p521::SecretKey::try_generate().map_err(stringify)?;
    let public = key.public_key().to_public_key_der().map_err(stringify)?;

    let info = yasna::construct_der(|info| {
        info.write_sequence(|info| {
            info.next().write_u8(0);
            info.next().write_sequence(|_subject| {});
            info.next().write_der(public.as_bytes());
            info.next().write_tagged_implicit(Tag::context(0), |attributes| attributes.write_set(|_| {}));
        });
    });

    let signer = p521::ecdsa::SigningKey::from_bytes(&key.to_bytes()).map_err(stringify)?;
    let signature: p521::ecdsa::Signature = signer.try_sign(&info).map_err(stringify)?;
    let signature = signature.to_der();

    let stub = yasna::construct_der(|request| {
        request.write_sequence(|request| {
            request.next().write_der(&info);
            request.next().write_sequence(|algorithm| {
                algorithm.next().write_oid(&ObjectIdentifier::from_slice(ECDSA_WITH_SHA512))
            });
            request.next().write_bitvec_bytes(signature.as_bytes(), signature.as_bytes().len() * 8);
        });
    });

    Ok((key.to_pkcs8_der().map_err(stringify)?.as_bytes().to_vec(), stub))
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    use raftsman_api::certificates::KEY_TYPES;
    use raftsman_resources::registry;

    #[test]
    fn api_accepts_each_key_type_and_verifies_signature() {
        let requests = registry::by_name_or_short("podcertificaterequests").unwrap();
        let is_accepted = |stub: &[u8]| {
            let request = serde_json::json!({"spec": {"stubPKCS10Request": STANDARD.encode(stub)}});
            !requests.validate(&request).iter().any(|cause| cause.field.contains("stub"))
        };
        for key_type in KEY_TYPES {
            let mut stub = PodKey::generate(key_type).unwrap().stub.to_vec();
            assert!(is_accepted(&stub), "{key_type}");
            *stub.last_mut().unwrap() ^= 1;
            assert!(!is_accepted(&stub), "{key_type}");
        }
    }
}
