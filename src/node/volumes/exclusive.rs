//! `ReadWriteOncePod`: a volume is given to one pod of the node at a time.
//!
//! The holder has a marker file among its volumes. The marker survives restarts of the agent, and goes only when the pod's
//! containers are gone, even if its object was deleted by force earlier.

use super::{Host, VolumeError, place};
use std::fs;
use std::path::Path;

/// Acquires a PersistentVolume for the pod whose directory is `pod_dir`. Idempotent. Blocks.
pub(super) fn acquire(host: &Host, pod_dir: &Path, volume_uid: &str) -> Result<(), VolumeError> {
    // No volume of a pod has a name with a dot.
    let name = format!(".holds-{volume_uid}");
    let marker = place(pod_dir, &name);
    let _serialized = host.exclusive.lock();
    if marker.exists() {
        return Ok(());
    }
    let failed = |error: std::io::Error| VolumeError::io(&marker, error);
    marker.parent().map_or(Ok(()), fs::create_dir_all).map_err(failed)?;
    for other in fs::read_dir(pod_dir.parent().unwrap_or(pod_dir)).map_err(failed)? {
        if place(&other.map_err(failed)?.path(), &name).exists() {
            return Err(VolumeError(
                "volume uses the ReadWriteOncePod access mode and is already in use by another pod".to_owned(),
            ));
        }
    }
    fs::write(&marker, "").map_err(failed)
}
