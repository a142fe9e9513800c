//! The built-in provisioner's volumes: directories under the node's own data directory.

use super::{Content, Context, Volume, VolumeError};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path, PathBuf};

pub(super) struct LocalPath {
    pub handle: String,
}

/// The directory of a volume; its handle is one plain name.
pub(super) fn place(local: &Path, handle: &str) -> Option<PathBuf> {
    let mut parts = Path::new(handle).components();
    let plain = matches!(parts.next(), Some(Component::Normal(_))) && parts.next().is_none();
    plain.then(|| local.join(handle))
}

impl Volume for LocalPath {
    fn set_up(&self, context: &Context, _content: &Content) -> Result<PathBuf, VolumeError> {
        let dir = place(&context.host.local, &self.handle)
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

    fn is_shared(&self, _context: &Context) -> bool {
        true
    }
}
