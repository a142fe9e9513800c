//! Decides whether a pod's data would follow it to another node.

use super::{Owner, Rules, WaitReason, chooses_freeze, fencing_annotation, has_claim};
use crate::volumes::{HOSTNAME, LOCAL_PATH};
use k8s_openapi::api::core::v1::{NodeSelector, NodeSelectorRequirement, PersistentVolume, Pod, Volume};
use std::sync::Arc;

const NODE_NAME_FIELD: &str = "metadata.name";

/// Why the pod's replacement might not find its data on another node, if so. `bound_volume` looks up a claim by name.
///
/// [`WaitReason::UnboundClaim`] ranks last, because it is the only reason that can pass. For any other, freezing the pod
/// is of no use.
pub fn storage_wait(
    pod: &Pod,
    rules: Rules,
    bound_volume: impl Fn(&str) -> Option<Arc<PersistentVolume>>,
) -> Option<WaitReason> {
    if chooses_freeze(pod) || (rules == Rules::Level4 && fencing_annotation(pod).is_some()) {
        return None;
    }

    // A StatefulSet's replacement takes the pod's name, so the two cannot exist side by side.
    let is_scratch_only = matches!(Owner::of(pod), Some(Owner::StatefulSet)) && !has_claim(pod);
    let scratch =
        scratch_volume(pod).filter(|_| is_scratch_only).map(|name| WaitReason::ScratchVolume(name.to_owned()));

    let reasons = volumes(pod).filter_map(|volume| volume_wait(volume, &bound_volume)).chain(scratch);
    reasons.filter(|reason| rules.applies(reason)).min_by_key(|reason| match reason {
        WaitReason::LocalVolume(_) => 0,
        WaitReason::UnboundClaim => 2,
        _ => 1,
    })
}

/// The first volume that the pod can write and that is deleted with it.
pub fn scratch_volume(pod: &Pod) -> Option<&str> {
    volumes(pod).find(|volume| is_scratch(volume)).map(|volume| volume.name.as_str())
}

/// Whether a replacement provably runs only on the pod's own node, so that the pod may start there without masters. This
/// is not the opposite of [`storage_wait`], which also holds back pods that could run elsewhere. Selecting one host does not
/// tie a pod: its template may have been changed to another host since.
pub fn is_tied_to_node(pod: &Pod, bound_volume: impl Fn(&str) -> Option<Arc<PersistentVolume>>) -> bool {
    let is_local = |volume: &Volume| matches!(volume_wait(volume, &bound_volume), Some(WaitReason::LocalVolume(_)));

    matches!(Owner::of(pod), Some(Owner::DaemonSet)) || volumes(pod).any(is_local)
}

/// Whether a node fences a pod that started before fencing was on. Only a pod that can fail over gains by it.
pub fn fences_while_running(
    pod: &Pod,
    rules: Rules,
    bound_volume: impl Fn(&str) -> Option<Arc<PersistentVolume>>,
) -> bool {
    storage_wait(pod, rules, &bound_volume).is_none() && !is_tied_to_node(pod, &bound_volume)
}

pub(super) fn volumes(pod: &Pod) -> impl Iterator<Item = &Volume> {
    pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten())
}

fn is_scratch(volume: &Volume) -> bool {
    volume.empty_dir.is_some()
        || volume.ephemeral.is_some()
        || volume.csi.as_ref().is_some_and(|csi| csi.read_only != Some(true))
}

fn volume_wait(volume: &Volume, bound_volume: impl Fn(&str) -> Option<Arc<PersistentVolume>>) -> Option<WaitReason> {
    if let Some(claim) = &volume.persistent_volume_claim {
        return match bound_volume(&claim.claim_name) {
            Some(bound) => persistent_volume_wait(&volume.name, &bound),
            None => Some(WaitReason::UnboundClaim),
        };
    }

    if volume.host_path.is_some() {
        return Some(WaitReason::HostPath(volume.name.clone()));
    }

    let is_provided_anew = volume.config_map.is_some()
        || volume.secret.is_some()
        || volume.projected.is_some()
        || volume.downward_api.is_some()
        || volume.image.is_some()
        || volume.csi.is_some();
    let is_known = is_provided_anew || is_scratch(volume) || volume.nfs.is_some();

    (!is_known).then(|| WaitReason::UnknownVolume(volume.name.clone()))
}

fn persistent_volume_wait(name: &str, volume: &PersistentVolume) -> Option<WaitReason> {
    let Some(spec) = &volume.spec else {
        return Some(WaitReason::UnknownVolume(name.to_owned()));
    };

    let affinity = spec.node_affinity.as_ref().and_then(|affinity| affinity.required.as_ref());
    if affinity.is_some_and(names_one_host) {
        return Some(WaitReason::LocalVolume(name.to_owned()));
    }
    if spec.host_path.is_some() || spec.local.is_some() {
        return Some(WaitReason::HostPath(name.to_owned()));
    }

    let is_remote = spec.nfs.is_some() || spec.csi.as_ref().is_some_and(|csi| csi.driver != LOCAL_PATH);
    let follows_pod = is_remote && affinity.is_none_or(has_only_known_keys);

    (!follows_pod).then(|| WaitReason::UnknownVolume(name.to_owned()))
}

/// Whether a pod on another node might reach the volume's data. A host path may be a mount that all hosts share.
pub fn may_be_remote(volume: &PersistentVolume) -> bool {
    let csi = volume.spec.as_ref().and_then(|spec| spec.csi.as_ref());

    csi.is_none_or(|csi| csi.driver != LOCAL_PATH)
        && !matches!(persistent_volume_wait("", volume), Some(WaitReason::LocalVolume(_)))
}

fn names_one_host(selector: &NodeSelector) -> bool {
    let [term] = selector.node_selector_terms.as_slice() else {
        return false;
    };

    let selects_one_value = |requirements: &Option<Vec<NodeSelectorRequirement>>, key: &str| {
        requirements.iter().flatten().any(|requirement| {
            requirement.key == key && requirement.operator == "In" && requirement.values.iter().flatten().count() == 1
        })
    };

    selects_one_value(&term.match_expressions, HOSTNAME) || selects_one_value(&term.match_fields, NODE_NAME_FIELD)
}

/// Drivers for local disks name their node with a key of their own, and only the leader could tell how many nodes match
/// it. Cloud drivers have their own keys too, but these end in `zone` or `region`.
fn has_only_known_keys(selector: &NodeSelector) -> bool {
    let terms = selector.node_selector_terms.iter();
    let mut requirements = terms.flat_map(|term| term.match_expressions.iter().chain(&term.match_fields).flatten());

    requirements.all(|requirement| {
        let key = requirement.key.as_str();
        matches!(key, HOSTNAME | NODE_NAME_FIELD | "kubernetes.io/os" | "kubernetes.io/arch")
            || key.ends_with("/zone")
            || key.ends_with("/region")
    })
}
