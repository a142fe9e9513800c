//! One volume: whose it is, and what becomes of it when its claim is gone.

use super::claim_of;
use super::directory::{self, Reclaim};
use super::provision::is_directory;
use crate::fencing::{OUT_OF_SERVICE, is_ready};
use crate::objects::{self, NODES};
use crate::{Action, Key, Now, Plan, patch};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, PersistentVolumeStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use raftsman_api::volumes::{
    DELETE_ORDER, PROVISIONED_BY, RECYCLE_EPOCH, RECYCLE_PREDATES_RESTORE, SCRUBBED_BY, VOLUME_PROTECTION,
    is_reachable_from, recycle_epoch,
};
use raftsman_state::{Object, View};
use serde_json::{Value, json};
use std::time::Duration;

/// While no node is ready that could scrub a volume, they are looked at this often.
const NO_NODE: Duration = Duration::from_secs(30);

/// What a volume is to its claim.
#[derive(PartialEq)]
enum Held {
    /// Nobody's.
    Free,
    /// A claim names it, or is about to.
    Kept,
    /// Its claim is gone.
    Released,
    /// Its claim was bound to another volume.
    Superseded,
}

fn held(view: &View, object: &Object, volume: &PersistentVolume) -> Held {
    let reference = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
    let uid = reference.and_then(|reference| reference.uid.as_deref()).filter(|uid| !uid.is_empty());
    let (Some(key), Some(uid)) = (claim_of(volume), uid) else {
        return Held::Free;
    };
    match objects::get::<PersistentVolumeClaim>(view, &key) {
        Some((claim, typed)) if *claim.meta.uid == *uid => match super::volume_of(&typed) {
            Some(other) if other != object.key => Held::Superseded,
            _ => Held::Kept,
        },
        _ => Held::Released,
    }
}

/// Somebody outside has made it.
fn is_provisioned(volume: &PersistentVolume) -> bool {
    let by = volume.metadata.annotations.as_ref().and_then(|all| all.get(PROVISIONED_BY));
    by.is_some_and(|by| !by.is_empty() && !by.starts_with("kubernetes.io/"))
}

/// A node can remove what is on it.
fn can_be_scrubbed(volume: &PersistentVolume) -> bool {
    volume.spec.as_ref().is_some_and(|spec| spec.host_path.is_some() || spec.nfs.is_some())
}

/// A node that will not touch a volume again, as far as anybody can know: somebody has said that it is down.
pub(super) fn is_down(node: &Node) -> bool {
    let mut taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    !is_ready(node) && taints.any(|taint| taint.key == OUT_OF_SERVICE)
}

/// The node that is to remove what is on a volume; `Some(None)`: one was told to, `None`: there is none.
fn scrubber(view: &View, volume: &PersistentVolume) -> Option<Option<String>> {
    let nodes = || {
        let all = view.list(&NODES, None).filter_map(|node| Some((node, objects::decode::<Node>(node)?)));
        all.filter(|(_, node)| is_ready(node) && is_reachable_from(volume, node))
    };
    let chosen = volume.metadata.annotations.as_ref().and_then(|all| all.get(SCRUBBED_BY));
    let chosen = chosen.and_then(|chosen| objects::get::<Node>(view, &Key::new(&NODES, "", chosen)));
    // One that is silent may still be at it, and would go on when the volume is the next claim's already.
    if chosen.is_some_and(|(_, node)| !is_down(&node)) {
        return Some(None);
    }
    nodes().next().map(|(node, _)| Some(node.key.name().to_owned()))
}

fn annotate(object: &Object, key: &str, value: Option<String>) -> Action {
    Action::patch(object, json!({ "metadata": { "annotations": { key: value } } }))
}

/// Removes the protection finalizer of a terminating volume.
fn unprotect(object: &Object, volume: &PersistentVolume) -> Option<Action> {
    let finalizers = volume.metadata.finalizers.as_deref().unwrap_or_default();
    let rest: Vec<&String> = finalizers.iter().filter(|name| *name != VOLUME_PROTECTION).collect();
    let protected = rest.len() < finalizers.len();
    let rest = if rest.is_empty() { Value::Null } else { json!(rest) };
    protected.then(|| Action::patch(object, json!({ "metadata": { "finalizers": rest } })))
}

/// Plans a released local-path volume with policy Delete. The protection finalizer holds it until its node has reported.
fn reclaim_directory(plan: &mut Plan, view: &View, object: &Object, volume: &PersistentVolume) {
    let warning = match directory::reclaim(view, volume) {
        Reclaim::Order(order) => return plan.push(annotate(object, DELETE_ORDER, Some(order))),
        Reclaim::Wait => return,
        Reclaim::Finish => None,
        Reclaim::Abandon(why) => Some(objects::event(object, ("v1", "PersistentVolume"), false, "DirectoryKept", why)),
    };
    if object.meta.deleting {
        plan.chain(unprotect(object, volume).into_iter().collect());
    } else {
        plan.push(Action::delete_seen(object));
    }
    plan.chain(warning.into_iter().collect());
}

pub(super) fn plan(plan: &mut Plan, view: &View, object: &Object, volume: &PersistentVolume, now: &Now) {
    let spec = volume.spec.as_ref();
    let status = volume.status.clone().unwrap_or_default();
    let policy = spec.and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref()).unwrap_or("Retain");
    let held = match held(view, object, volume) {
        // Provisioned in vain, so it holds no data.
        Held::Superseded if policy == "Delete" && is_provisioned(volume) => Held::Released,
        held => held,
    };
    let deletes_directory = held == Held::Released && policy == "Delete" && is_directory(volume);
    if !deletes_directory {
        if volume.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(DELETE_ORDER)) {
            return plan.push(annotate(object, DELETE_ORDER, None));
        }
        // An order to recycle must not outlive the release that it was issued for.
        if recycle_epoch(volume).is_some() && held != Held::Released {
            let annotations = json!({ SCRUBBED_BY: null, RECYCLE_EPOCH: null });
            return plan.push(Action::patch(object, json!({ "metadata": { "annotations": annotations } })));
        }
        if let Some(action) = unprotect(object, volume).filter(|_| object.meta.deleting && held != Held::Kept) {
            return plan.push(action);
        }
    }
    // A terminating volume changes phase too: an external provisioner deletes its storage only once it is Released.
    let mut failure: Option<(&str, String)> = None;
    let phase = match held {
        Held::Free => "Available",
        Held::Kept => "Bound",
        // Its claim never used it: its data is not that claim's to reclaim.
        Held::Superseded => {
            return plan.push(Action::patch(object, json!({ "spec": { "claimRef": { "uid": null } } })));
        }
        Held::Released if deletes_directory => {
            if status.phase.as_deref() == Some("Released") {
                reclaim_directory(plan, view, object, volume);
            }
            "Released"
        }
        Held::Released if object.meta.deleting => "Released",
        Held::Released if policy == "Retain" => "Released",
        // Who made it deletes it, when it is said to be released.
        Held::Released if policy == "Delete" && is_provisioned(volume) => "Released",
        Held::Released if policy == "Recycle" && can_be_scrubbed(volume) => {
            match (status.phase.as_deref(), recycle_epoch(volume)) {
                // It could not be done: somebody has to look.
                (Some("Failed"), _) => return,
                (_, None) => return plan.push(annotate(object, RECYCLE_EPOCH, Some(view.epoch().to_string()))),
                (_, Some(epoch)) if epoch != view.epoch() => {
                    failure = Some(("VolumeFailedRecycle", RECYCLE_PREDATES_RESTORE.to_owned()));
                }
                (Some("Released"), _) => match scrubber(view, volume) {
                    Some(Some(node)) => plan.push(annotate(object, SCRUBBED_BY, Some(node))),
                    Some(None) => {}
                    None => plan.requeue(NO_NODE),
                },
                _ => {}
            }
            if failure.is_some() { "Failed" } else { "Released" }
        }
        Held::Released => {
            let message =
                format!("reclaim policy {policy} is not supported for this type of volume: delete it by hand");
            failure = Some(("VolumeFailedDelete", message));
            "Failed"
        }
    };
    if status.phase.as_deref() != Some(phase) {
        let new = PersistentVolumeStatus {
            phase: Some(phase.to_owned()),
            last_phase_transition_time: Some(Time(now.time)),
            reason: failure.as_ref().map(|(reason, _)| (*reason).to_owned()),
            message: failure.map(|(_, message)| message),
        };
        if let Some(patch) = patch::status(&volume.status, &new) {
            plan.push(Action::merge_status(object, patch));
        }
    }
}
