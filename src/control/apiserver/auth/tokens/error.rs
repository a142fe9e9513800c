//! The errors of service account tokens and their keys.

use super::legacy::INVALID_SINCE_LABEL;

/// Why a file of signing keys is unusable.
#[derive(Debug, thiserror::Error)]
pub enum TokenKeyError {
    #[error(transparent)]
    Pem(#[from] pem::PemError),
    /// A block is not a P-256 key in PKCS#8.
    #[error("invalid service account signing key: {0}")]
    InvalidKey(ring::error::KeyRejected),
    #[error("no key found")]
    NoKey,
}

/// Why a token could not be signed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SignError {
    #[error(transparent)]
    Encode(#[from] serde_json::Error),
    /// ring reports no reason.
    #[error("failed to sign the token")]
    Signature,
}

/// Why a text is not a token that one of the keys signed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum JwtError {
    #[error("not a JSON Web Token")]
    NotAJwt,
    #[error(transparent)]
    Encoding(#[from] base64::DecodeError),
    #[error(transparent)]
    Syntax(#[from] serde_json::Error),
    #[error("unsupported signature algorithm")]
    WrongAlgorithm,
    #[error("invalid signature")]
    WrongSignature,
}

/// Why a service account token is rejected.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AccountTokenError {
    #[error("invalid bearer token: {0}")]
    Invalid(#[from] JwtError),
    #[error("invalid bearer token: wrong issuer")]
    WrongIssuer,
    #[error("the token has expired, or is not valid yet")]
    OutsideValidity,
    #[error("the token is only valid for the audiences {valid:?}")]
    WrongAudience { valid: Vec<String> },
    #[error("the token is bound to {plural} {namespace}/{name}, which has been deleted")]
    BoundObjectDeleted { plural: &'static str, namespace: String, name: String },
    #[error("the Secret {namespace}/{secret} no longer holds this token")]
    Replaced { namespace: String, secret: String },
    #[error("the token of the Secret {namespace}/{secret} is invalidated by the label {INVALID_SINCE_LABEL}")]
    Invalidated { namespace: String, secret: String },
    #[error("the token belongs to an earlier service account {namespace}/{account}")]
    EarlierAccount { namespace: String, account: String },
}
