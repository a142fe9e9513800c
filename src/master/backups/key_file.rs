//! `backup.key`: the keys of the backups in the default directory.
//!
//! It lies beside the key for encryption at rest, so a copy of the disk reveals no more with these backups than without.

use crate::error::{FileError, KeyError};
use raftsman_backup::{Keyring, Passphrase};
use raftsman_config::HostConfig;
use raftsman_master_base::DiskKeys;
use raftsman_pki::write_key_file;
use std::path::{Path, PathBuf};

#[derive(Debug, Clone)]
pub(crate) struct KeyFile {
    path: PathBuf,
    disk_key: PathBuf,
}

impl KeyFile {
    pub(crate) fn new(config: &HostConfig) -> Self {
        let disk_keys = DiskKeys::from_config(config);
        Self { path: disk_keys.backup_key_path(), disk_key: disk_keys.into_path() }
    }

    /// Returns the key for a new backup, and saves it if it is new. Blocks.
    pub(crate) fn current(&self) -> Result<Passphrase, KeyError> {
        let saved = Keyring::parse(&read(&self.path)?);
        let mut keyring = saved.clone();
        let disk_keys = read(&self.disk_key)?;
        keyring.follow(&disk_keys);
        let key = keyring.current().map_err(KeyError::Generate)?;

        if keyring != saved {
            match write_key_file(&self.path, keyring.to_text()) {
                Ok(()) => {}
                Err(error) if disk_keys.is_empty() => return Err(KeyError::SaveKeyFile(error)),
                // The directory may be read-only. The key can be derived again.
                Err(error) => tracing::debug!(%error, "failed to save the backup key; a restore needs the disk key"),
            }
        }

        Ok(key)
    }

    /// The keys to try on an existing backup. Blocks.
    pub(crate) fn passphrases(&self) -> Vec<Passphrase> {
        let mut keyring = Keyring::parse(&read(&self.path).unwrap_or_default());
        let disk_keys = read(&self.disk_key).unwrap_or_default();
        keyring.follow(&disk_keys);
        let mut all: Vec<Passphrase> = keyring.passphrases().collect();
        for key in Keyring::from_disk_keys(&disk_keys).passphrases() {
            if !all.contains(&key) {
                all.push(key);
            }
        }
        all
    }
}

/// A missing file reads as empty.
fn read(path: &Path) -> Result<String, FileError> {
    match std::fs::read_to_string(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(String::new()),
        other => other.map_err(|source| FileError { path: path.into(), source }),
    }
}
