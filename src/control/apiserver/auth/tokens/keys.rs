//! The keys of service account tokens, shared by all masters.

use super::claims::{LEGACY_ISSUER, TokenClaims};
use super::error::{AccountTokenError, JwtError, SignError, TokenKeyError};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::rand::SystemRandom;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _, UnparsedPublicKey,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use std::fmt;

/// The only algorithm of service account tokens.
const ALGORITHM: &str = "ES256";

/// One key of the file `sa.key`.
#[derive(Clone, PartialEq, Eq)]
pub struct TokenKey {
    /// The `kid` of its tokens.
    pub id: String,
    /// The private key.
    pub pem: String,
}

impl TokenKey {
    /// Splits a file of P-256 keys (PKCS#8, PEM).
    ///
    /// # Errors
    /// It contains anything else.
    pub fn parse_all(text: &str) -> Result<Vec<Self>, TokenKeyError> {
        let config = pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF);
        let parse = |block: &pem::Pem| {
            let key = PublicKey::from_private(block.contents())?;
            Ok(Self { id: key.id, pem: pem::encode_config(block, config) })
        };

        pem::parse_many(text)?.iter().map(parse).collect()
    }
}

/// The ID of the key that a token claims to be signed with.
pub fn token_key_id(token: &str) -> Option<String> {
    Jwt::parse(token).ok()?.header.kid
}

/// The JOSE header.
#[derive(Serialize, Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
}

/// An unverified token in the compact form of RFC 7515. Only its header is decoded.
struct Jwt<'a> {
    header: Header,
    claims: &'a str,
    /// The encoded header and claims, which the signature covers.
    signing_input: &'a str,
    signature: &'a str,
}

impl<'a> Jwt<'a> {
    fn parse(token: &'a str) -> Result<Self, JwtError> {
        let (signing_input, signature) = token.rsplit_once('.').ok_or(JwtError::NotAJwt)?;
        let (header, claims) = signing_input.rsplit_once('.').ok_or(JwtError::NotAJwt)?;

        Ok(Self { header: decode_part(header)?, claims, signing_input, signature })
    }

    /// The claims, if this key signed the token.
    fn verified_claims(&self, key: &PublicKey) -> Result<TokenClaims, JwtError> {
        if self.header.alg != ALGORITHM {
            return Err(JwtError::WrongAlgorithm);
        }

        let signature = URL_SAFE_NO_PAD.decode(self.signature)?;
        key.verifying.verify(self.signing_input.as_bytes(), &signature).map_err(|_| JwtError::WrongSignature)?;

        decode_part(self.claims)
    }
}

struct PublicKey {
    id: String,
    verifying: UnparsedPublicKey<Vec<u8>>,
    /// The coordinates of the point, in base64url.
    x: String,
    y: String,
}

fn key_pair(der: &[u8]) -> Result<EcdsaKeyPair, TokenKeyError> {
    EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, der, &SystemRandom::new())
        .map_err(TokenKeyError::InvalidKey)
}

impl PublicKey {
    fn from_private(der: &[u8]) -> Result<Self, TokenKeyError> {
        let pair = key_pair(der)?;
        // An uncompressed point: 4, then both coordinates.
        let point = pair.public_key().as_ref();
        let (x, y) = point.get(1..).unwrap_or_default().split_at(32);
        Ok(Self {
            id: URL_SAFE_NO_PAD.encode(Sha256::digest(point)),
            verifying: UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, point.to_vec()),
            x: URL_SAFE_NO_PAD.encode(x),
            y: URL_SAFE_NO_PAD.encode(y),
        })
    }
}

/// The header or the claims of a JWT.
fn encode_part(part: &impl Serialize) -> serde_json::Result<String> {
    serde_json::to_vec(part).map(|json| URL_SAFE_NO_PAD.encode(json))
}

fn decode_part<T: DeserializeOwned>(part: &str) -> Result<T, JwtError> {
    Ok(serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part)?)?)
}

/// Signs service account tokens with one key, and verifies them with any.
pub(crate) struct TokenKeys {
    issuer: String,
    /// Parsed once, because that costs as much as a signature.
    signing: EcdsaKeyPair,
    /// The signing key's public key.
    current: PublicKey,
    others: Vec<PublicKey>,
}

impl fmt::Debug for TokenKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TokenKeys({}, {})", self.issuer, self.current.id)
    }
}

impl TokenKeys {
    /// Loads P-256 keys (PKCS#8, PEM) for tokens of this issuer. The first signs.
    ///
    /// # Errors
    /// The PEM contains no key, or anything else.
    pub(crate) fn new(pem: &str, issuer: impl Into<String>) -> Result<Self, TokenKeyError> {
        let blocks = pem::parse_many(pem)?;
        let (first, others) = blocks.split_first().ok_or(TokenKeyError::NoKey)?;

        Ok(Self {
            issuer: issuer.into(),
            signing: key_pair(first.contents())?,
            current: PublicKey::from_private(first.contents())?,
            others: others.iter().map(|block| PublicKey::from_private(block.contents())).collect::<Result<_, _>>()?,
        })
    }

    fn all(&self) -> impl Iterator<Item = &PublicKey> {
        std::iter::once(&self.current).chain(&self.others)
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = &str> {
        self.all().map(|key| key.id.as_str())
    }

    /// The `iss` claim, and the default audience.
    pub(crate) fn issuer(&self) -> &str {
        &self.issuer
    }

    pub(crate) fn sign(&self, claims: &impl Serialize) -> Result<String, SignError> {
        let header = Header { alg: ALGORITHM.to_owned(), kid: Some(self.current.id.clone()) };
        let message = format!("{}.{}", encode_part(&header)?, encode_part(claims)?);
        let signature =
            self.signing.sign(&SystemRandom::new(), message.as_bytes()).map_err(|_| SignError::Signature)?;

        Ok(format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature)))
    }

    /// Verifies a token's signature and issuer. The caller checks times and audience.
    pub(super) fn verify(&self, token: &str) -> Result<TokenClaims, AccountTokenError> {
        let token = Jwt::parse(token)?;
        let key = self.others.iter().find(|key| Some(&key.id) == token.header.kid.as_ref()).unwrap_or(&self.current);
        let token_claims = token.verified_claims(key)?;

        let issuer_matches = match &token_claims {
            TokenClaims::Requested(claims) => claims.iss == self.issuer,
            TokenClaims::OfSecret(claims) => claims.iss == LEGACY_ISSUER,
        };
        if issuer_matches { Ok(token_claims) } else { Err(AccountTokenError::WrongIssuer) }
    }

    /// Whether [`Self::verify`] succeeds, for callers that need no claims.
    pub(crate) fn accepts(&self, token: &str) -> bool {
        self.verify(token).is_ok()
    }

    /// The public keys as a JSON Web Key Set (RFC 7517).
    pub(crate) fn jwks(&self) -> Value {
        let jwk = |PublicKey { id, x, y, .. }: &PublicKey| json!({ "use": "sig", "kty": "EC", "kid": id, "crv": "P-256", "alg": ALGORITHM, "x": x, "y": y });
        json!({ "keys": self.all().map(jwk).collect::<Vec<_>>() })
    }

    /// OpenID Connect's discovery document; `server` is this server as `host:port`.
    pub(crate) fn discovery(&self, server: &str) -> Value {
        json!({
            "issuer": self.issuer,
            "jwks_uri": format!("https://{server}/openid/v1/jwks"),
            "response_types_supported": ["id_token"],
            "subject_types_supported": ["public"],
            "id_token_signing_alg_values_supported": [ALGORITHM],
        })
    }
}
