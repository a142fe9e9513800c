//! Backup errors.

use std::io;

/// An error while reading or writing a backup.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The disk or the connection failed.
    #[error("{what}: {source}")]
    Io {
        /// The operation that failed.
        what: &'static str,
        source: io::Error,
    },
    /// The magic bytes are missing.
    #[error("not a raftsman backup")]
    NotABackup,
    /// Written by a newer raftsman.
    #[error(
        "backup format version {found} is newer than the supported version {supported}: use the raftsman that wrote it, or a newer one"
    )]
    Version {
        /// The file's format version.
        found: u16,
        /// The newest supported version.
        supported: u16,
    },
    /// The file ends prematurely.
    #[error("the backup is truncated after block {block}: it was not completely written or copied")]
    Truncated {
        /// The number of complete blocks.
        block: u64,
    },
    /// The content fails an integrity check.
    #[error("the backup is damaged at block {block}: {what}")]
    Corrupt {
        /// 0-based; block 0 is the manifest.
        block: u64,
        what: String,
    },
    /// The backup is encrypted and no passphrase was given.
    #[error("the backup is encrypted: give its passphrase")]
    NeedsPassphrase,
    #[error("wrong passphrase for this backup")]
    WrongPassphrase,
    /// The passphrase cannot be used.
    #[error("passphrase: {0}")]
    Passphrase(String),
    /// A value cannot be represented in this format.
    #[error("{0} cannot be written into a backup")]
    Unwritable(String),
}

impl BackupError {
    /// Whether the file itself is at fault, so that no passphrase or binary can read it.
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::NotABackup | Self::Truncated { .. } | Self::Corrupt { .. })
    }

    pub(crate) fn io(what: &'static str) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { what, source }
    }
}
