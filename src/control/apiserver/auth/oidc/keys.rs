//! An issuer's public keys (RFC 7517).

use super::token::{HeaderError, Token};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use p521::ecdsa::signature::Verifier as _;
use p521::ecdsa::{Signature, VerifyingKey};
use raftsman_util::go_json;
use ring::signature::{self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey};
use serde::Deserialize;
use serde_json::value::RawValue;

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
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
    P256(UnparsedPublicKey<Vec<u8>>),
    P384(UnparsedPublicKey<Vec<u8>>),
    /// ring does not support this curve.
    P521(Box<VerifyingKey>),
}

/// The supported values of a token's `alg` (RFC 7518, section 3.1).
#[derive(Clone, Copy)]
enum Algorithm {
    Rsa(&'static RsaParameters),
    Es256,
    Es384,
    Es512,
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

        Some(match (self.kty.as_str(), self.crv.as_str()) {
            ("RSA", _) => Key::Rsa(RsaPublicKeyComponents { n: positive_integer(n)?, e: positive_integer(e)? }),
            ("EC", "P-256") => Key::P256(UnparsedPublicKey::new(&signature::ECDSA_P256_SHA256_FIXED, point(x, y)?)),
            ("EC", "P-384") => Key::P384(UnparsedPublicKey::new(&signature::ECDSA_P384_SHA384_FIXED, point(x, y)?)),
            ("EC", "P-521") => Key::P521(Box::new(VerifyingKey::from_sec1_bytes(&point(x, y)?).ok()?)),
            _ => return None,
        })
    }
}

impl Algorithm {
    fn from_name(name: &str) -> Option<Self> {
        Some(match name {
            "RS256" => Self::Rsa(&signature::RSA_PKCS1_2048_8192_SHA256),
            "RS384" => Self::Rsa(&signature::RSA_PKCS1_2048_8192_SHA384),
            "RS512" => Self::Rsa(&signature::RSA_PKCS1_2048_8192_SHA512),
            "PS256" => Self::Rsa(&signature::RSA_PSS_2048_8192_SHA256),
            "PS384" => Self::Rsa(&signature::RSA_PSS_2048_8192_SHA384),
            "PS512" => Self::Rsa(&signature::RSA_PSS_2048_8192_SHA512),
            "ES256" => Self::Es256,
            "ES384" => Self::Es384,
            "ES512" => Self::Es512,
            _ => return None,
        })
    }
}

impl Key {
    /// Whether this key made the signature. An EC key allows only the algorithm of its curve.
    fn has_signed(&self, algorithm: Algorithm, message: &[u8], signature: &[u8]) -> bool {
        match (self, algorithm) {
            (Self::Rsa(key), Algorithm::Rsa(parameters)) => key.verify(parameters, message, signature).is_ok(),
            (Self::P256(key), Algorithm::Es256) | (Self::P384(key), Algorithm::Es384) => {
                key.verify(message, signature).is_ok()
            }
            (Self::P521(key), Algorithm::Es512) => {
                Signature::from_slice(signature).is_ok_and(|signature| key.verify(message, &signature).is_ok())
            }
            _ => false,
        }
    }
}

/// An uncompressed point: 4, then both coordinates.
fn point(x: &str, y: &str) -> Option<Vec<u8>> {
    Some([vec![4], URL_SAFE_NO_PAD.decode(x).ok()?, URL_SAFE_NO_PAD.decode(y).ok()?].concat())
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
        let Some(algorithm) = Algorithm::from_name(&header.alg) else {
            return Err(SignatureError::UnsupportedAlgorithm { algorithm: header.alg });
        };

        let signature = URL_SAFE_NO_PAD.decode(token.signature).unwrap_or_default();
        let is_signed_by = |key: &Key| key.has_signed(algorithm, token.signing_input.as_bytes(), &signature);

        let mut candidates = self.0.iter().filter(|(id, _)| header.kid.is_empty() || *id == header.kid);
        if candidates.any(|(_, key)| is_signed_by(key)) { Ok(()) } else { Err(SignatureError::NoMatchingKey) }
    }
}
