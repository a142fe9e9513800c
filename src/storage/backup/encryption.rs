//! Block encryption and key derivation. The crate documentation describes what is authenticated.

use crate::{BackupError, Damage, Passphrase, PassphraseError, Unwritable};
use argon2::{Algorithm, Argon2, Params, Version};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use ring::rand::{SecureRandom, SystemRandom};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// Argon2id with 64 MiB and three passes (RFC 9106, the second recommended choice has four lanes; one here, because a
/// master has few cores to spare).
const MEMORY_KIB: u32 = 64 << 10;
const PASSES: u32 = 3;
const LANES: u32 = 1;

/// Limits on the parameters that a file may request, because they are used before it can be authenticated.
const MAX_MEMORY_KIB: u32 = 1 << 20;
const MAX_PASSES: u32 = 64;
const MAX_LANES: u32 = 16;

/// The Argon2id parameters that derive a file's key from the passphrase.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KdfParams {
    salt: [u8; 16],
    memory_kib: u32,
    passes: u32,
    lanes: u32,
    /// Distinguishes a wrong passphrase from corruption.
    verifier: [u8; 16],
}

/// Encrypts and decrypts the blocks of one file.
pub(crate) struct Cipher {
    key: LessSafeKey,
    header: [u8; 32],
}

/// A key that is not bound to a header yet.
pub(crate) struct FileKey(LessSafeKey);

impl FileKey {
    /// Derives a key with a fresh salt for a new file.
    pub(crate) fn generate(passphrase: &Passphrase) -> Result<(Self, KdfParams), BackupError> {
        let mut salt = [0; 16];
        SystemRandom::new().fill(&mut salt).map_err(|_| PassphraseError::RandomSalt)?;

        let (memory_kib, passes) = if passphrase.is_generated { (Params::MIN_M_COST, 1) } else { (MEMORY_KIB, PASSES) };
        let mut kdf = KdfParams { salt, memory_kib, passes, lanes: LANES, verifier: Default::default() };
        let (key, verifier) = kdf.derive(passphrase)?;
        kdf.verifier = verifier;

        Ok((key, kdf))
    }

    /// Derives and verifies the key of an existing file.
    pub(crate) fn derive(kdf: &KdfParams, passphrase: &Passphrase) -> Result<Self, BackupError> {
        let (key, verifier) = kdf.derive(passphrase)?;
        if verifier == kdf.verifier { Ok(key) } else { Err(BackupError::WrongPassphrase) }
    }

    pub(crate) fn bind(self, header: [u8; 32]) -> Cipher {
        Cipher { key: self.0, header }
    }
}

impl KdfParams {
    fn derive(&self, passphrase: &Passphrase) -> Result<(FileKey, [u8; 16]), PassphraseError> {
        if self.memory_kib > MAX_MEMORY_KIB || self.passes > MAX_PASSES || self.lanes > MAX_LANES {
            return Err(PassphraseError::ExcessiveParameters);
        }

        let params =
            Params::new(self.memory_kib, self.passes, self.lanes, Some(64)).map_err(PassphraseError::Argon2)?;
        let mut out = [0; 64];
        Argon2::new(Algorithm::Argon2id, Version::V0x13, params)
            .hash_password_into(passphrase.bytes(), &self.salt, &mut out)
            .map_err(PassphraseError::Argon2)?;

        let (key, rest) = out.split_at(32);
        let key = UnboundKey::new(&CHACHA20_POLY1305, key).map_err(|_| PassphraseError::KeyLength)?;
        let mut verifier = [0; 16];
        verifier.copy_from_slice(&Sha256::digest(rest)[..16]);

        Ok((FileKey(LessSafeKey::new(key)), verifier))
    }
}

impl Cipher {
    fn aad(&self, kind: u8) -> [u8; 33] {
        let mut aad = [0; 33];
        aad[..32].copy_from_slice(&self.header);
        aad[32] = kind;
        aad
    }

    /// Encrypts a block in place. `number` must be unique within the file.
    pub(crate) fn encrypt(&self, number: u64, kind: u8, content: &mut Vec<u8>) -> Result<(), BackupError> {
        self.key
            .seal_in_place_append_tag(nonce(number), Aad::from(self.aad(kind)), content)
            .map_err(|_| BackupError::Unwritable(Unwritable::EncryptedBlock { number }))
    }

    pub(crate) fn decrypt(&self, number: u64, kind: u8, mut content: Vec<u8>) -> Result<Vec<u8>, BackupError> {
        let plaintext = self.key.open_in_place(nonce(number), Aad::from(self.aad(kind)), &mut content);
        let length = plaintext.map_err(|_| BackupError::corrupt(number, Damage::Authentication))?.len();

        content.truncate(length);
        Ok(content)
    }
}

/// Each file has its own key, so the block number is a unique nonce.
fn nonce(number: u64) -> Nonce {
    let mut bytes = [0; 12];
    bytes[4..].copy_from_slice(&number.to_le_bytes());
    Nonce::assume_unique_for_key(bytes)
}
