//! Join tokens. A token admits one cluster under one name, once.
//!
//! It carries the hub's addresses and CA, so the secret is only sent to a server that this CA has certified. The hub
//! stores the secret's hash.

use super::api::Connection;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;

const PREFIX: &str = "fed1.";
pub const MAX_TOKEN_BYTES: usize = 64 << 10;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    #[error("this is not a complete federation token; copy the whole output of `raftsman federation token`")]
    Malformed,
    #[error(
        "the token is not valid: it was used, replaced or is from another hub; create one with `raftsman federation token` on the hub"
    )]
    Invalid,
    #[error("the token expired at {0}; create a new one with `raftsman federation token` on the hub")]
    Expired(Timestamp),
}

#[derive(Serialize, Deserialize)]
pub struct JoinToken {
    /// The name under which the cluster joins.
    pub cluster: String,
    /// The hub's name, which is also the federation's.
    pub cluster_set: String,
    /// Its bearer is the token's secret.
    pub hub: Connection,
}

impl JoinToken {
    pub fn encode(&self) -> String {
        format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(serde_json::to_vec(self).unwrap_or_default()))
    }

    /// Ignores a byte order mark and whitespace, such as the line breaks that a mail client adds.
    ///
    /// # Errors
    /// [`TokenError::Malformed`].
    pub fn decode(text: &str) -> Result<Self, TokenError> {
        if text.len() > MAX_TOKEN_BYTES {
            return Err(TokenError::Malformed);
        }
        let text: String = text.chars().filter(|c| !c.is_whitespace() && *c != '\u{feff}').collect();
        let bytes = text.strip_prefix(PREFIX).and_then(|encoded| URL_SAFE_NO_PAD.decode(encoded).ok());
        let token: Option<Self> = bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok());
        token.filter(|token| !token.hub.servers.is_empty()).ok_or(TokenError::Malformed)
    }
}

/// The hub's record of a token.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct StoredToken {
    hash: String,
    /// Unix seconds.
    expires: i64,
    pub labels: BTreeMap<String, String>,
}

impl StoredToken {
    /// Returns a new token and its secret.
    pub fn generate(labels: BTreeMap<String, String>, expires: Timestamp) -> (Self, String) {
        let secret = URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>());
        (Self { hash: hash(&secret), expires: expires.as_second(), labels }, secret)
    }

    /// # Errors
    /// The secret is wrong, or the token has expired. Only a holder of the secret learns of the expiry.
    pub fn verify(&self, secret: &str, now: Timestamp) -> Result<(), TokenError> {
        // Both are hashes, so the comparison's timing reveals nothing about the secret.
        if self.hash != hash(secret) {
            return Err(TokenError::Invalid);
        }
        if self.expires <= now.as_second() {
            return Err(TokenError::Expired(Timestamp::from_second(self.expires).unwrap_or(now)));
        }
        Ok(())
    }
}

fn hash(secret: &str) -> String {
    URL_SAFE_NO_PAD.encode(Sha256::digest(secret.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_survives_line_breaks_but_not_truncation() {
        let hub = Connection { servers: vec!["https://192.0.2.1:6443".into()], ..Connection::default() };
        let text = JoinToken { cluster: "east".into(), cluster_set: "hub".into(), hub }.encode();
        let saved = format!("\u{feff}{}\r\n {}\r\n", &text[..20], &text[20..]);
        assert_eq!(JoinToken::decode(&saved).unwrap().cluster, "east");
        for bad in ["", "abc123.secret.pin", &text[..text.len() - 8]] {
            assert_eq!(JoinToken::decode(bad).err(), Some(TokenError::Malformed), "{bad}");
        }
    }

    #[test]
    fn only_the_secret_is_accepted_and_only_until_it_expires() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let (stored, secret) = StoredToken::generate(BTreeMap::new(), at(100));
        assert_eq!(stored.verify(&secret, at(99)), Ok(()));
        assert_eq!(stored.verify(&secret, at(100)), Err(TokenError::Expired(at(100))));
        assert_eq!(stored.verify("other", at(100)), Err(TokenError::Invalid));
        assert!(!serde_json::to_string(&stored).unwrap().contains(&secret));
    }
}
