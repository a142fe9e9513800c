//! Encrypts files with the node's key.

use super::key_file::{KeyBytes, KeyFile};
use parking_lot::RwLock;
use raftsman_config::HostConfig;
use raftsman_util::atomic_file::{self, Durability, PRIVATE_MODE};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::error::Unspecified;
use std::borrow::Cow;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::OnceLock;
use tokio::sync::watch;

/// Begins an encrypted file, and neither JSON nor a token. A random nonce follows, then the ciphertext with its tag.
const MAGIC: &[u8] = b"\0raftsman-secret-1\0";

/// Encrypts the node's copies of Secrets and tokens. Until it is enabled, it writes them as they are.
///
/// All that the key protects is a copy of what the masters have. If it is lost, the node makes a new one, treats the old
/// files as unreadable, and gets their content again with its next sync.
#[derive(Default)]
pub struct SecretCipher {
    file: KeyFile,
    key: OnceLock<KeyBytes>,
    is_enabled: watch::Sender<bool>,
    /// Shared by writes, and exclusive while a file is converted, which would otherwise undo a concurrent write.
    conversion: RwLock<()>,
}

impl SecretCipher {
    pub fn open(config: &HostConfig) -> Self {
        Self { file: KeyFile::of(config), ..Self::default() }
    }

    /// Encrypts from now on. Blocks the first time, to create the key.
    pub fn enable(&self) {
        self.key.get_or_init(|| self.file.load_or_create());
        self.is_enabled.send_replace(true);
    }

    pub fn is_enabled(&self) -> bool {
        *self.is_enabled.borrow()
    }

    /// Waits until it is enabled.
    pub async fn enabled(&self) {
        // The sender lives as long as `self`.
        let _ = self.is_enabled.subscribe().wait_for(|is_enabled| *is_enabled).await;
    }

    /// Whether these bytes of a file are encrypted, with whatever key.
    pub fn is_encrypted(stored: &[u8]) -> bool {
        stored.starts_with(MAGIC)
    }

    /// The bytes to store for `plain`. Blocks while the key is not saved.
    pub fn encrypt<'a>(&self, plain: &'a [u8]) -> io::Result<Cow<'a, [u8]>> {
        let Some(key) = self.key.get() else { return Ok(Cow::Borrowed(plain)) };

        // First, because a disk that has room for this file again may have room for its key.
        self.file.retry_save(key);

        seal(key, plain).map(Cow::Owned).map_err(|_| io::Error::other("encryption failed"))
    }

    /// Reads a file, encrypted or not.
    pub fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let stored = std::fs::read(path)?;
        let Some(sealed) = stored.strip_prefix(MAGIC) else { return Ok(stored) };

        // The file shows that the level was reached, even if the key is lost.
        if !self.is_enabled() {
            self.enable();
        }

        let plain = self.key.get().and_then(|key| unseal(key, sealed).ok());
        plain.ok_or_else(|| io::Error::new(ErrorKind::InvalidData, "it is damaged, or its key was lost"))
    }

    /// Replaces a file. After a power cut it is the old one or the new one.
    pub fn write(&self, path: &Path, plain: &[u8]) -> io::Result<()> {
        let _writing = self.conversion.read();

        atomic_file::write(path, &self.encrypt(plain)?, PRIVATE_MODE, Durability::ContentOnly)
    }

    /// Encrypts an existing file, unless it is already.
    pub fn encrypt_file(&self, path: &Path) -> io::Result<()> {
        let _converting = self.conversion.write();

        let stored = std::fs::read(path)?;
        if Self::is_encrypted(&stored) {
            return Ok(());
        }

        atomic_file::write(path, &self.encrypt(&stored)?, PRIVATE_MODE, Durability::ContentOnly)
    }
}

fn aead_key(key: &KeyBytes) -> Result<LessSafeKey, Unspecified> {
    UnboundKey::new(&CHACHA20_POLY1305, key).map(LessSafeKey::new)
}

fn seal(key: &KeyBytes, plain: &[u8]) -> Result<Vec<u8>, Unspecified> {
    let nonce: [u8; NONCE_LEN] = rand::random();
    let mut body = plain.to_vec();
    aead_key(key)?.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(MAGIC), &mut body)?;

    Ok([MAGIC, &nonce, &body].concat())
}

fn unseal(key: &KeyBytes, sealed: &[u8]) -> Result<Vec<u8>, Unspecified> {
    let (nonce, body) = sealed.split_first_chunk::<NONCE_LEN>().ok_or(Unspecified)?;
    let mut body = body.to_vec();
    let plain = aead_key(key)?.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(MAGIC), &mut body)?;

    Ok(plain.to_vec())
}
