//! The device nodes of a container. Each is a copy, so that a container's `chmod` or `chown` changes nothing on the host.

use crate::{DeviceError, EditError};
use nix::mount::{MsFlags, mount};
use nix::sys::stat::{Mode, SFlag, major, makedev, minor, mknod};
use raftsman_node_host::pod_volume_dir;
use raftsman_runtime::interface::BlockDevice;
use serde::Deserialize;
use std::fs::{self, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

/// A tmpfs among the pod's volumes, whose names contain no dot. The runtime unmounts it with them.
const NODE_DIR: &str = ".devices";
/// For a device that has no node on the host, as in runc.
const DEFAULT_MODE: u32 = 0o666;

/// An entry of a CDI spec's `deviceNodes`.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct NodeSpec {
    pub path: PathBuf,
    pub host_path: Option<PathBuf>,
    pub permissions: Option<String>,
    pub r#type: Option<String>,
    pub major: Option<u64>,
    pub minor: Option<u64>,
    pub file_mode: Option<u32>,
    pub uid: Option<u32>,
    pub gid: Option<u32>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct DeviceNode {
    /// In the container.
    pub path: PathBuf,
    pub device: BlockDevice,
    mode: u32,
    owner: (u32, u32),
}

/// What tells one device from another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct DeviceId {
    character: bool,
    major: u64,
    minor: u64,
}

fn identify(file: &Metadata) -> Option<DeviceId> {
    let kind = file.file_type();
    let is_device = kind.is_char_device() || kind.is_block_device();
    is_device.then(|| DeviceId {
        character: kind.is_char_device(),
        major: major(file.rdev()),
        minor: minor(file.rdev()),
    })
}

impl NodeSpec {
    pub fn source(&self) -> &Path {
        self.host_path.as_ref().filter(|path| !path.as_os_str().is_empty()).unwrap_or(&self.path)
    }

    /// `None` for a FIFO. Numbers in the spec take precedence, because the host may have another device at that path. Blocks.
    pub fn resolve(&self) -> Result<Option<DeviceNode>, DeviceError> {
        let source = self.source();
        let (identity, on_host) = match (self.r#type.as_deref(), self.major, fs::metadata(source)) {
            (Some(kind @ ("b" | "c" | "u")), Some(major @ 1..), on_host) => {
                (DeviceId { character: kind != "b", major, minor: self.minor.unwrap_or(0) }, on_host.ok())
            }
            (.., Err(error)) => return Err(DeviceError::io(source, error)),
            (.., Ok(file)) if file.file_type().is_fifo() => return Ok(None),
            (.., Ok(file)) => {
                let identity = identify(&file).ok_or_else(|| EditError::NotDeviceNode { path: source.to_owned() })?;
                (identity, Some(file))
            }
        };

        let on_host = on_host.filter(|file| identify(file) == Some(identity));
        let (mode, uid, gid) = on_host.map_or((DEFAULT_MODE, 0, 0), |file| (file.mode(), file.uid(), file.gid()));
        let read_only = self.permissions.as_deref().is_some_and(|given| !given.is_empty() && !given.contains('w'));
        let DeviceId { character, major, minor } = identity;

        Ok(Some(DeviceNode {
            path: self.path.clone(),
            device: BlockDevice { major, minor, read_only, character },
            mode: self.file_mode.unwrap_or(mode) & 0o777,
            owner: (self.uid.unwrap_or(uid), self.gid.unwrap_or(gid)),
        }))
    }
}

impl DeviceNode {
    /// Creates the node under the pod's directory, replacing any of that name, and returns its path.
    pub fn create(&self, pod_dir: &Path, name: &str) -> io::Result<PathBuf> {
        let dir = pod_volume_dir(pod_dir, NODE_DIR);
        if !raftsman_sys::is_mount_point(&dir) {
            fs::create_dir_all(&dir)?;
            // The file system of the pod's directory may be mounted with `nodev`.
            let flags = MsFlags::MS_NOSUID | MsFlags::MS_NOEXEC;
            mount(Some("tmpfs"), &dir, Some("tmpfs"), flags, Some("mode=700,size=4k"))?;
        }

        let path = dir.join(name);
        let BlockDevice { major, minor, character, .. } = self.device;
        let _ = fs::remove_file(&path);
        mknod(&path, if character { SFlag::S_IFCHR } else { SFlag::S_IFBLK }, Mode::empty(), makedev(major, minor))?;
        chown(&path, Some(self.owner.0), Some(self.owner.1))?;
        fs::set_permissions(&path, Permissions::from_mode(self.mode))?;

        Ok(path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn resolve(spec: Value) -> Result<DeviceNode, DeviceError> {
        serde_json::from_value::<NodeSpec>(spec).unwrap().resolve().map(Option::unwrap)
    }

    #[test]
    fn numbers_in_the_spec_take_precedence_over_the_host() {
        let minor_of = |spec| resolve(spec).map(|node| node.device.minor).map_err(|error| error.to_string());
        assert_eq!(minor_of(json!({"path": "/dev/null"})), Ok(3));
        assert_eq!(minor_of(json!({"path": "/dev/null", "type": "c", "major": 1, "minor": 5})), Ok(5));
        assert_eq!(minor_of(json!({"path": "/absent", "type": "b", "major": 1})), Ok(0));
        assert!(minor_of(json!({"path": "/absent", "type": "b"})).unwrap_err().starts_with("/absent: No such file"));
        assert_eq!(minor_of(json!({"path": "/"})), Err("/: not a device node".to_owned()));
    }

    #[test]
    fn node_is_a_usable_copy_with_its_own_mode() {
        let pod = tempfile::tempdir().unwrap();
        let node = resolve(json!({"path": "/dev/x", "hostPath": "/dev/null", "fileMode": 0o640, "gid": 44})).unwrap();
        node.create(pod.path(), "main.0").unwrap();
        let path = node.create(pod.path(), "main.0").unwrap();
        let file = fs::metadata(&path);
        let written = fs::write(&path, "x");
        raftsman_sys::unmount_below(&[pod.path()]).unwrap();
        let file = file.unwrap();
        assert_eq!(identify(&file), Some(DeviceId { character: true, major: 1, minor: 3 }));
        assert_eq!((file.mode() & 0o777, file.gid()), (0o640, 44));
        assert!(written.is_ok());
    }
}
