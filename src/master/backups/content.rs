//! The contents and encryption of a scheduled backup.

use crate::blocking;
use crate::error::{FileError, KeyError};
use crate::key_file::KeyFile;
use raftsman_apiserver::BackupSource;
use raftsman_backup::{Item, Passphrase, Reader};
use std::fs::File;
use std::io::{BufReader, ErrorKind};
use std::path::{Path, PathBuf};

#[derive(Debug, Clone)]
pub(crate) enum Encryption {
    None,
    PassphraseFile(PathBuf),
    MasterKey(KeyFile),
}

#[derive(Debug, Clone)]
pub(crate) struct Content {
    pub(crate) source: BackupSource,
    pub(crate) encryption: Encryption,
}

/// The keys and passphrase that a restore needs besides the objects. A change makes a backup due, because the earlier
/// passphrase may be lost, and an earlier token key may be retired.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct KeyMaterial {
    pub(crate) passphrase: Option<Passphrase>,
    pub(crate) keys: Vec<raftsman_backup::KeyFile>,
    /// Why `keys` is empty although the backup should have them.
    pub(crate) missing_key: Option<MissingKey>,
}

/// One of the cluster's keys that this master cannot read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MissingKey {
    /// The file and the error.
    pub(crate) reason: String,
    pub(crate) kind: ErrorKind,
}

impl KeyMaterial {
    /// Whether the passphrase opens this backup, and it has these keys. Blocks.
    pub(crate) fn matches(&self, path: &Path) -> bool {
        let reader = File::open(path).ok().and_then(|file| Reader::open(file, self.passphrase.as_ref()).ok());
        reader.is_some_and(|mut reader| {
            self.keys.iter().all(|key| matches!(reader.next_item(), Ok(Some(Item::Key(stored))) if stored == *key))
        })
    }
}

impl Content {
    pub(crate) async fn key_material(&self) -> Result<KeyMaterial, KeyError> {
        let this = self.clone();
        blocking(move || this.read_key_material()).await
    }

    /// Opens an existing backup with the first passphrase that fits. Blocks.
    pub(crate) fn open(&self, path: &Path) -> Option<Reader<BufReader<File>>> {
        let passphrases = match &self.encryption {
            Encryption::None => Vec::new(),
            Encryption::PassphraseFile(file) => read_passphrase(file).into_iter().collect(),
            Encryption::MasterKey(file) => file.passphrases(),
        };
        let open =
            |passphrase: Option<&Passphrase>| Reader::open(BufReader::new(File::open(path).ok()?), passphrase).ok();
        open(None).or_else(|| passphrases.iter().find_map(|passphrase| open(Some(passphrase))))
    }

    /// Blocks.
    pub(crate) fn passphrase(&self) -> Result<Option<Passphrase>, KeyError> {
        match &self.encryption {
            Encryption::None => Ok(None),
            Encryption::PassphraseFile(path) => read_passphrase(path).map(Some),
            Encryption::MasterKey(file) => file.current().map(Some),
        }
    }

    /// Whether an existing backup is known to have been written without the cluster's keys. Blocks.
    pub(crate) fn lacks_keys(&self, path: &Path) -> bool {
        self.open(path).is_some_and(|mut reader| matches!(reader.next_item(), Ok(None | Some(Item::Object(_)))))
    }

    /// Blocks.
    fn read_key_material(&self) -> Result<KeyMaterial, KeyError> {
        let mut material = KeyMaterial { passphrase: self.passphrase()?, keys: Vec::new(), missing_key: None };

        match &self.encryption {
            // Every copy of the file would expose the keys.
            Encryption::None => {}
            Encryption::PassphraseFile(_) => {
                material.keys = self.source.keys().map_err(|error| KeyError::ClusterKeys(error.into()))?;
            }
            // A master that has just joined does not have them yet, and a backup of the objects is better than none.
            Encryption::MasterKey(_) => match self.source.keys() {
                Ok(keys) => material.keys = keys,
                Err(error) => {
                    material.missing_key = Some(MissingKey { reason: error.to_string(), kind: error.source.kind() });
                }
            },
        }

        Ok(material)
    }
}

pub(crate) fn read_passphrase(path: &Path) -> Result<Passphrase, KeyError> {
    let text =
        std::fs::read(path).map_err(|source| KeyError::ReadPassphrase(FileError { path: path.into(), source }))?;
    Passphrase::new(text).map_err(|source| KeyError::InvalidPassphrase { path: path.into(), source })
}
