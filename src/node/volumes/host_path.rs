//! `hostPath` volumes: a file or directory of the host.
//!
//! Mirrors Kubernetes' `pkg/volume/hostpath/host_path.go`.

use crate::log_paths::remap_log_path;
use crate::{Content, HostError, InvalidVolume, Volume, VolumeContext, VolumeError};
use k8s_openapi::api::core::v1::HostPathVolumeSource;
use std::fs;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::{Path, PathBuf};

pub(crate) struct HostPath(pub HostPathVolumeSource);

fn create_file(path: &Path) -> std::io::Result<()> {
    fs::OpenOptions::new().create(true).append(true).open(path)?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o644))
}

fn create_dir(path: &Path) -> std::io::Result<()> {
    fs::create_dir_all(path)?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o755))
}

impl Volume for HostPath {
    fn set_up(&self, context: &VolumeContext, _content: &Content) -> Result<PathBuf, VolumeError> {
        let host = &context.host;
        let path = Path::new(&self.0.path);
        let log_path = host.log_dir.as_ref().and_then(|log_dir| remap_log_path(path, log_dir));
        let path = log_path.unwrap_or_else(|| host.kubelet.remap(path));

        let kind = self.0.type_.as_deref().unwrap_or_default();
        let result = match kind {
            "DirectoryOrCreate" if !path.exists() => create_dir(&path),
            "FileOrCreate" if !path.exists() => create_file(&path),
            // As container engines do for a bind mount without a type.
            "" if !path.exists() => create_dir(&path),
            _ => Ok(()),
        };
        result.map_err(|error| VolumeError::io(&path, error))?;

        let type_error = |expected| VolumeError::from(HostError::WrongFileType { path: path.clone(), expected });
        let actual = fs::metadata(&path).map(|meta| meta.file_type());
        let is = |test: fn(&fs::FileType) -> bool| actual.as_ref().is_ok_and(test);
        match kind {
            "" => {}
            "Directory" | "DirectoryOrCreate" if !is(fs::FileType::is_dir) => {
                return Err(type_error("directory"));
            }
            "File" | "FileOrCreate" if !is(fs::FileType::is_file) => return Err(type_error("file")),
            "Socket" if !is(|kind| kind.is_socket()) => return Err(type_error("socket file")),
            "CharDevice" if !is(|kind| kind.is_char_device()) => {
                return Err(type_error("character device"));
            }
            "BlockDevice" if !is(|kind| kind.is_block_device()) => {
                return Err(type_error("block device"));
            }
            "Directory" | "DirectoryOrCreate" | "File" | "FileOrCreate" | "Socket" | "CharDevice" | "BlockDevice" => {}
            other => return Err(InvalidVolume::HostPathType { kind: other.to_owned() }.into()),
        }

        Ok(path)
    }
}
