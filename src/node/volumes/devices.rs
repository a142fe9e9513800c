//! `volumeDevices`: volumes that a container sees as devices.

use super::VolumeError;
use crate::spec::BoundDevice;
use k8s_openapi::api::core::v1::{Container, Pod};
use nix::sys::stat::{major, minor};
use raftsman_runtime::border::BlockDevice;
use std::collections::BTreeMap;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::PathBuf;

/// The container's devices; `places` are its pod's volumes on the host. Blocks.
///
/// # Errors
/// A volume is unknown, or no block device.
pub fn devices(
    pod: &Pod,
    container: &Container,
    places: &BTreeMap<String, PathBuf>,
) -> Result<Vec<BoundDevice>, VolumeError> {
    let declared = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let reads = |name: &str| {
        let mut claims = declared.clone().filter(|volume| volume.name == name);
        claims.any(|volume| volume.persistent_volume_claim.as_ref().and_then(|claim| claim.read_only) == Some(true))
    };
    let device = |device: &k8s_openapi::api::core::v1::VolumeDevice| {
        let name = &device.name;
        let source = places.get(name).ok_or_else(|| VolumeError(format!("volume {name:?} is not ready")))?;
        let found = std::fs::metadata(source).map_err(|error| VolumeError::io(source, error))?;
        if !found.file_type().is_block_device() {
            return Err(VolumeError(format!("volume {name:?} is no block device: mount it by volumeMounts")));
        }
        let device_id = found.rdev();
        let numbers =
            BlockDevice { major: major(device_id), minor: minor(device_id), read_only: reads(name), character: false };
        Ok(BoundDevice { source: source.clone(), target: PathBuf::from(&device.device_path), numbers })
    };
    container.volume_devices.iter().flatten().map(device).collect()
}
