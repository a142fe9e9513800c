//! Authentication methods besides client certificates and service account tokens. Uses upstream's
//! AuthenticationConfiguration format, so existing files work unchanged.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/apis/apiserver/v1/types.go`.

#[cfg(test)]
mod tests;
mod validation;

use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// The section `authentication` of a master's configuration (`apiserver.config.k8s.io/v1 AuthenticationConfiguration`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct AuthenticationConfig {
    /// `apiserver.config.k8s.io/v1`, or left out.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub api_version: String,
    /// `AuthenticationConfiguration`, or left out.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub kind: String,
    /// Trusted JWT (OIDC) issuers.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub jwt: Vec<JwtAuthenticator>,
    /// Requests without credentials. If unset, all of them are `system:anonymous`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub anonymous: Option<AnonymousConfig>,
    /// A static token file in the format of upstream's `--token-auth-file`: token, user, UID and quoted groups.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token_file: Option<PathBuf>,
}

/// Handling of requests without credentials.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AnonymousConfig {
    /// Treat them as `system:anonymous` instead of rejecting them.
    pub enabled: bool,
    /// Restricts anonymous access to these paths. Empty allows all paths.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<AnonymousCondition>,
}

/// A path that allows anonymous access.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AnonymousCondition {
    /// An exact path, such as `/livez`.
    pub path: String,
}

/// A JWT issuer, and how its tokens map to users.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct JwtAuthenticator {
    pub issuer: TokenIssuer,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub claim_validation_rules: Vec<ClaimRule>,
    pub claim_mappings: ClaimMappings,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub user_validation_rules: Vec<UserRule>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TokenIssuer {
    /// The tokens' `iss` claim. Signing keys are discovered through `/.well-known/openid-configuration` below this URL.
    pub url: String,
    /// Overrides the URL of the discovery document.
    #[serde(default, rename = "discoveryURL", skip_serializing_if = "Option::is_none")]
    pub discovery_url: Option<String>,
    /// CA certificates for the issuer's server (PEM). If empty, the system's are used.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub certificate_authority: String,
    /// A token's audience must include one of these.
    pub audiences: Vec<String>,
    /// Must be `MatchAny` if there are several audiences.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub audience_match_policy: String,
    /// Upstream's egress selector. Not supported: must be empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub egress_selector_type: String,
}

/// A requirement on a token: a claim with a given value, or an expression that must be true.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct ClaimRule {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub claim: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub required_value: String,
    /// A CEL expression over `claims`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub expression: String,
    /// Logged if the expression is false.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// Maps a token's claims to user attributes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ClaimMappings {
    pub username: PrefixedClaim,
    /// A string or a list of strings.
    #[serde(default)]
    pub groups: PrefixedClaim,
    /// Distinguishes users who held the same name at different times.
    #[serde(default)]
    pub uid: Claim,
    /// Extra user attributes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub extra: Vec<ExtraMapping>,
}

/// A claim with a prefix, or an expression.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct PrefixedClaim {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub claim: String,
    /// Prepended to the claim's value. Required with `claim`, but may be empty.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// A CEL expression over `claims`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub expression: String,
}

/// A claim, or an expression.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Claim {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub claim: String,
    /// A CEL expression over `claims`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub expression: String,
}

/// An extra user attribute.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ExtraMapping {
    /// A domain-prefixed path.
    pub key: String,
    /// A CEL expression over `claims` that yields a string or a list of strings.
    pub value_expression: String,
}

/// A requirement on the mapped user.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct UserRule {
    /// A CEL expression over `user`.
    pub expression: String,
    /// Logged if the expression is false.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
}
