//! Entry points for the fuzz targets in `chaos-tests/fuzz-targets`, which keep the decoders' own types private.

use crate::auth::{OidcToken, Rule, TokenKeys, uncovered};
use crate::stream::spdy::frame::{Frame, FrameReader};
use crate::stream::spdy::headers::HeaderDecoder;
use k8s_openapi::api::rbac::v1::PolicyRule;
use serde_json::Value;

/// RBAC rules, in the form that the privilege escalation check takes.
pub struct Rules(Vec<Rule>);

impl From<Vec<PolicyRule>> for Rules {
    fn from(rules: Vec<PolicyRule>) -> Self {
        Self(rules.into_iter().map(Rule::from).collect())
    }
}

impl Rules {
    /// The permissions that these rules allow and `held` does not; `None` if they are too complex to check.
    pub fn uncovered_by(&self, held: &Self) -> Option<Self> {
        uncovered(&self.0, &held.0).ok().map(Self)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether every rule names non-resource URLs.
    pub fn all_name_urls(&self) -> bool {
        self.0.iter().all(|rule| !rule.urls.is_empty())
    }
}

/// A signing key for service account tokens.
pub struct SigningKey(TokenKeys);

impl SigningKey {
    /// `None` unless `pem` is a P-256 key in PKCS#8.
    pub fn new(pem: &str, issuer: &str) -> Option<Self> {
        TokenKeys::new(pem, issuer).ok().map(Self)
    }

    pub fn sign(&self, claims: &Value) -> Option<String> {
        self.0.sign(claims).ok()
    }

    /// Whether the token has this key's signature, well-formed claims and the expected issuer.
    pub fn accepts(&self, token: &str) -> bool {
        self.0.accepts(token)
    }
}

/// Whether the text is a JWT with a supported header and an issuer. The signature is not checked.
pub fn is_oidc_token(text: &str) -> bool {
    OidcToken::parse(text).is_some_and(|token| token.header().is_ok() && !token.issuer().is_empty())
}

/// Decodes a SPDY connection up to its end or its first error. Returns whether it opened a stream.
pub async fn opens_spdy_stream(mut connection: &[u8]) -> bool {
    let mut headers = HeaderDecoder::new();
    let mut opened = false;
    let mut frames = FrameReader::default();
    while let Ok(frame) = frames.read(&mut connection).await {
        if let Frame::Open { block, .. } = frame {
            if headers.read(&block).is_err() {
                break;
            }
            opened = true;
        }
    }
    opened
}
