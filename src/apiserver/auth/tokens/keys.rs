//! The key that signs tokens, the same on all masters.

use super::claims::{ISSUER_OF_SECRETS, Said};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation};
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
use serde::Serialize;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use std::fmt;

/// A key that cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("the key of service account tokens cannot be used: {0}")]
pub(crate) struct TokenKeysError(String);

/// Signs tokens and knows its own.
pub(crate) struct TokenKeys {
    issuer: String,
    id: String,
    signing: EncodingKey,
    own: DecodingKey,
    /// The two coordinates of the public key.
    public: (String, String),
}

impl fmt::Debug for TokenKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TokenKeys({}, {})", self.issuer, self.id)
    }
}

impl TokenKeys {
    /// From a key of the curve P-256 (PKCS#8, PEM), for tokens of this issuer.
    ///
    /// # Errors
    /// It is no such key.
    pub(crate) fn new(pem: &str, issuer: impl Into<String>) -> Result<Self, TokenKeysError> {
        let wrong = |error: &dyn fmt::Display| TokenKeysError(error.to_string());
        let der = pem::parse(pem).map_err(|error| wrong(&error))?;
        let random = ring::rand::SystemRandom::new();
        let pair = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, der.contents(), &random);
        let pair = pair.map_err(|error| wrong(&error))?;
        // An uncompressed point: 4, then both coordinates.
        let point = pair.public_key().as_ref();
        let (x, y) = point.get(1..).unwrap_or_default().split_at(32);
        let public = (URL_SAFE_NO_PAD.encode(x), URL_SAFE_NO_PAD.encode(y));
        Ok(Self {
            issuer: issuer.into(),
            id: URL_SAFE_NO_PAD.encode(Sha256::digest(point)),
            signing: EncodingKey::from_ec_der(der.contents()),
            own: DecodingKey::from_ec_der(point),
            public,
        })
    }

    /// Who the tokens say they are from; also their audience when none is asked for.
    pub(crate) fn issuer(&self) -> &str {
        &self.issuer
    }

    pub(super) fn sign(&self, claims: &impl Serialize) -> Result<String, String> {
        let header = Header { kid: Some(self.id.clone()), typ: None, ..Header::new(Algorithm::ES256) };
        jsonwebtoken::encode(&header, claims, &self.signing).map_err(|error| error.to_string())
    }

    /// What a token says, if this key has signed it. Times and audience are the caller's to judge.
    pub(super) fn read(&self, token: &str) -> Result<Said, String> {
        let mut rules = Validation::new(Algorithm::ES256);
        rules.required_spec_claims.clear();
        (rules.validate_exp, rules.validate_aud) = (false, false);
        let read = jsonwebtoken::decode::<Said>(token, &self.own, &rules);
        let said = read.map_err(|error| format!("invalid bearer token: {error}"))?.claims;
        let ours = match &said {
            Said::Requested(claims) => claims.iss == self.issuer,
            Said::OfSecret(claims) => claims.iss == ISSUER_OF_SECRETS,
        };
        if ours { Ok(said) } else { Err("invalid bearer token: it is of another issuer".to_owned()) }
    }

    /// The public key as others verify tokens by it (RFC 7517).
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
