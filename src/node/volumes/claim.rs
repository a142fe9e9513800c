//! `persistentVolumeClaim`: resolves a claim to its bound volume.

use crate::credentials::TokenRequest;
use crate::csi::CsiVolume;
use crate::host_path::HostPath;
use crate::local::Local;
use crate::local_path::LocalPath;
use crate::nfs::Nfs;
use crate::replicated::Replicated;
use crate::{InvalidVolume, MissingObject, NotReady, Volume, VolumeError, VolumeHost, csi, used_volume_names};
use k8s_openapi::api::core::v1::{
    Container, PersistentVolume, PersistentVolumeClaim, Pod, PodStatus, Volume as ApiVolume,
};
use raftsman_api::replicated;
use raftsman_api::volumes::{
    LOCAL_PATH, directory_name, is_bound_to, is_built_in, is_owned_by, is_reachable_from, was_directory_created,
};
use raftsman_node_objects::cache::{ObjectCache, claim_name};
use raftsman_node_objects::pod::is_terminal;
use std::collections::BTreeSet;
use std::sync::Arc;

const GROUP_ANNOTATION: &str = "pv.beta.kubernetes.io/gid";

/// Whether another pod on this node already uses the claim, in which case its files are left unchanged.
pub(crate) fn is_in_use(claim: &str, pod: &Pod, cache: &ObjectCache) -> bool {
    let mounts = |other: &Pod| {
        let mut volumes = other.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        volumes.any(|volume| claim_name(other, volume).is_some_and(|other| other == claim))
    };
    let is_finished = |other: &Pod| other.status.as_ref().is_some_and(is_terminal);

    cache.pods().any(|((namespace, _), other)| {
        pod.metadata.namespace.as_ref() == Some(namespace)
            && other.metadata.uid != pod.metadata.uid
            && other.status.as_ref().is_some_and(has_run_container)
            && !is_finished(other)
            && mounts(other)
    })
}

/// A pod that the node has only accepted may still be waiting for the volume.
fn has_run_container(status: &PodStatus) -> bool {
    let containers = [&status.init_container_statuses, &status.container_statuses];
    let has_id = containers.into_iter().flatten().flatten().any(|container| container.container_id.is_some());

    has_id || status.phase.as_deref() == Some("Running")
}

type Binding = (Arc<PersistentVolumeClaim>, Arc<PersistentVolume>);

/// Returns the claim that a pod volume refers to, if the pod may use it.
fn usable_claim<'a>(
    declared: &ApiVolume,
    pod: &Pod,
    cache: &'a ObjectCache,
) -> Result<&'a Arc<PersistentVolumeClaim>, VolumeError> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let name = claim_name(pod, declared).unwrap_or_default();
    let claim = cache.claim(namespace, &name).ok_or_else(|| MissingObject::Claim { name: name.to_string() })?;

    if declared.ephemeral.is_some() && !is_owned_by(claim, pod) {
        return Err(InvalidVolume::ClaimOwner { namespace: namespace.to_owned(), name: name.to_string() }.into());
    }

    Ok(claim)
}

fn phase(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.status.as_ref()?.phase.as_deref()
}

/// Returns the claim that a pod volume refers to, and its PersistentVolume. Both must confirm the binding.
pub(crate) fn binding(declared: &ApiVolume, pod: &Pod, cache: &ObjectCache) -> Result<Binding, VolumeError> {
    let claim = usable_claim(declared, pod, cache)?;
    let name = claim.metadata.name.as_deref().unwrap_or_default();

    let volume = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref());
    let volume = volume.filter(|volume| !volume.is_empty() && phase(claim) == Some("Bound"));
    let volume = volume.ok_or_else(|| NotReady::Unbound { claim: name.to_owned() })?;

    let persistent_volume = cache
        .volume(volume)
        .ok_or_else(|| MissingObject::PersistentVolume { name: volume.to_owned(), claim: name.to_owned() })?;
    if !claim.metadata.uid.as_deref().is_some_and(|uid| is_bound_to(persistent_volume, uid)) {
        return Err(InvalidVolume::ClaimRef { volume: volume.to_owned(), claim: name.to_owned() }.into());
    }

    Ok((Arc::clone(claim), Arc::clone(persistent_volume)))
}

/// The PersistentVolume behind a volume of the pod, if it has one.
pub(crate) fn bound_volume(declared: &ApiVolume, pod: &Pod, cache: &ObjectCache) -> Option<Arc<PersistentVolume>> {
    binding(declared, pod, cache).ok().map(|(_, volume)| volume)
}

/// The local-path directories that a pod uses.
pub(crate) fn directories<'a>(pod: &'a Pod, cache: &'a ObjectCache) -> impl Iterator<Item = String> + 'a {
    let bound = bound_volumes(pod, cache).filter_map(|(_, (_, volume))| directory_name(&volume).map(str::to_owned));
    // A provisioned directory has the name of its volume, which a claim remembers after the volume was removed by force.
    let declared = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let claims = declared.filter_map(move |declared| usable_claim(declared, pod, cache).ok());
    let lost = claims.filter(|claim| phase(claim) == Some("Lost"));
    bound.chain(lost.filter_map(|claim| claim.spec.as_ref()?.volume_name.clone()))
}

/// The UID of the PersistentVolume behind a volume of the pod, if only one pod may use it.
pub(crate) fn exclusive_volume(declared: &ApiVolume, pod: &Pod, cache: &ObjectCache) -> Option<String> {
    let volume = bound_volume(declared, pod, cache)?;
    let exclusive = volume.spec.as_ref()?.access_modes.iter().flatten().any(|mode| mode == "ReadWriteOncePod");
    volume.metadata.uid.clone().filter(|_| exclusive)
}

/// A raw block volume belongs in `volumeDevices`, any other in `volumeMounts`. The message is the kubelet's.
///
/// A pod that has started is exempt. Its volumes are set up again after each restart of the agent, and a failure would keep
/// its containers from restarting. Release 0.2.0 started privileged containers that mount a raw block volume.
fn check_volume_mode(name: &str, pod: &Pod, block: bool) -> Result<(), VolumeError> {
    let has_run = pod.status.as_ref().is_some_and(|status| {
        let mut containers = status.init_container_statuses.iter().chain(&status.container_statuses).flatten();
        status.phase.as_deref() == Some("Running") || containers.any(|container| container.container_id.is_some())
    });
    let Some(spec) = pod.spec.as_ref().filter(|_| !has_run) else { return Ok(()) };

    let is_misplaced = |container: &Container| {
        if block {
            container.volume_mounts.iter().flatten().any(|mount| mount.name == name)
        } else {
            container.volume_devices.iter().flatten().any(|device| device.name == name)
        }
    };
    if !spec.init_containers.iter().flatten().chain(&spec.containers).any(is_misplaced) {
        return Ok(());
    }
    let (mode, field) = if block { ("Block", "volumeMounts") } else { ("Filesystem", "volumeDevices") };
    Err(InvalidVolume::VolumeMode { volume: name.to_owned(), mode, field }.into())
}

/// Returns the plugin for the volume bound to a claim.
pub(crate) fn resolve(declared: &ApiVolume, pod: &Pod, cache: &ObjectCache) -> Result<Box<dyn Volume>, VolumeError> {
    let (claim, volume) = binding(declared, pod, cache)?;

    // A pod with `nodeName` bypasses the scheduler, and would find an empty directory instead of its data.
    let node = pod.spec.as_ref().and_then(|spec| cache.node(spec.node_name.as_deref()?));
    if node.is_some_and(|node| !is_reachable_from(&volume, node)) {
        let name = volume.metadata.name.as_deref().unwrap_or_default();
        return Err(InvalidVolume::NodeAffinity { volume: name.to_owned() }.into());
    }

    let read_only = declared.persistent_volume_claim.as_ref().and_then(|source| source.read_only) == Some(true);
    let spec = volume.spec.clone().unwrap_or_default();
    let block = spec.volume_mode.as_deref() == Some("Block");
    check_volume_mode(&declared.name, pod, block)?;

    if let Some(source) = spec.host_path {
        return Ok(Box::new(HostPath(source)));
    }

    if let Some(source) = spec.local {
        let options = spec.mount_options.unwrap_or_default();
        return Ok(Box::new(Local { path: source.path, block, fs_type: source.fs_type, read_only, options }));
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
            return Ok(Box::new(LocalPath {
                volume_name: volume.metadata.name.clone().unwrap_or_default(),
                handle: source.volume_handle,
                was_created: was_directory_created(&volume),
            }));
        }
        if source.driver == replicated::DRIVER && !block {
            return Ok(Box::new(Replicated::new(volume)?));
        }
        return Ok(Box::new(CsiVolume::persistent(&volume, &claim, read_only, cache)?));
    }

    let json = serde_json::to_value(&spec).unwrap_or_default();
    let known = ["iscsi", "fc", "rbd", "cephfs", "flexVolume"];
    let kind = known.into_iter().find(|kind| json.get(kind).is_some()).unwrap_or("of this persistent volume");
    Err(InvalidVolume::Type { kind: kind.to_owned() }.into())
}

/// Returns the bindings of the claims that the pod's containers use.
fn bound_volumes<'a>(pod: &'a Pod, cache: &'a ObjectCache) -> impl Iterator<Item = (&'a ApiVolume, Binding)> {
    let used = used_volume_names(pod);
    let declared = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let used = declared.filter(move |volume| used.contains(&volume.name));
    used.filter_map(move |declared| Some((declared, binding(declared, pod, cache).ok()?)))
}

/// The groups that the pod's PersistentVolumes give its containers. As in the kubelet, an invalid one is ignored.
pub fn volume_groups(pod: &Pod, cache: &ObjectCache) -> BTreeSet<u32> {
    let group = |volume: &PersistentVolume| volume.metadata.annotations.as_ref()?.get(GROUP_ANNOTATION)?.parse().ok();

    bound_volumes(pod, cache).filter_map(|(_, (_, volume))| group(&volume)).collect()
}

/// Describes what another component must finish before the pod's volumes can be set up. This is not an error.
pub fn waiting_for(pod: &Pod, cache: &ObjectCache) -> Option<String> {
    bound_volumes(pod, cache).find_map(|(_, (_, volume))| {
        let driver = &volume.spec.as_ref()?.csi.as_ref()?.driver;
        if is_built_in(driver) { None } else { csi::pending_attachment(&volume, cache) }
    })
}

/// Whether a volume of the pod is a replicated one. It is mounted even if no container uses it, because the masters count on
/// its lease.
pub(crate) fn is_replicated(declared: &ApiVolume, pod: &Pod, cache: &ObjectCache) -> bool {
    bound_volume(declared, pod, cache).is_some_and(|volume| replicated::group_name(&volume).is_some())
}

impl VolumeHost {
    /// Like [`waiting_for`], for the orders to attach the pod's replicated volumes.
    pub fn awaited_attachment(&self, pod: &Pod, cache: &ObjectCache) -> Option<String> {
        let manager = self.replicated.as_ref()?;
        let uid = pod.metadata.uid.as_deref()?;

        let declared = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        let mut volumes = declared.filter_map(|declared| bound_volume(declared, pod, cache));
        let name = volumes.find(|volume| manager.awaits_order(volume, uid))?.metadata.name.clone()?;

        Some(format!("waiting for replicated volume {name} to be attached to this node"))
    }
}

/// Whether the pod has volumes provided by CSI drivers.
pub fn has_csi_volumes(pod: &Pod, cache: &ObjectCache) -> bool {
    !csi_volumes(pod, cache).is_empty()
}

/// Whether the pod has a volume whose driver has volume fencing.
pub fn has_fenceable_volumes(pod: &Pod, cache: &ObjectCache) -> bool {
    csi_volumes(pod, cache).iter().any(|volume| volume.fencing_enabled)
}

/// Returns the service account tokens that the CSI drivers of the pod's volumes request.
pub fn token_requests(pod: &Pod, cache: &ObjectCache) -> Vec<TokenRequest> {
    let claimed = bound_volumes(pod, cache)
        .filter_map(|(_, (_, volume))| Some(volume.spec.as_ref()?.csi.as_ref()?.driver.clone()));
    let declared = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let inline = declared.filter_map(|volume| Some(volume.csi.as_ref()?.driver.clone()));
    let drivers: BTreeSet<String> = claimed.chain(inline).collect();
    drivers
        .iter()
        .filter_map(|name| cache.driver(name))
        .flat_map(|driver| CsiVolume::token_requests(&driver.spec))
        .collect()
}

/// Returns the pod's CSI volumes, both persistent and inline.
pub(crate) fn csi_volumes(pod: &Pod, cache: &ObjectCache) -> Vec<CsiVolume> {
    let claimed = bound_volumes(pod, cache).filter_map(|(declared, (claim, volume))| {
        volume.spec.as_ref()?.csi.as_ref().filter(|csi| !is_built_in(&csi.driver))?;
        let read_only = declared.persistent_volume_claim.as_ref().and_then(|source| source.read_only) == Some(true);
        CsiVolume::persistent(&volume, &claim, read_only, cache).ok()
    });

    let used = used_volume_names(pod);
    let declared = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let inline = declared.filter(|volume| used.contains(&volume.name)).filter_map(|volume| {
        let source = volume.csi.as_ref()?;
        CsiVolume::inline(source, &volume.name, pod, cache).ok()
    });

    claimed.chain(inline).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_a_started_pod_may_mount_a_block_volume() {
        let check = |status: serde_json::Value| {
            let mounts = json!([{ "name": "d", "mountPath": "/d" }]);
            let container = json!({ "name": "c", "securityContext": { "privileged": true }, "volumeMounts": mounts });
            let pod = json!({ "spec": { "containers": [container] }, "status": status });

            check_volume_mode("d", &serde_json::from_value(pod).unwrap(), true).map_err(|error| error.to_string())
        };

        let error = check(json!({ "phase": "Pending" })).unwrap_err();
        assert_eq!(error, "volume d has volumeMode Block, but is specified in volumeMounts");

        let init = json!([{ "name": "init", "containerID": "raftsman://1" }]);
        assert_eq!(check(json!({ "phase": "Pending", "initContainerStatuses": init })), Ok(()));
        assert_eq!(check(json!({ "phase": "Running" })), Ok(()));
    }
}
