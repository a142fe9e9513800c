//! What a scheduled backup contains, and how it is encrypted.

use super::key_file::KeyFile;
use raftsman_apiserver::BackupSource;
use raftsman_backup::Passphrase;
use std::path::{Path, PathBuf};

#[derive(Debug, Clone)]
pub(super) enum Encryption {
    None,
    PassphraseFile(PathBuf),
    MasterKey(KeyFile),
}

#[derive(Debug, Clone)]
pub(super) struct Content {
    pub(super) source: BackupSource,
    pub(super) encryption: Encryption,
}

impl Content {
    /// Blocks.
    pub(super) fn passphrase(&self) -> Result<Option<Passphrase>, String> {
        match &self.encryption {
            Encryption::None => Ok(None),
            Encryption::PassphraseFile(path) => read_passphrase(path).map(Some),
            Encryption::MasterKey(file) => file.current().map(Some),
        }
    }

    /// The cluster's keys to include. Blocks.
    pub(super) fn keys(&self) -> Result<Vec<raftsman_backup::KeyFile>, String> {
        match &self.encryption {
            // Every copy of the file would expose them.
            Encryption::None => Ok(Vec::new()),
            Encryption::PassphraseFile(_) => self.source.keys(),
            // A master that has just joined does not have them yet.
            Encryption::MasterKey(_) => Ok(self.source.keys().unwrap_or_default()),
        }
    }
}

pub(super) fn read_passphrase(path: &Path) -> Result<Passphrase, String> {
    let failed = |error: &dyn std::fmt::Display| format!("backup.passphraseFile {}: {error}", path.display());
    let text = std::fs::read(path).map_err(|error| failed(&error))?;
    Passphrase::new(text).map_err(|error| failed(&error))
}
