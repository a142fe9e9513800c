//! The claims of service account tokens, in upstream's format.
//!
//! Mirrors Kubernetes' `pkg/serviceaccount/claims.go`.

use serde::{Deserialize, Serialize};

/// The issuer of legacy tokens, the same in every cluster.
pub(super) const LEGACY_ISSUER: &str = "kubernetes/serviceaccount";

/// The claims of either kind of token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum TokenClaims {
    /// A bound token from the TokenRequest API, which expires.
    Requested(Box<Claims>),
    /// A legacy token, stored in a Secret.
    OfSecret(SecretClaims),
}

/// The claims of a legacy token, which has no expiry and no audience.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SecretClaims {
    pub(super) iss: String,
    #[serde(rename = "kubernetes.io/serviceaccount/namespace")]
    pub(super) namespace: String,
    #[serde(rename = "kubernetes.io/serviceaccount/secret.name")]
    pub(super) secret: String,
    #[serde(rename = "kubernetes.io/serviceaccount/service-account.name")]
    pub(super) account: String,
    #[serde(rename = "kubernetes.io/serviceaccount/service-account.uid")]
    pub(super) uid: String,
    pub(super) sub: String,
}

/// The claims of a bound token (RFC 7519). Times are Unix seconds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Claims {
    pub(super) aud: Vec<String>,
    pub(super) exp: i64,
    pub(super) iat: i64,
    pub(super) iss: String,
    pub(super) jti: String,
    #[serde(rename = "kubernetes.io")]
    pub(super) kubernetes: PrivateClaims,
    pub(super) nbf: i64,
    pub(super) sub: String,
}

/// The `kubernetes.io` claim: the service account and the objects that the token is bound to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PrivateClaims {
    pub(super) namespace: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) node: Option<ObjectRef>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) pod: Option<ObjectRef>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) secret: Option<ObjectRef>,
    pub(super) serviceaccount: ObjectRef,
    /// A client that uses the token after this time is not reloading its token file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) warnafter: Option<i64>,
}

/// Refers to an object by name and UID, so a later object of the same name does not match.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ObjectRef {
    pub(super) name: String,
    pub(super) uid: String,
}
