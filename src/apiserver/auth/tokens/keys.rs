//! The signing key of service account tokens, shared by all masters.

use super::claims::{LEGACY_ISSUER, TokenClaims};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation};
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
use serde::Serialize;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use std::fmt;

#[derive(Debug, thiserror::Error)]
#[error("invalid service account signing key: {0}")]
pub(crate) struct TokenKeysError(String);

/// Signs and verifies service account tokens.
pub(crate) struct TokenKeys {
    issuer: String,
    id: String,
    signing: EncodingKey,
    verifying: DecodingKey,
    /// The two coordinates of the public key.
    public: (String, String),
}

impl fmt::Debug for TokenKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TokenKeys({}, {})", self.issuer, self.id)
    }
}

impl TokenKeys {
    /// Loads a P-256 key (PKCS#8, PEM) for tokens of this issuer.
    ///
    /// # Errors
    /// The PEM is not such a key.
    pub(crate) fn new(pem: &str, issuer: impl Into<String>) -> Result<Self, TokenKeysError> {
        let invalid = |error: &dyn fmt::Display| TokenKeysError(error.to_string());
        let der = pem::parse(pem).map_err(|error| invalid(&error))?;
        let random = ring::rand::SystemRandom::new();
        let pair = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, der.contents(), &random);
        let pair = pair.map_err(|error| invalid(&error))?;
        // An uncompressed point: 4, then both coordinates.
        let point = pair.public_key().as_ref();
        let (x, y) = point.get(1..).unwrap_or_default().split_at(32);
        let public = (URL_SAFE_NO_PAD.encode(x), URL_SAFE_NO_PAD.encode(y));
        Ok(Self {
            issuer: issuer.into(),
            id: URL_SAFE_NO_PAD.encode(Sha256::digest(point)),
            signing: EncodingKey::from_ec_der(der.contents()),
            verifying: DecodingKey::from_ec_der(point),
            public,
        })
    }

    /// The `iss` claim, and the default audience.
    pub(crate) fn issuer(&self) -> &str {
        &self.issuer
    }

    pub(crate) fn sign(&self, claims: &impl Serialize) -> Result<String, String> {
        let header = Header { kid: Some(self.id.clone()), typ: None, ..Header::new(Algorithm::ES256) };
        jsonwebtoken::encode(&header, claims, &self.signing).map_err(|error| error.to_string())
    }

    /// Verifies a token's signature and issuer. The caller checks times and audience.
    pub(super) fn verify(&self, token: &str) -> Result<TokenClaims, String> {
        let mut validation = Validation::new(Algorithm::ES256);
        validation.required_spec_claims.clear();
        (validation.validate_exp, validation.validate_aud) = (false, false);
        let decoded = jsonwebtoken::decode::<TokenClaims>(token, &self.verifying, &validation);
        let token_claims = decoded.map_err(|error| format!("invalid bearer token: {error}"))?.claims;
        let issuer_matches = match &token_claims {
            TokenClaims::Requested(claims) => claims.iss == self.issuer,
            TokenClaims::OfSecret(claims) => claims.iss == LEGACY_ISSUER,
        };
        if issuer_matches { Ok(token_claims) } else { Err("invalid bearer token: wrong issuer".to_owned()) }
    }

    /// Whether [`Self::verify`] succeeds, for callers that need no claims.
    pub(crate) fn accepts(&self, token: &str) -> bool {
        self.verify(token).is_ok()
    }

    /// The public key as a JSON Web Key Set (RFC 7517).
    pub(crate) fn jwks(&self) -> Value {
        let (x, y) = &self.public;
        json!({ "keys": [{ "use": "sig", "kty": "EC", "kid": self.id, "crv": "P-256", "alg": "ES256", "x": x, "y": y }] })
    }

    /// OpenID Connect's discovery document; `server` is this server as `host:port`.
    pub(crate) fn discovery(&self, server: &str) -> Value {
        json!({
            "issuer": self.issuer,
            "jwks_uri": format!("https://{server}/openid/v1/jwks"),
            "response_types_supported": ["id_token"],
            "subject_types_supported": ["public"],
            "id_token_signing_alg_values_supported": ["ES256"],
        })
    }
}
