//! A member's disk encryption keys, and their file format.

use crate::encryption::key::{KEY_LEN, Key, KeyId};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use std::sync::Arc;

/// The comment at the top of the key file.
const HEADER: &str =
    "# Disk encryption keys of this master, 32 bytes each, newest first. Encrypted data cannot be read without them.\n";

/// Why a key file is unusable. It quotes nothing of the file, whose lines are secret.
#[derive(Debug, thiserror::Error)]
pub(crate) enum KeyFileError {
    #[error("line {number} is not a key of {KEY_LEN} bytes in base64")]
    InvalidLine { number: usize },
    #[error("it holds no key")]
    NoKey,
}

/// Keys, newest first. The first one encrypts; all decrypt.
#[derive(Debug, Clone, Default)]
pub(crate) struct Keyring(Vec<Arc<Key>>);

impl Keyring {
    /// Returns a copy with `key` as the new primary key.
    pub(crate) fn with_primary(&self, key: Key) -> Self {
        Self(std::iter::once(Arc::new(key)).chain(self.0.iter().cloned()).collect())
    }

    /// Returns a copy with additional keys that only decrypt.
    pub(crate) fn with_decryption_keys(&self, secrets: Vec<[u8; KEY_LEN]>) -> Self {
        Self(self.0.iter().cloned().chain(secrets.into_iter().map(|secret| Arc::new(Key::new(secret)))).collect())
    }

    /// Returns a copy with only the primary key.
    pub(crate) fn primary_only(&self) -> Self {
        Self(self.0.first().cloned().into_iter().collect())
    }

    pub(crate) fn primary(&self) -> Option<&Arc<Key>> {
        self.0.first()
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn find(&self, id: KeyId) -> Option<&Arc<Key>> {
        self.0.iter().find(|key| key.id == id)
    }

    pub(crate) fn secrets(&self) -> Vec<[u8; KEY_LEN]> {
        self.0.iter().map(|key| *key.secret()).collect()
    }

    /// Parses a key file, as written by [`Keyring::to_text`] or by hand: one base64 key per line.
    pub(crate) fn parse(text: &str) -> Result<Self, KeyFileError> {
        let mut keys = Vec::new();
        for (line, number) in text.lines().map(str::trim).zip(1..) {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }

            let secret = STANDARD.decode(line).ok().and_then(|bytes| <[u8; KEY_LEN]>::try_from(bytes).ok());
            let secret = secret.ok_or(KeyFileError::InvalidLine { number })?;
            keys.push(Arc::new(Key::new(secret)));
        }

        if keys.is_empty() { Err(KeyFileError::NoKey) } else { Ok(Self(keys)) }
    }

    pub(crate) fn to_text(&self) -> String {
        let lines = self.0.iter().map(|key| STANDARD.encode(key.secret()) + "\n");
        std::iter::once(HEADER.to_owned()).chain(lines).collect()
    }
}
