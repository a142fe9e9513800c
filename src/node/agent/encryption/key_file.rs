//! The file with the node's key.

use raftsman_config::{HostConfig, NODE_SECRETS_KEY_FILE, key_dir_beside};
use raftsman_util::atomic_file::{self, Durability, PRIVATE_MODE};
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

pub(super) type KeyBytes = [u8; 32];

/// The places of the key, in order of preference. None is inside `dataDir`.
#[derive(Default)]
pub(super) struct KeyFile {
    candidates: Vec<PathBuf>,
    /// The key in use is only in memory.
    is_unsaved: AtomicBool,
}

impl KeyFile {
    /// The directory beside `dataDir` also stands in for a `pki.dir` that is read-only.
    pub(super) fn of(config: &HostConfig) -> Self {
        let pki_dir = (!config.has_pki_in_data_dir()).then(|| config.pki.dir.clone());
        let dirs = pki_dir.into_iter().chain([key_dir_beside(&config.data_dir)]);

        Self { candidates: dirs.map(|dir| dir.join(NODE_SECRETS_KEY_FILE)).collect(), ..Self::default() }
    }

    fn load(&self) -> Option<KeyBytes> {
        self.candidates.iter().find_map(|path| read(path).ok().flatten())
    }

    /// Never fails. If no place is writable, the key is only in memory until [`Self::retry_save`] succeeds. Pods then wait
    /// for a master after a restart, which is better than a Secret in plain text.
    pub(super) fn load_or_create(&self) -> KeyBytes {
        if let Some(key) = self.load() {
            return key;
        }

        let key: KeyBytes = rand::random();
        for path in &self.candidates {
            match save(path, &key) {
                Ok(()) => return key,
                Err(error) => tracing::warn!(%error, path = %path.display(), "failed to save the key for Secrets"),
            }
        }

        tracing::error!("the key for Secrets is only in memory; after a restart, pods that use them wait for a master");
        self.is_unsaved.store(true, Ordering::SeqCst);

        key
    }

    /// Saves a key that is only in memory, as after a full disk. The first failure was logged already.
    pub(super) fn retry_save(&self, key: &KeyBytes) {
        if self.is_unsaved.load(Ordering::SeqCst) && self.candidates.iter().any(|path| save(path, key).is_ok()) {
            self.is_unsaved.store(false, Ordering::SeqCst);
            tracing::info!("saved the key for Secrets");
        }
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

fn save(path: &Path, key: &KeyBytes) -> io::Result<()> {
    // A file that cannot be read now may still hold the key, so it is not replaced.
    read(path)?;

    if let Some(dir) = path.parent() {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    }

    atomic_file::write(path, key, PRIVATE_MODE, Durability::Durable)
}
