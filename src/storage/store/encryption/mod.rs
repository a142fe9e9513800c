//! Encryption at rest.
//!
//! Objects of some resources (Secrets by default) must not be readable from a copy of the disk. In memory and between
//! members they are handled like all others. Each member encrypts its own disk with its own keys, stored apart from the
//! data ([`KeyStore`]). Other data is written unchanged, without extra copies.
//!
//! # Format
//!
//! - **Ciphertext**: the key ID (8 bytes of the key's SHA-256), 32 random bytes, the content encrypted with
//!   AES-256-GCM, and the tag (16 bytes). Each message has its own key (HKDF-SHA256 of the member's key and the random
//!   bytes), so no nonce is ever reused. A ciphertext is bound to its location: a log index, or a revision of the
//!   state.
//! - **In the log**, the command of an entry that names such a resource is encrypted, and prefixed with a marker that
//!   no transaction starts with. Groups, checksums and recovery are unaffected.
//! - **In the state**, a change record is encrypted and stored as the JSON of a record of [`crate::disk`]'s own
//!   resource.
//! - **Snapshots** are the state's files. The keys are sent ahead of them, and the receiver re-encrypts everything with
//!   its own key before installing the snapshot.
//! - **The metadata file** (`sealing/note` in the data directory) lists the keys needed to read the data, so that a
//!   member can report lost keys. It also names the key that all data is encrypted with, once that is certain.
//!
//! # Re-encryption
//!
//! If the data directory was written without encryption, and whenever the key or the resources change, all data is
//! rewritten in the background ([`reencrypt`]): the state's records and their tables, then a snapshot. The log switches to
//! brand-new files, and the old ones are deleted once they are no longer needed. The old key is deleted last. If
//! interrupted at any point, the process starts over.

mod encryptor;
mod filter;
mod key;
mod key_store;
mod keyring;
mod metadata;
mod reencryption;
mod status;
#[cfg(test)]
mod tests;

pub(crate) use encryptor::Encryptor;
pub use key_store::{EncryptionConfig, KeyStore};
pub(crate) use reencryption::{Reencryptor, reencrypt};
pub use status::{EncryptionStatus, PendingReencryption};

#[cfg(any(test, feature = "sim"))]
pub use key_store::MemoryKeyStore;
