//! A service account token and its refresh time.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ServiceAccountTokenProjection;
use raftsman_node_objects::time::{saturating_add, until};
use serde::Deserialize;
use std::fmt;
use std::time::Duration;

const MAX_REFRESH_INTERVAL: Duration = Duration::from_secs(24 * 3600);
/// The default of `serviceAccountToken.expirationSeconds`.
const DEFAULT_EXPIRATION_SECONDS: i64 = 3600;

/// The parameters of a `serviceAccountToken` source.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct TokenRequest {
    /// Empty means the API server.
    pub audience: String,
    pub expiration_seconds: i64,
}

impl TokenRequest {
    pub fn from_projection(source: &ServiceAccountTokenProjection) -> Self {
        let audience = source.audience.clone().unwrap_or_default();
        Self { audience, expiration_seconds: source.expiration_seconds.unwrap_or(DEFAULT_EXPIRATION_SECONDS) }
    }
}

/// A token and the period in which clients should use it.
#[derive(Clone, PartialEq, Eq)]
pub struct Token {
    /// The encoded JWT.
    pub text: String,
    pub issued_at: Timestamp,
    /// The `warnafter` claim if present, else `exp`.
    pub expires_at: Timestamp,
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Token(until {})", self.expires_at)
    }
}

#[derive(Deserialize)]
struct Claims {
    iat: i64,
    exp: i64,
    #[serde(default, rename = "kubernetes.io")]
    kubernetes: PrivateClaims,
}

#[derive(Default, Deserialize)]
struct PrivateClaims {
    /// Set if the token is valid for longer than requested.
    warnafter: Option<i64>,
}

impl Token {
    /// Reads the claims without verifying them; the masters do that. Returns `None` for a malformed token.
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.trim();
        let claims = URL_SAFE_NO_PAD.decode(text.split('.').nth(1)?).ok()?;
        let Claims { iat, exp, kubernetes } = serde_json::from_slice(&claims).ok()?;
        let expires_at = Timestamp::from_second(kubernetes.warnafter.unwrap_or(exp)).ok()?;
        Some(Self { text: text.to_owned(), issued_at: Timestamp::from_second(iat).ok()?, expires_at })
    }

    /// After 80% of the token's lifetime, or after a day if that is sooner.
    pub fn refresh_at(&self) -> Timestamp {
        saturating_add(
            self.issued_at,
            (until(self.expires_at, self.issued_at) / 5).saturating_mul(4).min(MAX_REFRESH_INTERVAL),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token(claims: &str) -> Option<Token> {
        Token::parse(&format!("e30.{}.c2ln\n", URL_SAFE_NO_PAD.encode(claims)))
    }

    #[test]
    fn refreshes_before_expiry() {
        let refresh_at = |claims: &str| token(claims).unwrap().refresh_at().as_second();
        assert_eq!(refresh_at(r#"{"iat": 1000, "exp": 2000}"#), 1800);
        assert_eq!(refresh_at(r#"{"iat": 1000, "exp": 31537000, "kubernetes.io": {"warnafter": 4607}}"#), 1000 + 2885);
        assert_eq!(refresh_at(r#"{"iat": 0, "exp": 864000}"#), 86400);
        assert_eq!(refresh_at(r#"{"iat": 1000, "exp": 0}"#), 1000, "expires before it was issued");
    }

    #[test]
    fn rejects_malformed_tokens() {
        assert_eq!((token("{}"), Token::parse(""), Token::parse("a.b.c")), (None, None, None));
        assert_eq!(token(r#"{"iat": 9223372036854775807, "exp": 1}"#), None);
    }
}
