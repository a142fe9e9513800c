//! Remembers which local-path directories hold files, so that an emptied one is not taken for a new volume.
//!
//! The markers are outside the volumes, because databases refuse to initialize a directory that is not empty.

use crate::{VolumeHost, local_path};
use k8s_openapi::api::core::v1::PersistentVolume;
use parking_lot::RwLock;
use raftsman_api::lineage::volume::{Directory, VolumeFacts, expects_files};
use raftsman_api::volumes::{directory_name, was_directory_created};
use raftsman_node_objects::cache::ObjectCache;
use std::path::{Path, PathBuf};
use std::{fs, io};

fn inspect(dir: &Path) -> io::Result<Directory> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Directory::Missing),
        entries => entries?,
    };

    for entry in entries {
        if entry?.file_name() != "lost+found" {
            return Ok(Directory::Populated);
        }
    }
    Ok(Directory::Empty)
}

impl VolumeHost {
    fn markers_dir(&self) -> PathBuf {
        self.local_path_dir.with_file_name("populated")
    }

    /// Inspects a volume's directory and updates its marker. Blocks.
    pub(crate) fn observe_directory(&self, dir: &Path, was_created: bool) -> io::Result<VolumeFacts> {
        let marker = self.markers_dir().join(dir.file_name().unwrap_or_default());
        let is_in_use = self.directories.mounted.lock().iter().any(|(_, mounted)| mounted == dir);
        let facts =
            VolumeFacts { directory: inspect(dir)?, was_created, was_populated: marker.try_exists()?, is_in_use };

        let updated = match (facts.was_populated, expects_files(facts)) {
            (false, true) => fs::create_dir_all(self.markers_dir()).and_then(|()| fs::write(&marker, "")),
            (true, false) => fs::remove_file(&marker),
            _ => Ok(()),
        };
        // A full disk must not keep a pod from its data.
        if let Err(error) = updated {
            tracing::warn!(marker = %marker.display(), %error, "failed to record whether a volume holds files");
        }

        Ok(facts)
    }

    /// Updates the marker of a volume, if it is a local-path volume. Blocks.
    pub fn update_marker(&self, volume: &PersistentVolume) {
        let dir = directory_name(volume).and_then(|name| local_path::volume_dir(&self.local_path_dir, name));

        if let Some(dir) = dir
            && let Err(error) = self.observe_directory(&dir, was_directory_created(volume))
        {
            tracing::warn!(directory = %dir.display(), %error, "failed to inspect a volume");
        }
    }

    /// Updates all markers. Returns whether a pod can still change a directory. Blocks.
    pub fn update_markers(&self, cache: &RwLock<ObjectCache>) -> bool {
        // Taken first, so that each directory is inspected once more after its pod has ended.
        let mounted = self.directories.mounted.lock().clone();
        let running = self.directories.pods_with_worker.lock().clone();

        for mount in &mounted {
            let (pod, dir) = mount;
            if self.observe_directory(dir, true).is_ok() && !running.contains(pod) {
                self.directories.mounted.lock().remove(mount);
            }
        }

        let volumes: Vec<_> = cache.read().current_volumes().cloned().collect();
        volumes.iter().for_each(|volume| self.update_marker(volume));

        !self.directories.mounted.lock().is_empty()
    }

    /// Forgets a directory that was deleted on an order.
    pub(crate) fn remove_marker(&self, dir: &Path) {
        // A leftover marker is harmless: a new volume of the same name ignores and removes it.
        let _ = fs::remove_file(self.markers_dir().join(dir.file_name().unwrap_or_default()));
    }
}
