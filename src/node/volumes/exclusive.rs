//! `ReadWriteOncePod`: a volume is given to one pod of the node at a time.
//!
//! The holder has a marker file among its volumes. The marker survives agent restarts and is removed only when the
//! pod's containers are gone, even if the Pod object was force-deleted earlier.

use crate::{NotReady, VolumeError, VolumeHost};
use raftsman_node_host::pod_volume_dir;
use std::fs;
use std::path::Path;

/// Acquires a PersistentVolume for the pod whose directory is `pod_dir`. Idempotent. Blocks.
pub(crate) fn acquire(host: &VolumeHost, pod_dir: &Path, volume_uid: &str) -> Result<(), VolumeError> {
    // Volume names cannot contain a dot, so this cannot collide.
    let name = format!(".holds-{volume_uid}");
    let marker = pod_volume_dir(pod_dir, &name);

    let _serialized = host.exclusive.lock();
    if marker.exists() {
        return Ok(());
    }

    let failed = |error: std::io::Error| VolumeError::io(&marker, error);
    marker.parent().map_or(Ok(()), fs::create_dir_all).map_err(failed)?;
    for other in fs::read_dir(pod_dir.parent().unwrap_or(pod_dir)).map_err(failed)? {
        if pod_volume_dir(&other.map_err(failed)?.path(), &name).exists() {
            return Err(NotReady::InExclusiveUse.into());
        }
    }

    fs::write(&marker, "").map_err(failed)
}
