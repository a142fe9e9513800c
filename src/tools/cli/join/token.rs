//! Parses a join token.

use anyhow::bail;

/// A token of the form `ID.SECRET.PIN`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct JoinToken {
    /// The bearer token sent to the master: `ID.SECRET`.
    pub(super) bearer: String,
    /// Hash of the CA's public key.
    pub(super) pin: String,
}

impl JoinToken {
    pub(super) fn parse(text: &str) -> anyhow::Result<Self> {
        let parts: Vec<&str> = text.trim().split('.').collect();
        let is_valid_part = |text: &str| {
            !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit())
        };

        match parts.as_slice() {
            [id, secret, pin]
                if is_valid_part(id)
                    && is_valid_part(secret)
                    && pin.len() == 64
                    && pin.bytes().all(|b| b.is_ascii_hexdigit()) =>
            {
                Ok(Self { bearer: format!("{id}.{secret}"), pin: (*pin).to_owned() })
            }
            _ => {
                bail!("--token: expected ID.SECRET.PIN, as printed by `raftsman members token create`; was it cut off?")
            }
        }
    }
}
