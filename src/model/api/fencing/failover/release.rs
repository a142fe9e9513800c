//! Decides whether the leader may release a pod with an identity by itself when its node is lost.
//!
//! Freezing stops a pod's processes, but not the writes that its node's kernel has queued for network storage. They
//! arrive when the network heals, after the replacement's, unless a detach has revoked the node's access.

use super::{LeaseSource, Rules, WaitReason, chooses_freeze, has_started, storage_wait};
use crate::fencing::{FencingPolicy, has_grant};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeSpec, Pod, PodSpec, Volume};
use raftsman_config::FencingMode;
use std::sync::Arc;

/// The pod condition that says whether a pod with an identity fails over, or why not.
pub const PROTECTED_CONDITION: &str = "raftsman.io/Protected";

/// What a leader can look up about one pod's storage.
pub trait StorageLookup {
    fn bound_volume(&self, claim: &str) -> Option<Arc<PersistentVolume>>;

    /// Whether the CSI driver's volumes are attached to nodes.
    fn driver_attaches(&self, driver: &str) -> bool;
}

/// Why the pod is not released when its node is lost, if so. `policy` is what the pod's Node declares, and `mode` is the
/// leader's `timing.fencing`.
pub fn release_wait(
    pod: &Pod,
    policy: FencingPolicy,
    mode: FencingMode,
    rules: Rules,
    storage: &impl StorageLookup,
) -> Option<WaitReason> {
    if let Some(reason) = storage_wait(pod, rules, |claim| storage.bound_volume(claim)) {
        return Some(reason);
    }
    if let Some(volume) = unrevocable_volume(pod, mode, storage) {
        return Some(WaitReason::UnrevocableVolume(volume.to_owned()));
    }

    // Such a pod needs no master to run, so it is fenced with any number of masters, and from its start.
    if LeaseSource::of(pod, |claim| storage.bound_volume(claim)) == LeaseSource::Volumes {
        let policy = FencingPolicy { freeze: mode != FencingMode::Kubernetes, ..policy };
        return (!policy.fences(pod)).then_some(WaitReason::FencingDisabled);
    }

    if !policy.fences(pod) {
        return Some(WaitReason::FencingDisabled);
    }

    (has_started(pod) && !has_grant(pod)).then_some(WaitReason::StartedUnfenced)
}

/// The first volume that the pod's node could still write after a replacement has mounted it. `None` also if the user has
/// chosen `freeze`, for the pod or for the cluster.
pub fn unrevocable_volume<'a>(pod: &'a Pod, mode: FencingMode, storage: &impl StorageLookup) -> Option<&'a str> {
    let is_accepted = mode == FencingMode::Freeze || chooses_freeze(pod);
    let may_have_written = has_started(pod) || has_grant(pod);
    if is_accepted || !may_have_written {
        return None;
    }

    let spec = pod.spec.as_ref()?;
    let mut writable = spec.volumes.iter().flatten().filter(|volume| !is_mounted_read_only(spec, &volume.name));

    writable.find(|volume| is_unrevocable(volume, storage)).map(|volume| volume.name.as_str())
}

/// False for a volume without mounts, which may be a raw block device.
fn is_mounted_read_only(spec: &PodSpec, volume: &str) -> bool {
    let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let ephemeral_mounts = spec.ephemeral_containers.iter().flatten().map(|container| &container.volume_mounts);

    let all_mounts = containers.map(|container| &container.volume_mounts).chain(ephemeral_mounts).flatten().flatten();
    let mut mounts = all_mounts.filter(|mount| mount.name == volume).peekable();

    mounts.peek().is_some() && mounts.all(|mount| mount.read_only == Some(true))
}

/// A generic ephemeral volume does not count, because a replacement gets a new one.
fn is_unrevocable(volume: &Volume, storage: &impl StorageLookup) -> bool {
    if let Some(claim) = &volume.persistent_volume_claim {
        let bound = storage.bound_volume(&claim.claim_name);
        let spec = bound.as_ref().and_then(|volume| volume.spec.as_ref());

        return claim.read_only != Some(true) && spec.is_some_and(|spec| moves_without_detach(spec, storage));
    }

    volume.nfs.as_ref().is_some_and(|nfs| nfs.read_only != Some(true))
        || volume.csi.as_ref().is_some_and(|csi| csi.read_only != Some(true))
}

/// Whether another node can write the volume while the lost one still has access.
fn moves_without_detach(volume: &PersistentVolumeSpec, storage: &impl StorageLookup) -> bool {
    let Some(csi) = &volume.csi else {
        return volume.nfs.is_some();
    };

    let is_shared = volume.access_modes.iter().flatten().any(|mode| mode.ends_with("Many"));
    is_shared || !storage.driver_attaches(&csi.driver)
}
