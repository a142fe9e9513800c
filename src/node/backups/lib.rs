//! Copies and restores the data of a node's volumes with restic, when the leader asks for it.
//!
//! A job lasts as long as its gRPC stream, which also carries restic's requests to the leader. The node thus holds neither
//! the storage's credentials nor the passphrase, only the passwords of its job's repositories. It keeps no record of
//! finished backups, and decides nothing about schedules or retention.

mod backup;
mod error;
mod hooks;
mod relay;
mod replicated;
mod reserve;
mod restore;
mod scan;
mod service;
mod sparse;
mod workspace;

pub use service::VolumeJobService;

use error::JobError;
use hooks::HookRunner;
use k8s_openapi::api::core::v1::PersistentVolume;
use parking_lot::RwLock;
use raftsman_api::volumes::directory_node;
use raftsman_node_objects::cache::ObjectCache;
use raftsman_node_volumes::{DirectoryState, VolumeHost};
use raftsman_proto::v1::JobVolume;
use raftsman_runtime::interface::Pods;
use reserve::DiskReserve;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The parts of the agent that jobs use.
struct Node {
    name: String,
    volumes: Arc<VolumeHost>,
    cache: Arc<RwLock<ObjectCache>>,
    pods: Arc<dyn Pods>,
    reserve: DiskReserve,
    hooks: HookRunner,
}

/// A job's volume, as this node knows it now.
struct LocalVolume {
    object: Arc<PersistentVolume>,
    directory: PathBuf,
    state: DirectoryState,
}

impl Node {
    async fn find(&self, volume: &JobVolume) -> Result<LocalVolume, JobError> {
        let unknown = || JobError::UnknownVolume(volume.name.clone());
        let object = self.cache.read().volume(&volume.name).cloned().ok_or_else(unknown)?;
        if object.metadata.uid.as_ref() != Some(&volume.uid) || directory_node(&object) != Some(self.name.as_str()) {
            return Err(unknown());
        }

        let directory = self.volumes.directory_of(&object).ok_or_else(unknown)?;
        let host = Arc::clone(&self.volumes);
        on_path(&directory, move |directory| {
            let state = host.directory_state(&object, directory)?;
            Ok(LocalVolume { object, directory: directory.to_owned(), state })
        })
        .await
    }
}

/// Runs blocking work on a file or directory, which its error then names.
async fn on_path<T: Send + 'static>(
    path: &Path,
    work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
) -> Result<T, JobError> {
    let path = path.to_owned();
    tokio::task::spawn_blocking(move || work(&path).map_err(|source| JobError::Io { path, source })).await?
}
