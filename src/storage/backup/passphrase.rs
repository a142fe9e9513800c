//! The passphrase that encrypts a backup.

use crate::{BackupError, PassphraseError};

/// A passphrase; never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct Passphrase {
    bytes: Vec<u8>,
    /// It has the entropy of a key, so it needs no costly key derivation.
    pub(crate) is_generated: bool,
}

impl Passphrase {
    /// Strips trailing line endings.
    ///
    /// # Errors
    ///
    /// The passphrase is empty.
    pub fn new(text: impl Into<Vec<u8>>) -> Result<Self, BackupError> {
        let mut bytes: Vec<u8> = text.into();
        while bytes.last().is_some_and(|byte| matches!(byte, b'\n' | b'\r')) {
            bytes.pop();
        }
        if bytes.is_empty() {
            return Err(PassphraseError::Empty.into());
        }
        Ok(Self { bytes, is_generated: false })
    }

    pub(crate) fn generated(key: &str) -> Self {
        Self { bytes: key.into(), is_generated: true }
    }

    /// Exposes the secret, for passing it to a raftsman child process.
    pub fn reveal(&self) -> &std::ffi::OsStr {
        std::os::unix::ffi::OsStrExt::from_bytes(&self.bytes)
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

impl std::fmt::Debug for Passphrase {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Passphrase")
    }
}
