//! Join tokens. Pure.
//!
//! A token is `ID.SECRET.PIN`. The ID names a Secret of type `bootstrap.kubernetes.io/token` in `kube-system`, which
//! stores only a hash of the secret. The pin is the hash of the CA's public key and is never sent. A token serves one
//! host: its first user binds it to its name and key, and may repeat the request with these until the token expires or
//! the host is removed from the masters.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raftsman_config::Role;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

/// The Secret's namespace.
pub const NAMESPACE: &str = "kube-system";

/// The same as for upstream's bootstrap tokens.
const SECRET_TYPE: &str = "bootstrap.kubernetes.io/token";

/// The name of a token's Secret; `None` if the ID is malformed.
pub fn secret_name(id: &str) -> Option<String> {
    let is_valid = id.len() == 6 && id.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit());
    is_valid.then(|| format!("bootstrap-token-{id}"))
}

/// The stored hash of a token's secret part.
pub fn hash(secret: &str) -> String {
    Sha256::digest(secret.as_bytes()).iter().map(|byte| format!("{byte:02x}")).collect()
}

/// A host that presents a token.
#[derive(Debug, Clone, Copy)]
pub struct JoiningHost<'a> {
    pub role: Role,
    pub name: &'a str,
    /// The hash of its public key.
    pub key: &'a str,
}

/// The permission that a token grants.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Grant {
    /// This host has used the token before, so nothing needs to be written.
    pub is_repeat: bool,
    /// For a repeat, the highest member ID at the first use. This host's own ID is higher.
    pub last_member_id: u64,
    /// The master to remove once this one is a voter.
    pub replaces: Option<String>,
}

/// Why a token is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The token does not exist, or its secret does not match.
    #[error(
        "the token is not valid: it is mistyped, revoked or from another cluster; create one with `raftsman members token create`"
    )]
    Invalid,
    #[error("the token expired at {0}; create a new one with `raftsman members token create`")]
    Expired(String),
    #[error("the token is for a {0}; create one for this role with `raftsman members token create{1}`")]
    WrongRole(String, &'static str),
    /// Another host has used it.
    #[error("the token was used already, by {0}; each host needs its own: `raftsman members token create`")]
    Used(String),
    /// The master that used it was removed.
    #[error(
        "the token belongs to a master that has been removed; to join again, create a new one with `raftsman members token create`"
    )]
    Removed,
}

fn field(secret: &Value, name: &str) -> String {
    let bytes = STANDARD.decode(secret["data"][name].as_str().unwrap_or_default()).unwrap_or_default();
    String::from_utf8(bytes).unwrap_or_default()
}

/// Checks a token's secret and expiry, and returns its Secret. Nothing may be disclosed to the client before this
/// succeeds.
///
/// # Errors
/// [`TokenError`].
pub fn authenticate<'a>(secret: Option<&'a Value>, proof: &str, now: jiff::Timestamp) -> Result<&'a Value, TokenError> {
    let stored = secret.filter(|secret| secret["type"] == SECRET_TYPE).ok_or(TokenError::Invalid)?;
    let stored_hash = field(stored, "token-hash");
    // Both are hashes, so the comparison's timing reveals nothing about the secret.
    if stored_hash.is_empty() || stored_hash != hash(proof) {
        return Err(TokenError::Invalid);
    }
    let expiration = field(stored, "expiration");
    if expiration.parse::<jiff::Timestamp>().map_or(true, |expiration| expiration <= now) {
        return Err(TokenError::Expired(expiration));
    }
    Ok(stored)
}

/// Validates a token against its Secret for a host.
///
/// # Errors
/// [`TokenError`].
pub fn validate(
    secret: Option<&Value>,
    proof: &str,
    JoiningHost { role, name, key }: JoiningHost<'_>,
    now: jiff::Timestamp,
) -> Result<Grant, TokenError> {
    let stored = authenticate(secret, proof, now)?;

    let required = if role == Role::Master { "master" } else { "node" };
    let purpose = field(stored, "usage-raftsman-join");
    if purpose != required {
        return Err(TokenError::WrongRole(purpose, if role == Role::Node { " --node" } else { "" }));
    }

    let by = field(stored, "used-by");
    let used = field(stored, "used-key");
    if !used.is_empty() && (used != key || by != name) {
        return Err(TokenError::Used(by));
    }

    let last_member_id = field(stored, "used-past").parse().unwrap_or(0);
    let replaces = Some(field(stored, "replaces")).filter(|name| !name.is_empty());
    Ok(Grant { is_repeat: used == key, last_member_id, replaces })
}

/// The Secret fields that record a host's use of the token. `last_member_id` is the highest ID that any master has had.
pub fn usage_patch(name: &str, key: &str, last_member_id: u64) -> Value {
    json!({ "data": {
        "used-by": STANDARD.encode(name), "used-key": STANDARD.encode(key), "used-past": STANDARD.encode(last_member_id.to_string()),
    } })
}
