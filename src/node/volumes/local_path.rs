//! The built-in provisioner's volumes: directories under the node's own data directory.

use crate::{Content, InvalidVolume, Volume, VolumeContext, VolumeError, fault_disk};
use raftsman_api::lineage::volume::{MountPlan, plan_mount};
use raftsman_api::volumes::DIRECTORY_CREATED;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path, PathBuf};

/// The state of a local-path directory forbids its use or its deletion.
#[derive(Debug, thiserror::Error)]
pub enum DirectoryError {
    #[error("directory {path} is missing")]
    Missing { path: PathBuf },
    #[error("directory {path} of persistentvolume {volume} is missing; {}", remedy_for_loss(.volume))]
    Lost { path: PathBuf, volume: String },
    #[error("directory {path} of persistentvolume {volume} held files and is empty now; {}", remedy_for_loss(.volume))]
    Emptied { path: PathBuf, volume: String },
    #[error("directory {path} is being deleted")]
    BeingDeleted { path: PathBuf },
    #[error(
        "persistentvolume {volume} is being restored from a backup; `raftsman restore --volumes` shows the progress"
    )]
    BeingRestored { volume: String },
    #[error("directory {path} is still mounted")]
    StillMounted { path: PathBuf },
    #[error("directory {handle} is in use by pod {pod}")]
    InUse { handle: String, pod: String },
}

fn remedy_for_loss(volume: &str) -> String {
    format!(
        "mount its disk or restore it (see `raftsman restore --volumes` and `--claim`), or accept the loss and start with an empty volume: \
         kubectl annotate pv {volume} {DIRECTORY_CREATED}-"
    )
}

pub(crate) struct LocalPath {
    pub volume_name: String,
    pub handle: String,
    /// The API records that the directory has existed, so a missing one means lost data.
    pub was_created: bool,
}

/// Returns a volume's directory, or `None` unless its handle is a single path component.
pub(crate) fn volume_dir(root: &Path, handle: &str) -> Option<PathBuf> {
    let mut parts = Path::new(handle).components();
    let is_plain_name = matches!(parts.next(), Some(Component::Normal(_))) && parts.next().is_none();
    is_plain_name.then(|| root.join(handle))
}

pub(crate) fn create(dir: &Path) -> std::io::Result<()> {
    fs::create_dir_all(dir)?;
    fs::set_permissions(dir, fs::Permissions::from_mode(0o777))?;

    // The directory must survive a power failure once the API records it.
    dir.ancestors().take(3).try_for_each(|directory| fs::File::open(directory)?.sync_all())
}

impl Volume for LocalPath {
    fn set_up(&self, context: &VolumeContext, _content: &Content) -> Result<PathBuf, VolumeError> {
        let dir = volume_dir(&context.host.local_path_dir, &self.handle)
            .ok_or_else(|| InvalidVolume::Handle { handle: self.handle.clone() })?;
        if context.host.directories.is_being_deleted(&self.handle) {
            return Err(DirectoryError::BeingDeleted { path: dir }.into());
        }

        if context.host.directories.restoring.lock().contains(&self.handle) {
            return Err(DirectoryError::BeingRestored { volume: self.volume_name.clone() }.into());
        }

        let failed = |error: std::io::Error| VolumeError::io(&dir, error);
        let disk = fault_disk::of_local_path(&context.host, &self.handle);
        fault_disk::link_local_path(&disk, &dir).map_err(failed)?;

        let facts = context.host.observe_directory(&dir, self.was_created).map_err(failed)?;
        let plan = plan_mount(facts);

        if matches!(plan, MountPlan::RefuseMissing | MountPlan::RefuseEmptied) {
            context.host.directories.lost.lock().insert(self.handle.clone());
        } else {
            context.host.directories.lost.lock().remove(&self.handle);
        }

        match plan {
            MountPlan::Use => {}
            MountPlan::Create => {
                fault_disk::unlink_local_path(&disk, &dir).map_err(failed)?;
                fault_disk::create_if_requested(context, &disk)?;
                fault_disk::link_local_path(&disk, &dir).map_err(failed)?;
                create(&dir).map_err(failed)?;
            }
            MountPlan::RefuseMissing => {
                return Err(DirectoryError::Lost { path: dir, volume: self.volume_name.clone() }.into());
            }
            MountPlan::RefuseEmptied => {
                return Err(DirectoryError::Emptied { path: dir, volume: self.volume_name.clone() }.into());
            }
        }

        let pod = context.pod.metadata.uid.clone().unwrap_or_default();
        context.host.directories.mounted.lock().insert((pod, dir.clone()));
        context.host.directories.wake();

        fault_disk::host_path(context, &disk, &dir)
    }

    fn is_shared(&self, _context: &VolumeContext) -> bool {
        true
    }
}
