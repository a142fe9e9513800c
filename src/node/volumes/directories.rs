//! The life cycle of local-path directories. A directory is deleted only on a current [`DeleteOrder`], and never while
//! in use. One that no volume refers to is kept and reported.

use crate::{DirectoryError, VolumeError, VolumeHost, claim, local_path, mount_table};
use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use parking_lot::{Mutex, RwLock};
use raftsman_api::orphans::{HeldVolumes, MAX_DIRECTORIES, OrphanedDirectory, OrphanedPod, Orphans};
use raftsman_api::volumes::{DeleteOrder, directory_name, directory_node, was_directory_created};
use raftsman_node_objects::cache::ObjectCache;
use raftsman_node_objects::pod::is_terminal;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::Notify;

/// State shared by the pod workers and the task that reconciles the directories.
#[derive(Default)]
pub struct Directories {
    /// The latest result of [`VolumeHost::find_orphans`]; `None` before the first complete sync.
    pub orphans: Mutex<Option<Orphans>>,
    /// The latest result of [`VolumeHost::find_holds`]; `None` before the first complete sync.
    pub holds: Mutex<Option<HeldVolumes>>,
    /// UIDs of the pods that have a worker. A deleted pod keeps its worker until it has terminated.
    pub pods_with_worker: Mutex<BTreeSet<String>>,
    /// UIDs of those pods that have a terminal phase, and whose containers have all exited.
    pub finished_pods: Mutex<BTreeSet<String>>,
    /// The directories that pods may be writing to, each after its pod's UID.
    pub(crate) mounted: Mutex<BTreeSet<(String, PathBuf)>>,
    /// The names of the directories that were missing or emptied at the last attempt to mount them.
    pub(crate) lost: Mutex<BTreeSet<String>>,
    /// The names of the directories that are being restored from a backup.
    pub(crate) restoring: Mutex<BTreeSet<String>>,
    /// The directory that is being deleted, which no pod may mount meanwhile.
    deleting: Mutex<Option<String>>,
    changed: Notify,
}

impl Directories {
    /// Signals that volumes or pods have changed.
    pub fn wake(&self) {
        self.changed.notify_one();
    }

    /// Waits for [`Self::wake`].
    pub async fn notified(&self) {
        self.changed.notified().await;
    }

    /// Whether a directory of the pod was refused because its data is gone.
    pub fn is_any_lost(&self, pod: &Pod, cache: &ObjectCache) -> bool {
        claim::directories(pod, cache).any(|name| self.lost.lock().contains(&name))
    }

    /// Checks a volume of the pod again, if `path` is a local-path directory. Blocks.
    ///
    /// # Errors
    /// The directory has disappeared since the pod's volumes were set up.
    pub fn check_still_exists(&self, pod_uid: &str, path: &Path) -> Result<(), VolumeError> {
        let is_local_path = self.mounted.lock().contains(&(pod_uid.to_owned(), path.to_owned()));
        if !is_local_path || !matches!(path.try_exists(), Ok(false)) {
            return Ok(());
        }

        self.lost.lock().extend(path.file_name().map(|name| name.to_string_lossy().into_owned()));
        Err(DirectoryError::Missing { path: path.to_owned() }.into())
    }

    fn is_terminating(&self, pod: &OrphanedPod, cache: &ObjectCache) -> bool {
        let known = cache.pod(&(pod.namespace.clone(), pod.name.clone())).and_then(|pod| pod.metadata.uid.as_ref());
        known != Some(&pod.uid) && self.pods_with_worker.lock().contains(&pod.uid)
    }

    pub(crate) fn is_being_deleted(&self, name: &str) -> bool {
        self.deleting.lock().as_deref() == Some(name)
    }
}

/// The outcome of a delete order.
#[derive(Debug, PartialEq, Eq)]
pub enum Deletion {
    /// The directory does not exist any more.
    Deleted,
    /// The directory stays, because this other volume refers to it.
    SharedWith(String),
    /// The directory stays, because the order predates a rollback of the masters.
    Void,
}

type Outcome = Result<Deletion, VolumeError>;

fn is_ordered(cache: &ObjectCache, volume: &PersistentVolume, node: &str) -> bool {
    let current = cache.freshness.epoch.map(DeleteOrder::Pending);
    current.is_some() && DeleteOrder::from_volume(volume) == current && directory_node(volume) == Some(node)
}

/// One pod for each directory that unfinished pods use.
fn users(cache: &ObjectCache) -> BTreeMap<String, String> {
    let unfinished = cache.pods().filter(|(_, pod)| !pod.status.as_ref().is_some_and(is_terminal));
    let mut users = BTreeMap::new();
    for ((namespace, name), pod) in unfinished {
        users.extend(claim::directories(pod, cache).map(|directory| (directory, format!("{namespace}/{name}"))));
    }
    users
}

fn remove_unless_mounted(directory: &Path) -> Result<(), VolumeError> {
    let failed = |error: std::io::Error| VolumeError::io(directory, error);
    if !directory.try_exists().map_err(failed)? {
        return Ok(());
    }
    if raftsman_sys::is_mount_point(directory) || mount_table::is_mounted_elsewhere(directory).map_err(failed)? {
        return Err(DirectoryError::StillMounted { path: directory.to_owned() }.into());
    }

    tracing::info!(directory = %directory.display(), "deleting the directory of a released volume");
    // Mounts that a container propagated into the volume outlive it, and their files are not the volume's.
    for point in raftsman_sys::mounts_below(directory).map_err(failed)?.iter().rev() {
        raftsman_sys::detach(point).map_err(failed)?;
    }
    fs::remove_dir_all(directory).map_err(failed)
}

impl VolumeHost {
    /// Returns this node's volumes whose directory exists although the API does not record that. Blocks.
    pub fn find_unrecorded(&self, cache: &RwLock<ObjectCache>, node: &str) -> Vec<Arc<PersistentVolume>> {
        let mut volumes: Vec<Arc<PersistentVolume>> = cache
            .read()
            .current_volumes()
            .filter(|volume| directory_node(volume) == Some(node))
            .filter(|volume| !was_directory_created(volume) && DeleteOrder::from_volume(volume).is_none())
            .cloned()
            .collect();

        volumes.retain(|volume| {
            let directory = directory_name(volume).and_then(|name| local_path::volume_dir(&self.local_path_dir, name));
            directory.is_some_and(|directory| directory.is_dir())
        });
        volumes
    }

    /// Executes all current delete orders for this node, and returns their volumes and outcomes. Idempotent. Blocks.
    pub fn delete_ordered(&self, cache: &RwLock<ObjectCache>, node: &str) -> Vec<(Arc<PersistentVolume>, Outcome)> {
        let ordered: Vec<Arc<PersistentVolume>> = {
            let cache = cache.read();
            cache.current_volumes().filter(|volume| is_ordered(&cache, volume, node)).cloned().collect()
        };

        let execute = |volume: Arc<PersistentVolume>| {
            // Set before the checks: a pod either is visible to them or finds the directory locked.
            *self.directories.deleting.lock() = directory_name(&volume).map(str::to_owned);
            let outcome = self.delete(&volume, cache, node);
            *self.directories.deleting.lock() = None;
            Some((volume, outcome?))
        };

        ordered.into_iter().filter_map(execute).collect()
    }

    /// Returns `None` if the order was withdrawn while earlier ones were executed.
    fn delete(&self, volume: &PersistentVolume, cache: &RwLock<ObjectCache>, node: &str) -> Option<Outcome> {
        let name = directory_name(volume)?;
        let cache = cache.read();
        let same_directory = || cache.current_volumes().filter(|other| directory_name(other) == Some(name));
        same_directory().find(|now| now.metadata.uid == volume.metadata.uid && is_ordered(&cache, now, node))?;
        if volume.metadata.uid.as_ref().is_some_and(|uid| cache.freshness.void_orders.contains(uid)) {
            return Some(Ok(Deletion::Void));
        }
        if let Some(other) = same_directory().find(|other| DeleteOrder::from_volume(other).is_none()) {
            return Some(Ok(Deletion::SharedWith(other.metadata.name.clone().unwrap_or_default())));
        }
        if let Some(pod) = users(&cache).get(name) {
            return Some(Err(DirectoryError::InUse { handle: name.to_string(), pod: pod.to_string() }.into()));
        }
        drop(cache);
        // A handle that is not a plain name never had a directory.
        let removed = local_path::volume_dir(&self.local_path_dir, name).map_or(Ok(()), |directory| {
            let disk = crate::fault_disk::of_local_path(self, name);
            crate::fault_disk::unlink_local_path(&disk, &directory)
                .map_err(|error| VolumeError::io(&directory, error))?;
            remove_unless_mounted(&directory)?;
            self.remove_marker(&directory);
            self.remove_restore_token(&directory);
            self.directories.lost.lock().remove(name);

            disk.remove().map_err(|error| VolumeError::io(&disk.0, error))
        });
        Some(removed.map(|()| Deletion::Deleted))
    }

    /// Returns the directories and pods that the masters do not know, or `None` while the node's cache is not synced.
    /// Blocks.
    pub fn find_orphans(&self, cache: &RwLock<ObjectCache>) -> Option<Orphans> {
        // List before reading the cache: a directory is created only after its volume has arrived.
        let entries = fs::read_dir(&self.local_path_dir).into_iter().flatten().flatten();
        let directories =
            entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir() || kind.is_symlink()));
        let mut names: BTreeSet<String> =
            directories.filter_map(|entry| entry.file_name().into_string().ok()).collect();
        names.remove("lost+found");
        names.remove(crate::backups::WORK_DIRECTORY);

        let previous = self.directories.orphans.lock().clone().unwrap_or_default();
        let cache = cache.read();
        cache.freshness.epoch?;
        for name in cache.current_volumes().filter_map(|volume| directory_name(volume)) {
            names.remove(name);
        }

        let mut users = if names.is_empty() { BTreeMap::new() } else { users(&cache) };
        // A removed pod can write to its directory throughout its grace period, so it stays listed.
        let terminating: Vec<OrphanedPod> =
            previous.pods.into_iter().filter(|pod| self.directories.is_terminating(pod, &cache)).collect();
        for OrphanedDirectory { name, used_by } in previous.directories {
            let is_terminating =
                |user: &String| terminating.iter().any(|pod| *user == format!("{}/{}", pod.namespace, pod.name));
            users.extend(used_by.filter(is_terminating).map(|user| (name, user)));
        }

        let unlisted_directories = names.len().saturating_sub(MAX_DIRECTORIES);
        let listed = names.into_iter().take(MAX_DIRECTORIES);
        let directories = listed.map(|name| OrphanedDirectory { used_by: users.remove(&name), name }).collect();

        let pods = cache.freshness.orphaned_pods.iter().filter_map(|key| {
            let metadata = &cache.pod(key)?.metadata;
            let created = metadata.creation_timestamp.as_ref().map_or(0, |time| time.0.as_second());
            Some(OrphanedPod { namespace: key.0.clone(), name: key.1.clone(), uid: metadata.uid.clone()?, created })
        });

        Some(Orphans { directories, unlisted_directories, pods: pods.chain(terminating).collect() })
    }
}
