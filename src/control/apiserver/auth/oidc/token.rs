//! A parsed but unverified JSON Web Token.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

/// Google's issuer name has two forms (OpenID Connect, section 15.6.2).
const GOOGLE_ISSUER: &str = "https://accounts.google.com";
const GOOGLE_SHORT_ISSUER: &str = "accounts.google.com";

/// The JOSE header.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct Header {
    pub(super) alg: String,
    /// The key ID; empty matches any of the issuer's keys.
    #[serde(default)]
    pub(super) kid: String,
    /// Critical extensions. None are supported.
    #[serde(default)]
    crit: Option<IgnoredAny>,
}

#[derive(Debug)]
pub(crate) struct Token<'a> {
    /// The encoded header and claims, which the signature covers.
    pub(super) signing_input: &'a str,
    /// The signature, still base64url-encoded.
    pub(super) signature: &'a str,
    pub(super) claims: Value,
}

/// Why a token's header is unusable.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HeaderError {
    #[error("malformed token: header: {0}")]
    Encoding(#[from] base64::DecodeError),
    #[error("malformed token: header: {0}")]
    Syntax(#[from] serde_json::Error),
    #[error("malformed token: the header requires unsupported extensions")]
    CriticalExtensions,
}

impl<'a> Token<'a> {
    /// `None` if the text is not a JWT.
    pub(crate) fn parse(text: &'a str) -> Option<Self> {
        let (signing_input, signature) = text.rsplit_once('.')?;
        let (header, claims) = signing_input.split_once('.')?;
        if header.is_empty() || claims.contains('.') {
            return None;
        }

        let claims = URL_SAFE_NO_PAD.decode(claims).ok()?;
        let claims = serde_json::from_slice(&claims).ok().filter(Value::is_object)?;
        Some(Self { signing_input, signature, claims })
    }

    pub(crate) fn header(&self) -> Result<Header, HeaderError> {
        let encoded = self.signing_input.split('.').next().unwrap_or_default();
        let header: Header = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(encoded)?)?;

        if header.crit.is_some() { Err(HeaderError::CriticalExtensions) } else { Ok(header) }
    }

    /// The unverified `iss` claim.
    pub(crate) fn issuer(&self) -> &str {
        match self.claims.get("iss").and_then(Value::as_str).unwrap_or_default() {
            GOOGLE_SHORT_ISSUER => GOOGLE_ISSUER,
            issuer => issuer,
        }
    }
}
