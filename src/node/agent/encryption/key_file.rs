//! The file with the node's key.

use raftsman_config::{HostConfig, NODE_SECRETS_KEY_FILE, key_dir_beside};
use raftsman_util::atomic_file::{self, Durability, PRIVATE_MODE};
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

pub(super) type KeyBytes = [u8; 32];

/// The places of the key, in order of preference. None is inside `dataDir`.
#[derive(Default)]
pub(super) struct KeyFile {
    candidates: Vec<PathBuf>,
}

impl KeyFile {
    /// The directory beside `dataDir` also stands in for a `pki.dir` that is read-only.
    pub(super) fn of(config: &HostConfig) -> Self {
        let pki_dir = (!config.has_pki_in_data_dir()).then(|| config.pki.dir.clone());
        let dirs = pki_dir.into_iter().chain([key_dir_beside(&config.data_dir)]);

        Self { candidates: dirs.map(|dir| dir.join(NODE_SECRETS_KEY_FILE)).collect() }
    }

    pub(super) fn load(&self) -> Option<KeyBytes> {
        self.candidates.iter().find_map(|path| read(path).ok().flatten())
    }

    /// Never fails. If no place is writable, the key lasts only as long as this process: pods then wait for a master after
    /// a restart, which is better than a Secret in plain text.
    pub(super) fn load_or_create(&self) -> KeyBytes {
        if let Some(key) = self.load() {
            return key;
        }

        let key: KeyBytes = rand::random();
        for path in &self.candidates {
            // A file that cannot be read now may still hold the key, so it is not replaced.
            match read(path).and_then(|_| write(path, &key)) {
                Ok(()) => return key,
                Err(error) => tracing::warn!(%error, path = %path.display(), "failed to save the key for Secrets"),
            }
        }

        tracing::error!("the key for Secrets is only in memory; after a restart, pods that use them wait for a master");
        key
    }
}

/// `None` if the file is missing or damaged.
fn read(path: &Path) -> io::Result<Option<KeyBytes>> {
    match fs::read(path) {
        Ok(bytes) => Ok(bytes.try_into().ok()),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

fn write(path: &Path, key: &KeyBytes) -> io::Result<()> {
    if let Some(dir) = path.parent() {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    }

    atomic_file::write(path, key, PRIVATE_MODE, Durability::Durable)
}
