//! A disk encryption key. See [`crate::encryption`] for the ciphertext format.

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::error::Unspecified;
use ring::hkdf::{HKDF_SHA256, Prk};
use ring::rand::{SecureRandom, SystemRandom};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::fmt;
use std::io;

pub(crate) const KEY_LEN: usize = 32;

const ID_LEN: usize = 8;
const SALT_LEN: usize = 32;

/// Identifies a key and detects a corrupted one, without revealing anything about it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct KeyId([u8; ID_LEN]);

impl KeyId {
    fn from_secret(secret: &[u8; KEY_LEN]) -> Self {
        let sum = Sha256::new().chain_update("raftsman: a key of a disk").chain_update(secret).finalize();
        let mut id = [0; ID_LEN];
        id.copy_from_slice(&sum[..ID_LEN]);
        Self(id)
    }

    /// Splits a ciphertext into its key ID and the rest.
    pub(crate) fn split(ciphertext: &[u8]) -> Option<(Self, &[u8])> {
        ciphertext.split_first_chunk().map(|(id, rest)| (Self(*id), rest))
    }
}

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

pub(crate) struct Key {
    pub(crate) id: KeyId,
    secret: [u8; KEY_LEN],
    prk: Prk,
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "key {}", self.id)
    }
}

impl Key {
    pub(crate) fn new(secret: [u8; KEY_LEN]) -> Self {
        Self { id: KeyId::from_secret(&secret), secret, prk: Prk::new_less_safe(HKDF_SHA256, &secret) }
    }

    pub(crate) fn generate() -> io::Result<Self> {
        let mut secret = [0; KEY_LEN];
        fill_random(&mut secret)?;
        Ok(Self::new(secret))
    }

    pub(crate) fn secret(&self) -> &[u8; KEY_LEN] {
        &self.secret
    }

    /// Derives the cipher for one message.
    fn cipher(&self, salt: &[u8]) -> Result<LessSafeKey, Unspecified> {
        let info = [salt];
        let derived = self.prk.expand(&info, &AES_256_GCM)?;
        Ok(LessSafeKey::new(UnboundKey::from(derived)))
    }

    /// Appends this key's ID and the encrypted `plaintext` to `out`.
    pub(crate) fn encrypt(&self, context: &[u8], plaintext: &[u8], out: &mut Vec<u8>) -> io::Result<()> {
        let mut salt = [0; SALT_LEN];
        fill_random(&mut salt)?;
        out.reserve(ID_LEN + SALT_LEN + plaintext.len() + AES_256_GCM.tag_len());
        out.extend_from_slice(&self.id.0);
        out.extend_from_slice(&salt);
        let begin = out.len();
        out.extend_from_slice(plaintext);
        let cipher = self.cipher(&salt).map_err(|_| io::Error::other("failed to derive a key"))?;
        let tag = cipher.seal_in_place_separate_tag(zero_nonce(), Aad::from(context), &mut out[begin..]);
        out.extend_from_slice(tag.map_err(|_| io::Error::other("data too large to encrypt"))?.as_ref());
        Ok(())
    }

    /// Decrypts the bytes that follow the key ID. Returns `None` if they were not encrypted with this key and context,
    /// or were modified.
    pub(crate) fn decrypt(&self, context: &[u8], ciphertext: &[u8]) -> Option<Vec<u8>> {
        let (salt, buffer) = ciphertext.split_at_checked(SALT_LEN)?;
        let mut buffer = buffer.to_vec();
        let length = self.cipher(salt).ok()?.open_in_place(zero_nonce(), Aad::from(context), &mut buffer).ok()?.len();
        buffer.truncate(length);
        Some(buffer)
    }
}

/// A fixed nonce is safe because each derived cipher encrypts only one message.
fn zero_nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

fn fill_random(bytes: &mut [u8]) -> io::Result<()> {
    SystemRandom::new()
        .fill(bytes)
        .map_err(|_| io::Error::other("failed to get random bytes from the operating system"))
}
