//! Why the claims of a verified token yield no user.

use raftsman_cel::EvalError;

/// `label` says what an expression computes, such as `username claim`.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ClaimError {
    #[error("error evaluating {label} expression: {source}")]
    Evaluation { label: &'static str, source: EvalError },
    #[error("{label} expression must return a string")]
    NotAString { label: &'static str },
    #[error("expression must return a string or a list of strings")]
    NotAStringList,

    #[error("no username claim mapping is configured")]
    NoUsernameMapping,
    #[error("parse username claims {claim:?}: {source}")]
    UsernameClaim { claim: String, source: StringClaimError },
    #[error("empty username via CEL expression is not allowed")]
    EmptyUsername,
    #[error("email not verified")]
    EmailNotVerified,
    #[error("parse 'email_verified' claim: not a boolean")]
    EmailVerifiedType,

    #[error("parse groups claim {claim:?}: not a string or a list of strings")]
    GroupsClaim { claim: String },
    #[error(
        "could not expand distributed claims: claim {claim:?} refers to an external source; configure the issuer to include fewer groups in the token"
    )]
    DistributedGroups { claim: String },
    #[error("parse uid claim {claim:?}: {source}")]
    UidClaim { claim: String, source: StringClaimError },

    #[error("required claim {claim}: {source}")]
    RequiredClaim { claim: String, source: StringClaimError },
    #[error("required claim {claim} value does not match. Got = {actual}, want = {expected}")]
    RequiredValue { claim: String, actual: String, expected: String },
    #[error("error evaluating claim validation expression: {0}")]
    ClaimRule(#[source] RuleError),
    #[error("error evaluating user info validation rule: {0}")]
    UserRule(#[source] RuleError),
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum StringClaimError {
    #[error("claim not present")]
    Missing,
    #[error("claim is not a string")]
    NotAString,
}

/// Why a validation rule does not hold.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RuleError {
    #[error(transparent)]
    Evaluation(#[from] EvalError),
    #[error("validation expression '{text}' failed: {message}")]
    Violated { text: String, message: String },
    #[error("validation expression must return a boolean")]
    NotABoolean,
}
