//! `volumeDevices`: raw block volumes.

use crate::{InvalidVolume, NotReady, VolumeError};
use k8s_openapi::api::core::v1::{Container, Pod};
use nix::sys::stat::{major, minor};
use raftsman_runtime::interface::BlockDevice;
use std::collections::BTreeMap;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::PathBuf;

/// A `volumeDevice` resolved to a host path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BoundDevice {
    /// The path on the host.
    pub source: PathBuf,
    /// The path in the container.
    pub target: PathBuf,
    /// The device numbers.
    pub numbers: BlockDevice,
}

/// Resolves the container's devices. `volume_paths` holds the host paths of the pod's volumes. Blocks.
///
/// # Errors
///
/// A volume is unknown or is not a block device.
pub fn devices(
    pod: &Pod,
    container: &Container,
    volume_paths: &BTreeMap<String, PathBuf>,
) -> Result<Vec<BoundDevice>, VolumeError> {
    let declared = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let is_read_only = |name: &str| {
        let mut claims = declared.clone().filter(|volume| volume.name == name);
        claims.any(|volume| volume.persistent_volume_claim.as_ref().and_then(|claim| claim.read_only) == Some(true))
    };

    let device = |device: &k8s_openapi::api::core::v1::VolumeDevice| {
        let name = &device.name;
        let source = volume_paths.get(name).ok_or_else(|| NotReady::Device { volume: name.clone() })?;
        let node = std::fs::metadata(source).map_err(|error| VolumeError::io(source, error))?;
        if !node.file_type().is_block_device() {
            return Err(InvalidVolume::NotBlockDevice { volume: name.clone() }.into());
        }

        let device_id = node.rdev();
        let numbers = BlockDevice {
            major: major(device_id),
            minor: minor(device_id),
            read_only: is_read_only(name),
            character: false,
        };
        Ok(BoundDevice { source: source.clone(), target: PathBuf::from(&device.device_path), numbers })
    };

    container.volume_devices.iter().flatten().map(device).collect()
}
