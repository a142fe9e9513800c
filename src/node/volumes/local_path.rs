//! The built-in provisioner's volumes: directories under the node's own data directory.

use super::{Content, Volume, VolumeContext, VolumeError};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path, PathBuf};

pub(super) struct LocalPath {
    pub handle: String,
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
        if !dir.exists() {
            fs::create_dir_all(&dir).map_err(|error| VolumeError::io(&dir, error))?;
            fs::set_permissions(&dir, fs::Permissions::from_mode(0o777))
                .map_err(|error| VolumeError::io(&dir, error))?;
        }
        Ok(dir)
    }

    fn is_shared(&self, _context: &VolumeContext) -> bool {
        true
    }
}
