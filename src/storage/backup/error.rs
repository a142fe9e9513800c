//! Backup errors.

use lz4_flex::block::DecompressError;
use raftsman_state::Key;
use std::convert::Infallible;
use std::io;

type EncodeError = postcard::SerializerError<Infallible, Infallible>;

/// Messages use its `Debug` form, because `Display` omits the cause.
type DecodeError = postcard::DeserializerError<postcard::UnexpectedEnd, Infallible>;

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
    #[error("the backup is damaged at block {block}: {damage}")]
    Corrupt {
        /// 0-based; block 0 is the manifest.
        block: u64,
        #[source]
        damage: Damage,
    },
    /// The backup is encrypted and no passphrase was given.
    #[error("the backup is encrypted: give its passphrase")]
    NeedsPassphrase,
    #[error("wrong passphrase for this backup")]
    WrongPassphrase,
    #[error("passphrase: {0}")]
    Passphrase(#[from] PassphraseError),
    #[error("{0} cannot be written into a backup")]
    Unwritable(Unwritable),
}

/// The integrity check that a backup fails.
#[derive(Debug, thiserror::Error)]
pub enum Damage {
    #[error("the header is too long")]
    HeaderTooLong,
    #[error("the header has a wrong checksum")]
    HeaderChecksum,
    #[error("the header cannot be decoded")]
    HeaderEncoding,

    #[error("unknown block kind")]
    UnknownBlockKind,
    #[error("block is too large")]
    BlockTooLarge,
    #[error("block checksum mismatch")]
    BlockChecksum,
    #[error("authentication failed: the block was modified, moved or encrypted with another key")]
    Authentication,
    #[error("failed to decompress: {0}")]
    Compression(#[source] DecompressError),
    #[error("decompressed length mismatch")]
    DecompressedLength,
    #[error("failed to decode the block: {0:?}")]
    BlockEncoding(#[source] DecodeError),
    #[error("trailing bytes in the block")]
    BytesAfterValue,

    #[error("the first block is not the manifest")]
    MissingManifest,
    #[error("duplicate manifest")]
    DuplicateManifest,
    #[error("failed to decode an object: {0:?}")]
    ObjectEncoding(#[source] DecodeError),
    #[error("{0}: resourceVersion offset is out of bounds")]
    ResourceVersionOffset(Key),

    #[error("file checksum mismatch")]
    FileChecksum,
    #[error("trailing data after the end block")]
    DataAfterEnd,
    #[error("the object counts do not match the contents")]
    ObjectCounts,
    #[error("the content read back differs from what was written")]
    ReadBack,
}

/// No key can be made from a passphrase.
#[derive(Debug, thiserror::Error)]
pub enum PassphraseError {
    #[error("must not be empty")]
    Empty,
    #[error("failed to generate a key")]
    RandomKey,
    #[error("failed to generate a random salt")]
    RandomSalt,
    #[error("key derivation failed: the file's memory or time parameters exceed the limits")]
    ExcessiveParameters,
    #[error("key derivation failed: {0}")]
    Argon2(argon2::Error),
    #[error("key derivation failed: invalid key length")]
    KeyLength,
}

/// A value that the format cannot represent.
#[derive(Debug, thiserror::Error)]
pub enum Unwritable {
    #[error("{name}: {source}")]
    Value { name: String, source: EncodeError },
    #[error("a block of {bytes} bytes")]
    LargeBlock { bytes: usize },
    /// The cipher rejects the block.
    #[error("block {number}")]
    EncryptedBlock { number: u64 },
}

impl BackupError {
    /// Whether the file itself is at fault, so that no passphrase or binary can read it.
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::NotABackup | Self::Truncated { .. } | Self::Corrupt { .. })
    }

    pub(crate) fn io(what: &'static str) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { what, source }
    }

    pub(crate) fn corrupt(block: u64, damage: Damage) -> Self {
        Self::Corrupt { block, damage }
    }

    pub(crate) fn unencodable(name: impl ToString, source: EncodeError) -> Self {
        Self::Unwritable(Unwritable::Value { name: name.to_string(), source })
    }
}
