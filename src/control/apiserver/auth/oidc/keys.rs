//! An issuer's public keys (RFC 7517).

use super::token::{HeaderError, Token};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, DecodingKey, crypto};
use p521::ecdsa::signature::Verifier as _;
use p521::ecdsa::{Signature, VerifyingKey};
use raftsman_util::go_json;
use serde::Deserialize;
use serde_json::value::RawValue;

/// The algorithm for the P-521 curve, which ring does not support.
const ES512: &str = "ES512";

/// A JSON Web Key Set. Each key is read separately, so that one of an unknown form does not hide the others.
#[derive(Deserialize)]
struct KeyList<'a> {
    #[serde(borrow)]
    keys: Option<Vec<&'a RawValue>>,
}

/// The relevant fields of a JSON Web Key.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Jwk {
    kty: String,
    kid: String,
    crv: String,
    n: String,
    e: String,
    x: String,
    y: String,
}

enum Key {
    Rsa(DecodingKey),
    /// An EC key with the only algorithm that its curve allows.
    Ec(Algorithm, DecodingKey),
    P521(Box<VerifyingKey>),
}

/// An issuer's current signing keys, by key ID.
#[derive(Default)]
pub(super) struct KeySet(Vec<(String, Key)>);

/// Why a document is not a key set.
#[derive(Debug, thiserror::Error)]
pub(super) enum KeySetError {
    #[error("the key set is not valid JSON: {0}")]
    Syntax(#[from] serde_json::Error),
    #[error("the response is not a JSON Web Key Set")]
    NoKeyList,
}

/// Why a signature could not be verified.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SignatureError {
    /// The only case in which newer keys of the issuer may help.
    #[error("failed to verify signature: no key of the issuer matches")]
    NoMatchingKey,
    #[error(transparent)]
    Header(#[from] HeaderError),
    #[error("id token signed with unsupported algorithm {algorithm:?}")]
    UnsupportedAlgorithm { algorithm: String },
}

impl Jwk {
    fn key(&self) -> Option<Key> {
        // Some issuers add base64 padding, which the standard forbids.
        let [n, e, x, y] = [&self.n, &self.e, &self.x, &self.y].map(|text| text.trim_end_matches('='));
        let curve = |algorithm| Some(Key::Ec(algorithm, DecodingKey::from_ec_components(x, y).ok()?));

        match (self.kty.as_str(), self.crv.as_str()) {
            ("RSA", _) => {
                Some(Key::Rsa(DecodingKey::from_rsa_raw_components(&positive_integer(n)?, &positive_integer(e)?)))
            }
            ("EC", "P-256") => curve(Algorithm::ES256),
            ("EC", "P-384") => curve(Algorithm::ES384),
            ("EC", "P-521") => {
                let coordinates = [x, y].map(|text| URL_SAFE_NO_PAD.decode(text).ok());
                let [Some(x), Some(y)] = coordinates else { return None };
                let point = [&[4], x.as_slice(), y.as_slice()].concat();
                VerifyingKey::from_sec1_bytes(&point).ok().map(|key| Key::P521(Box::new(key)))
            }
            _ => None,
        }
    }
}

/// The big-endian bytes of an integer without leading zeros, which Java writes and ring rejects.
fn positive_integer(encoded: &str) -> Option<Vec<u8>> {
    let bytes = URL_SAFE_NO_PAD.decode(encoded).ok()?;
    let start = bytes.iter().position(|byte| *byte != 0)?;

    Some(bytes[start..].to_vec())
}

impl KeySet {
    /// Parses a JSON Web Key Set, skipping unsupported keys.
    ///
    /// # Errors
    /// The document is not a key set.
    pub(super) fn parse(text: &[u8]) -> Result<Self, KeySetError> {
        let document: &RawValue = serde_json::from_slice(text)?;
        let all = KeyList::deserialize(document).ok().and_then(|list| list.keys).ok_or(KeySetError::NoKeyList)?;

        let jwks = all.iter().filter_map(|key| go_json::from_slice::<Jwk>(key.get().as_bytes()).ok());
        Ok(Self(jwks.filter_map(|jwk| jwk.key().map(|key| (jwk.kid, key))).collect()))
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Verifies a token's signature.
    ///
    /// # Errors
    /// None of the keys signed the token.
    pub(super) fn verify(&self, token: &Token<'_>) -> Result<(), SignatureError> {
        let header = token.header()?;
        let algorithm = match header.alg.parse::<Algorithm>() {
            _ if header.alg == ES512 => None,
            Ok(Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512 | Algorithm::EdDSA) | Err(_) => {
                return Err(SignatureError::UnsupportedAlgorithm { algorithm: header.alg });
            }
            Ok(algorithm) => Some(algorithm),
        };

        let signature = URL_SAFE_NO_PAD.decode(token.signature).unwrap_or_default();
        let is_signed_by = |key: &Key| {
            let verify_with = |key, algorithm| {
                crypto::verify(token.signature, token.signing_input.as_bytes(), key, algorithm).unwrap_or(false)
            };
            match (key, algorithm) {
                (Key::Rsa(key), Some(algorithm)) => {
                    !matches!(algorithm, Algorithm::ES256 | Algorithm::ES384) && verify_with(key, algorithm)
                }
                (Key::Ec(key_algorithm, key), Some(algorithm)) => {
                    *key_algorithm == algorithm && verify_with(key, algorithm)
                }
                (Key::P521(key), None) => Signature::from_slice(&signature)
                    .is_ok_and(|signature| key.verify(token.signing_input.as_bytes(), &signature).is_ok()),
                _ => false,
            }
        };

        let mut candidates = self.0.iter().filter(|(id, _)| header.kid.is_empty() || *id == header.kid);
        if candidates.any(|(_, key)| is_signed_by(key)) { Ok(()) } else { Err(SignatureError::NoMatchingKey) }
    }
}
