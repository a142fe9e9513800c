//! Finds the replicated volumes of a job, and restores one.
//!
//! A file system has no place beside it from which the files could be renamed in. They are written in place instead, under a
//! marker, while the controller keeps pods away. Only a volume with that marker is ever emptied.

use crate::error::JobError;
use crate::restore::{self, Target};
use crate::workspace::Workspace;
use crate::{Node, on_path};
use k8s_openapi::api::core::v1::PersistentVolume;
use raftsman_api::replicated::group_name;
use raftsman_node_replicated::Manager;
use raftsman_proto::v1::JobVolume;
use raftsman_proto::v1::volume_restore_result::Outcome;
use raftsman_sys::{remove_tree, sync_file_system};
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::Arc;

const MARKER: &str = ".raftsman-restoring";
/// mkfs creates it.
const LOST_AND_FOUND: &str = "lost+found";

pub(crate) struct ReplicatedVolume {
    pub(crate) manager: Arc<Manager>,
    pub(crate) name: String,
    object: Arc<PersistentVolume>,
}

impl Node {
    /// Returns `None` unless this node knows the volume as a replicated one.
    pub(crate) fn find_replicated(&self, volume: &JobVolume) -> Option<ReplicatedVolume> {
        let object = self.cache.read().volume(&volume.name).cloned()?;
        let name = group_name(&object).filter(|_| object.metadata.uid.as_ref() == Some(&volume.uid))?.to_owned();

        Some(ReplicatedVolume { manager: self.volumes.replicated.clone()?, name, object })
    }
}

impl ReplicatedVolume {
    pub(crate) async fn restore(&self, workspace: &Workspace, job: &restore::Job) -> Result<Outcome, JobError> {
        let mount = self.manager.mount_for_restore(&self.object).await?;

        // Otherwise an earlier attempt has written all files, and its result was lost.
        if on_path(&mount.path, begin).await? {
            restore::download(workspace, job, Target::Mounted(&mount.path)).await?;
            on_path(&mount.path, finish).await?;
        }

        on_path(&mount.path, |root| sync_file_system(&File::open(root)?)).await?;
        Ok(Outcome::Restored)
    }
}

/// Leaves the volume with nothing but the marker. Returns false, and changes nothing, if it has files but no marker.
fn begin(root: &Path) -> io::Result<bool> {
    let mut names = fs::read_dir(root)?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()?;
    let is_marked = names.iter().any(|name| name == MARKER);
    names.retain(|name| name != MARKER && name != LOST_AND_FOUND);

    if !is_marked {
        if !names.is_empty() {
            return Ok(false);
        }
        File::create_new(root.join(MARKER))?;
    }

    names.iter().try_for_each(|name| remove_tree(&root.join(name)))?;
    sync_file_system(&File::open(root)?).map(|()| true)
}

/// Removes the marker once all files are durable.
fn finish(root: &Path) -> io::Result<()> {
    let directory = File::open(root)?;
    sync_file_system(&directory)?;

    let modified = directory.metadata()?.modified()?;
    remove_tree(&root.join(MARKER))?;
    directory.set_modified(modified)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_files_of_an_unfinished_restore_are_removed() {
        let root = tempfile::tempdir().unwrap();
        let file = root.path().join("file");
        fs::create_dir(root.path().join(LOST_AND_FOUND)).unwrap();

        assert!(begin(root.path()).unwrap());
        fs::write(&file, "a part").unwrap();
        assert!(begin(root.path()).unwrap() && !file.exists());

        fs::write(&file, "whole").unwrap();
        finish(root.path()).unwrap();
        assert!(!begin(root.path()).unwrap() && file.exists());
    }
}
