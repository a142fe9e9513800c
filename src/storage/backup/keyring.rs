//! The keys of a master's default backups.
//!
//! Each key is derived from the master's key for encryption at rest, so a backup is as protected as the store. Earlier
//! keys are retained, so that rotating that key leaves earlier backups readable.

use crate::hashing::hex;
use crate::{BackupError, Passphrase, PassphraseError};
use ring::rand::{SecureRandom, SystemRandom};
use sha2::{Digest, Sha256};

const KEY_PREFIX: &str = "raftsman-backup-key-";

/// 32 bytes in base64.
const DISK_KEY_CHARS: usize = 44;

/// Backup keys, newest first.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Keyring(Vec<String>);

impl Keyring {
    /// Reads the keys among these lines.
    pub fn parse(text: &str) -> Self {
        Self(lines(text).filter(|line| line.starts_with(KEY_PREFIX)).map(str::to_owned).collect())
    }

    /// The keys that derive from each key in the text of a `disk.key` file. They stand in for a `backup.key` that
    /// could not be saved, or that was lost with a tmpfs.
    pub fn from_disk_keys(text: &str) -> Self {
        let keys = lines(text).filter(|line| line.len() == DISK_KEY_CHARS && line.ends_with('='));
        Self(keys.map(|key| derive(key.as_bytes())).collect())
    }

    /// One key per line.
    pub fn to_text(&self) -> String {
        self.0.iter().flat_map(|key| [key.as_str(), "\n"]).collect()
    }

    /// Makes the key that derives from the current key in `disk_keys`, the text of a `disk.key` file, the newest.
    pub fn follow(&mut self, disk_keys: &str) {
        if let Some(current) = lines(disk_keys).find(|line| !line.is_empty() && !line.starts_with('#')) {
            let key = derive(current.as_bytes());
            self.0.retain(|other| *other != key);
            self.0.insert(0, key);
        }
    }

    /// The key for a new backup. An empty keyring gets a random one.
    ///
    /// # Errors
    ///
    /// The system has no random numbers.
    pub fn current(&mut self) -> Result<Passphrase, BackupError> {
        if let Some(key) = self.0.first() {
            return Ok(Passphrase::generated(key));
        }

        let mut secret = [0; 32];
        SystemRandom::new().fill(&mut secret).map_err(|_| PassphraseError::RandomKey)?;
        self.0.push(derive(&secret));
        self.current()
    }

    /// The keys to try on an existing backup.
    pub fn passphrases(&self) -> impl Iterator<Item = Passphrase> {
        self.0.iter().map(|key| Passphrase::generated(key))
    }
}

fn lines(text: &str) -> impl Iterator<Item = &str> {
    text.trim_start_matches('\u{feff}').lines().map(str::trim)
}

fn derive(secret: &[u8]) -> String {
    let digest = Sha256::new().chain_update(KEY_PREFIX).chain_update(secret).finalize();
    format!("{KEY_PREFIX}{}", hex(&digest))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Manifest, Reader, Writer};

    #[test]
    fn derived_key_is_stable() {
        let digest = "01b0c438be0a72745b48c74387b8b69400919cab8b87b3b54cc1114295606f27";
        assert_eq!(derive(b"first"), format!("raftsman-backup-key-{digest}"));
    }

    #[test]
    fn rotation_changes_the_key_and_retains_the_earlier_one() {
        let mut keyring = Keyring::default();
        keyring.follow("# comment\nfirst\n");
        let first = keyring.current().unwrap();
        keyring.follow("first\r\n");
        assert_eq!(keyring.passphrases().count(), 1);
        keyring.follow("second\nfirst\n");
        let second = keyring.current().unwrap();
        assert_ne!(first, second);
        let saved = format!("\u{feff}{}", keyring.to_text().replace('\n', "\r\n"));
        assert_eq!(Keyring::parse(&saved).passphrases().collect::<Vec<_>>(), [second, first]);
        assert!(!saved.contains("first") && !saved.contains("second"));
    }

    #[test]
    fn random_key_opens_a_backup_as_an_ordinary_passphrase() {
        let mut keyring = Keyring::default();
        let key = keyring.current().unwrap();
        assert_ne!(key, Keyring::default().current().unwrap());
        let file = Writer::begin(Vec::new(), &Manifest::default(), Some(&key)).unwrap().finish().unwrap().0;
        let typed = Passphrase::new(keyring.to_text()).unwrap();
        assert!(Reader::open(&file[..], Some(&typed)).unwrap().is_encrypted());
    }
}
