//! What backups and restores need to know about local-path directories.

use crate::{VolumeHost, claim, local_path};
use k8s_openapi::api::core::v1::PersistentVolume;
use raftsman_api::lineage::volume::{MountPlan, plan_mount};
use raftsman_api::volumes::{directory_name, was_directory_created};
use raftsman_node_objects::cache::ObjectCache;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

/// Beside the volumes, because a restored directory is renamed into place.
pub(crate) const WORK_DIRECTORY: &str = ".backups";
/// In the work directory.
const RESTORE_TOKENS: &str = "restored";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DirectoryState {
    /// Pods can use it.
    Present,
    /// The next pod creates it.
    NotCreated,
    /// Pods wait for its data, which this node has never had.
    Absent,
    /// Pods wait for its data, which this node has had. Its disk may merely not be mounted.
    Lost,
}

/// Keeps pods off a directory until it is dropped.
pub struct Restoring {
    host: Arc<VolumeHost>,
    name: String,
}

impl Restoring {
    /// Forgets that the directory once held files, because the restored one may be empty. Blocks.
    pub fn finish(self) {
        self.host.remove_marker(Path::new(&self.name));
    }
}

impl Drop for Restoring {
    fn drop(&mut self) {
        self.host.directories.restoring.lock().remove(&self.name);
        self.host.directories.wake();
    }
}

impl VolumeHost {
    /// The directory for the files of backups and restores in progress.
    pub fn backup_work_dir(&self) -> PathBuf {
        self.local_path_dir.join(WORK_DIRECTORY)
    }

    /// The file with the token of a directory's last restore.
    pub fn restore_token_file(&self, directory: &Path) -> PathBuf {
        self.backup_work_dir().join(RESTORE_TOKENS).join(directory.file_name().unwrap_or_default())
    }

    /// Forgets the last restore of a directory that was deleted on an order. Blocks.
    pub(crate) fn remove_restore_token(&self, directory: &Path) {
        // A leftover token must not keep the order from completing.
        let _ = fs::remove_file(self.restore_token_file(directory));
    }

    /// Where a local-path volume's directory is or belongs.
    pub fn directory_of(&self, volume: &PersistentVolume) -> Option<PathBuf> {
        local_path::volume_dir(&self.local_path_dir, directory_name(volume)?)
    }

    /// Blocks.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn directory_state(&self, volume: &PersistentVolume, directory: &Path) -> io::Result<DirectoryState> {
        let facts = self.observe_directory(directory, was_directory_created(volume))?;

        Ok(match plan_mount(facts) {
            MountPlan::Use => DirectoryState::Present,
            MountPlan::Create => DirectoryState::NotCreated,
            MountPlan::RefuseMissing if !facts.was_populated => DirectoryState::Absent,
            MountPlan::RefuseMissing | MountPlan::RefuseEmptied => DirectoryState::Lost,
        })
    }

    /// The UIDs of the pods that may write to a directory, including deleted ones that have not stopped yet.
    pub fn pods_of_directory(&self, directory: &Path, cache: &ObjectCache) -> BTreeSet<String> {
        let mut pods = BTreeSet::new();
        for (_, pod) in cache.pods() {
            if claim::directories(pod, cache).any(|name| directory.ends_with(name)) {
                pods.extend(pod.metadata.uid.clone());
            }
        }

        let mounted = self.directories.mounted.lock();
        pods.extend(mounted.iter().filter(|(_, path)| path == directory).map(|(pod, _)| pod.clone()));
        pods
    }

    pub fn begin_restore(self: &Arc<Self>, volume: &PersistentVolume) -> Restoring {
        let name = directory_name(volume).unwrap_or_default().to_owned();
        self.directories.restoring.lock().insert(name.clone());

        Restoring { host: Arc::clone(self), name }
    }
}
