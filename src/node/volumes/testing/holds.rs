//! The part of a pod's volume setup that decides whether it may use its claims.

use crate::{VolumeError, VolumeHost, claim, holds};
use k8s_openapi::api::core::v1::Pod;
use parking_lot::RwLock;
use raftsman_node_objects::cache::{ObjectCache, claim_name};
use std::path::Path;

/// Resolves and holds the pod's claims as [`set_up`](crate::set_up) does, but mounts nothing.
///
/// # Errors
///
/// A claim is not bound, or an orphan holds its volume.
pub fn hold_claims(pod: &Pod, dir: &Path, host: &VolumeHost, cache: &RwLock<ObjectCache>) -> Result<(), VolumeError> {
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());

    for declared in volumes.filter(|declared| claim_name(pod, declared).is_some()) {
        let (claim, volume) = claim::binding(declared, pod, &cache.read())?;
        holds::acquire(host, dir, (&claim, &volume), cache)?;
    }
    Ok(())
}
