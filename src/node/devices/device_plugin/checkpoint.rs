//! The checkpoint of device allocations, written before a container gets its devices.

use super::allocation::Allocation;
use crate::{DeviceError, UnreadableCheckpoint};
use raftsman_util::atomic_file::{self, Durability, PRIVATE_MODE};
use raftsman_util::panic_guard::try_catch_blocking;
use serde::{Deserialize, Serialize};
use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::OwnedMutexGuard;

const FILE_NAME: &str = "raftsman_checkpoint";

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Checkpoint {
    /// The boot ID; empty if unknown.
    pub boot: String,
    /// Every resource that a plugin has registered. A container that requests one waits for its plugin.
    pub resources: Vec<String>,
    pub allocations: Vec<Allocation>,
}

impl Checkpoint {
    /// Loads the checkpoint in `dir`. Allocations of an earlier boot are dropped: their containers are gone, and device
    /// paths may have changed. Blocks.
    pub fn load(dir: &Path, boot: &str) -> Result<Self, UnreadableCheckpoint> {
        let path = dir.join(FILE_NAME);
        let mut checkpoint = match fs::read(&path).and_then(|json| Ok(serde_json::from_slice::<Self>(&json)?)) {
            Ok(checkpoint) => checkpoint,
            Err(error) if error.kind() == ErrorKind::NotFound => Self::default(),
            Err(error) => return Err(UnreadableCheckpoint { path, source: Arc::new(error) }),
        };

        if !boot.is_empty() && !checkpoint.boot.is_empty() && checkpoint.boot != boot {
            checkpoint.allocations.clear();
        }
        Ok(checkpoint)
    }

    /// The checkpoint is durable when this returns. `lock` is held until the write ends, even if the caller is cancelled.
    pub async fn write(self, dir: &Path, lock: OwnedMutexGuard<()>) -> Result<(), DeviceError> {
        let path = dir.join(FILE_NAME);
        let json = serde_json::to_vec(&self).map_err(|error| DeviceError::io(&path, error.into()))?;
        let dir = dir.to_owned();
        let target = path.clone();
        let written = try_catch_blocking(move || {
            let _lock = lock;
            fs::create_dir_all(&dir)?;
            atomic_file::write_via(&target, &target.with_extension("new"), &json, PRIVATE_MODE, Durability::Durable)
        });
        let written = written.await.map_err(|source| DeviceError::CheckpointPanicked { path: path.clone(), source })?;

        written.map_err(|error| DeviceError::io(&path, error))
    }
}
