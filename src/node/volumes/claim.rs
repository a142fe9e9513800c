//! `persistentVolumeClaim`: the volume that the claim is bound to.

use super::csi::{self, CsiVolume};
use super::host_path::HostPath;
use super::local::Local;
use super::local_path::LocalPath;
use super::nfs::Nfs;
use super::{Volume, VolumeError, names};
use crate::promise::has_begun;
use crate::tokens::Ask;
use crate::world::{World, claim_of};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod, Volume as Declared};
use raftsman_api::volumes::{LOCAL_PATH, directory_name, is_bound_to, is_owned_by, is_reachable_from};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Another pod of this node uses the claim's volume already: its files stay as they are.
pub(super) fn is_in_use(claim: &str, pod: &Pod, world: &World) -> bool {
    let mounts = |other: &Pod| {
        let mut volumes = other.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        volumes.any(|volume| claim_of(other, volume).is_some_and(|other| other == claim))
    };
    let over = |other: &Pod| other.status.as_ref().is_some_and(crate::plan::is_final);
    world.pods().any(|((namespace, _), other)| {
        pod.metadata.namespace.as_ref() == Some(namespace)
            && other.metadata.uid != pod.metadata.uid
            && has_begun(other)
            && !over(other)
            && mounts(other)
    })
}

type Bound = (Arc<PersistentVolumeClaim>, Arc<PersistentVolume>);

/// The claim that a volume of the pod names, if the pod may use it.
fn usable_claim<'a>(
    declared: &Declared,
    pod: &Pod,
    world: &'a World,
) -> Result<&'a Arc<PersistentVolumeClaim>, VolumeError> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let name = claim_of(pod, declared).unwrap_or_default();
    let claim = world
        .claim(namespace, &name)
        .ok_or_else(|| VolumeError(format!("persistentvolumeclaim {name:?} not found")))?;
    if declared.ephemeral.is_some() && !is_owned_by(claim, pod) {
        return Err(VolumeError(format!("PVC {namespace}/{name} was not created for this pod (pod is not owner)")));
    }
    Ok(claim)
}

fn phase(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.status.as_ref()?.phase.as_deref()
}

/// The claim that a volume of the pod names, and its volume. Both must confirm the binding.
fn bound(declared: &Declared, pod: &Pod, world: &World) -> Result<Bound, VolumeError> {
    let claim = usable_claim(declared, pod, world)?;
    let name = claim.metadata.name.as_deref().unwrap_or_default();
    let volume = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref());
    let volume = volume.filter(|volume| !volume.is_empty() && phase(claim) == Some("Bound"));
    let volume = volume.ok_or_else(|| VolumeError(format!("PersistentVolumeClaim {name:?} is not bound")))?;
    let found = world
        .volume(volume)
        .ok_or_else(|| VolumeError(format!("persistentvolume {volume:?} of claim {name:?} not found")))?;
    if !claim.metadata.uid.as_deref().is_some_and(|uid| is_bound_to(found, uid)) {
        return Err(VolumeError(format!(
            "persistentvolume {volume:?} is not bound to claim {name:?}: see its claimRef"
        )));
    }
    Ok((Arc::clone(claim), Arc::clone(found)))
}

/// The local-path directories that a pod uses.
pub(super) fn directories<'a>(pod: &'a Pod, world: &'a World) -> impl Iterator<Item = String> + 'a {
    let bound = volumes(pod, world).filter_map(|(_, (_, volume))| directory_name(&volume).map(str::to_owned));
    // A provisioned directory has the name of its volume, which a claim remembers after the volume was removed by force.
    let declared = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let claims = declared.filter_map(move |declared| usable_claim(declared, pod, world).ok());
    let lost = claims.filter(|claim| phase(claim) == Some("Lost"));
    bound.chain(lost.filter_map(|claim| claim.spec.as_ref()?.volume_name.clone()))
}

/// The UID of the PersistentVolume behind a volume of the pod, if only one pod may use it.
pub(super) fn exclusive_volume(declared: &Declared, pod: &Pod, world: &World) -> Option<String> {
    let (_, volume) = bound(declared, pod, world).ok()?;
    let exclusive = volume.spec.as_ref()?.access_modes.iter().flatten().any(|mode| mode == "ReadWriteOncePod");
    volume.metadata.uid.clone().filter(|_| exclusive)
}

/// The volume behind a claim.
pub(super) fn resolve(declared: &Declared, pod: &Pod, world: &World) -> Result<Box<dyn Volume>, VolumeError> {
    let (claim, volume) = bound(declared, pod, world)?;
    // A pod with `nodeName` bypasses the scheduler, and would find an empty directory instead of its data.
    let node = pod.spec.as_ref().and_then(|spec| world.node(spec.node_name.as_deref()?));
    if node.is_some_and(|node| !is_reachable_from(&volume, node)) {
        let name = volume.metadata.name.as_deref().unwrap_or_default();
        return Err(VolumeError(format!("this node does not match the nodeAffinity of persistentvolume {name:?}")));
    }
    let read_only = declared.persistent_volume_claim.as_ref().and_then(|source| source.read_only) == Some(true);
    let spec = volume.spec.clone().unwrap_or_default();
    if let Some(source) = spec.host_path {
        return Ok(Box::new(HostPath(source)));
    }
    if let Some(source) = spec.local {
        let block = spec.volume_mode.as_deref() == Some("Block");
        return Ok(Box::new(Local { path: source.path, block, options: spec.mount_options.unwrap_or_default() }));
    }
    if let Some(source) = spec.nfs {
        return Ok(Box::new(Nfs {
            server: source.server,
            path: source.path,
            read_only: read_only || source.read_only == Some(true),
            options: spec.mount_options.unwrap_or_default(),
        }));
    }
    if let Some(source) = spec.csi {
        if source.driver == LOCAL_PATH {
            return Ok(Box::new(LocalPath { handle: source.volume_handle }));
        }
        return Ok(Box::new(CsiVolume::persistent(&volume, &claim, read_only, world)?));
    }
    let json = serde_json::to_value(&spec).unwrap_or_default();
    let known = ["iscsi", "fc", "rbd", "cephfs", "flexVolume"];
    let kind = known.into_iter().find(|kind| json.get(kind).is_some()).unwrap_or("of this persistent volume");
    Err(VolumeError(format!("volume type {kind} is not supported")))
}

/// Volumes behind the claims that containers of the pod use.
fn volumes<'a>(pod: &'a Pod, world: &'a World) -> impl Iterator<Item = (&'a Declared, Bound)> {
    let used = names(pod);
    let declared = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let used = declared.filter(move |volume| used.contains(&volume.name));
    used.filter_map(move |declared| Some((declared, bound(declared, pod, world).ok()?)))
}

/// Something that the pod has to wait for before its volumes can be prepared, and that others are at: no fault of anybody's.
pub fn awaited(pod: &Pod, world: &World) -> Option<String> {
    volumes(pod, world).find_map(|(_, (_, volume))| {
        let own = volume.spec.as_ref()?.csi.as_ref()?.driver == LOCAL_PATH;
        if own { None } else { csi::awaited(&volume, world) }
    })
}

/// Drivers have given the pod volumes, or are to.
pub fn has_drivers(pod: &Pod, world: &World) -> bool {
    !of_drivers(pod, world).is_empty()
}

/// Tokens of the pod's service account that the drivers of its volumes want.
pub fn asks(pod: &Pod, world: &World) -> Vec<Ask> {
    let claimed =
        volumes(pod, world).filter_map(|(_, (_, volume))| Some(volume.spec.as_ref()?.csi.as_ref()?.driver.clone()));
    let declared = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let own = declared.filter_map(|volume| Some(volume.csi.as_ref()?.driver.clone()));
    let drivers: BTreeSet<String> = claimed.chain(own).collect();
    drivers.iter().filter_map(|name| world.driver(name)).flat_map(|driver| CsiVolume::asks(&driver.spec)).collect()
}

/// The pod's volumes that drivers have given it.
pub(super) fn of_drivers(pod: &Pod, world: &World) -> Vec<CsiVolume> {
    let claimed = volumes(pod, world).filter_map(|(declared, (claim, volume))| {
        volume.spec.as_ref()?.csi.as_ref().filter(|csi| csi.driver != LOCAL_PATH)?;
        let read_only = declared.persistent_volume_claim.as_ref().and_then(|source| source.read_only) == Some(true);
        CsiVolume::persistent(&volume, &claim, read_only, world).ok()
    });
    let used = names(pod);
    let declared = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let own = declared.filter(|volume| used.contains(&volume.name)).filter_map(|volume| {
        let source = volume.csi.as_ref()?;
        CsiVolume::own(source, &volume.name, pod, world).ok()
    });
    claimed.chain(own).collect()
}
