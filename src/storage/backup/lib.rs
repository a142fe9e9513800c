//! Backup files: a cluster's state at one revision, in a single file that can be verified offline.
//!
//! This crate holds the format, its checksums and encryption, and the names of scheduled backups, and writes and reads
//! a [`raftsman_state::View`]. It has no networking, member data directories or command lines.
//!
//! # The format
//!
//! All numbers are little-endian; values are encoded with postcard.
//!
//! ```text
//! magic "RAFTSMAN-BACKUP" + newline, version u16, length u16, header (encryption parameters), CRC-32 of all that
//! blocks:  kind u8, length u32, content, CRC-32 of kind, length and content
//!          kinds: 1 manifest (first) · 2 a key or certificate · 3 objects · 4 end (totals)
//! SHA-256 of everything before
//! ```
//!
//! A block's content is compressed (LZ4) and then optionally encrypted with ChaCha20-Poly1305 (RFC 8439). The key is
//! derived from the passphrase and a per-file salt by Argon2id (RFC 9106). The nonce is the block number, and the file
//! header and the block kind are authenticated data, so blocks cannot be modified, reordered, dropped or copied from
//! another file. Without the passphrase, only the checksums of an encrypted file can be verified.

mod block;
mod encryption;
mod error;
mod file;
mod hashing;
mod header;
mod keyring;
mod manifest;
mod name;
mod passphrase;
mod reader;
mod record;
mod verify;
pub mod volumes;
mod writer;

pub use error::{BackupError, Damage, PassphraseError, Unwritable};
pub use file::{WrittenBackup, write_file};
pub use header::is_backup;
pub use keyring::Keyring;
pub use manifest::{Manifest, MemberInfo};
pub use name::{BackupFile, BackupNames, BackupSeries, UploadedBackup, newest_first};
pub use passphrase::Passphrase;
pub use reader::{Item, Reader};
pub use record::{KeyFile, Record};
pub use verify::{FileSummary, verify_checksums};
pub use writer::{Totals, Writer, write_view};

#[cfg(test)]
mod tests;
