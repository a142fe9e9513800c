//! The built-in provisioner's volumes: directories under the node's own data directory.

use super::{Content, Volume, VolumeContext, VolumeError};
use raftsman_api::volumes::DIRECTORY_CREATED;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path, PathBuf};

pub(super) struct LocalPath {
    pub volume_name: String,
    pub handle: String,
    /// The API records that the directory has existed, so a missing one means lost data.
    pub was_created: bool,
}

/// Returns a volume's directory, or `None` unless its handle is a single path component.
pub(super) fn volume_dir(root: &Path, handle: &str) -> Option<PathBuf> {
    let mut parts = Path::new(handle).components();
    let is_plain_name = matches!(parts.next(), Some(Component::Normal(_))) && parts.next().is_none();
    is_plain_name.then(|| root.join(handle))
}

impl Volume for LocalPath {
    fn set_up(&self, context: &VolumeContext, _content: &Content) -> Result<PathBuf, VolumeError> {
        let dir = volume_dir(&context.host.local_path_dir, &self.handle)
            .ok_or_else(|| VolumeError(format!("volumeHandle {:?} is not a plain name", self.handle)))?;
        if context.host.directories.is_being_deleted(&self.handle) {
            return Err(VolumeError(format!("directory {} is being deleted", dir.display())));
        }

        let failed = |error: std::io::Error| VolumeError::io(&dir, error);
        if dir.try_exists().map_err(failed)? {
            return Ok(dir);
        }

        if self.was_created {
            return Err(VolumeError(format!(
                "directory {path} of persistentvolume {name} is missing; mount its disk or restore it, or accept the \
                 loss and start with an empty volume: kubectl annotate pv {name} {DIRECTORY_CREATED}-",
                path = dir.display(),
                name = self.volume_name,
            )));
        }

        fs::create_dir_all(&dir).map_err(failed)?;
        fs::set_permissions(&dir, fs::Permissions::from_mode(0o777)).map_err(failed)?;

        // The directory must survive a power failure once the API records it.
        for directory in dir.ancestors().take(3) {
            fs::File::open(directory).and_then(|file| file.sync_all()).map_err(failed)?;
        }
        context.host.directories.wake();

        Ok(dir)
    }

    fn is_shared(&self, _context: &VolumeContext) -> bool {
        true
    }
}
