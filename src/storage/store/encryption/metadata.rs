//! Encryption metadata: which keys a data directory needs.

use crate::codec::{decode, encode};
use crate::encryption::key::KeyId;
use crate::files::{REPAIR_HINT, Tree, checksummed};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;

const DIRECTORY: &str = "sealing";
const FILE: &str = "note";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Metadata {
    /// The keys needed to read the data directory.
    pub(super) needed: Vec<KeyId>,
    /// The key and resources for which all data is known to be encrypted; `None` if that is not certain.
    pub(super) settled: Option<(KeyId, Vec<String>)>,
}

/// The metadata, cached in memory and stored on disk.
pub(super) struct MetadataFile {
    tree: Option<Arc<dyn Tree>>,
    current: Mutex<Metadata>,
}

impl MetadataFile {
    /// Metadata that is not persisted.
    pub(super) fn in_memory() -> Self {
        Self { tree: None, current: Mutex::default() }
    }

    pub(super) fn open(tree: Arc<dyn Tree>) -> io::Result<Self> {
        let stored =
            if tree.exists(DIRECTORY)? { checksummed::read(&*tree.directory(DIRECTORY)?, FILE)? } else { None };
        let current = stored.map(|bytes| decode(&bytes)).transpose().map_err(|error| {
            let text = format!("{}/{DIRECTORY}/{FILE} is damaged: {error}. {REPAIR_HINT}", tree.display_path());
            io::Error::new(io::ErrorKind::InvalidData, text)
        })?;
        Ok(Self { tree: Some(tree), current: Mutex::new(current.unwrap_or_default()) })
    }

    /// The directory, for messages.
    pub(super) fn display_path(&self) -> String {
        self.tree.as_ref().map_or_else(|| "a snapshot".to_owned(), |tree| tree.display_path())
    }

    pub(super) fn get(&self) -> Metadata {
        self.current.lock().clone()
    }

    /// Updates the metadata durably.
    pub(super) fn update(&self, change: impl FnOnce(&mut Metadata)) -> io::Result<()> {
        let mut current = self.current.lock();
        let mut next = current.clone();
        change(&mut next);
        if next != *current {
            if let Some(tree) = &self.tree {
                checksummed::write(&*tree.directory(DIRECTORY)?, FILE, &encode(&next)?)?;
            }
            *current = next;
        }
        Ok(())
    }
}
