//! Attachments (`storage.k8s.io/v1 VolumeAttachment`): a volume of a driver is attached to the nodes whose pods use it, and detached when
//! they do not any more. What that takes is done by the driver's external-attacher.

use super::{full_name, select, uses_claim, volume_of};
use crate::fencing::OUT_OF_SERVICE;
use crate::objects::{self, ATTACHMENTS, CLAIMS, CSI_DRIVERS, NODES, PODS, VOLUMES};
use crate::{Action, Controller, Key, Now, Plan, WorkKey, pods};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::{CSIDriver, VolumeAttachment};
use raftsman_api::volumes::{LOCAL_PATH, POD_CLAIM, VOLUME_ATTACHMENT, VOLUME_NODE};
use raftsman_state::{Change, Object, View};
use serde_json::json;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A node that is not ready for so long does not unmount any more what its pods had (upstream `maxWaitForUnmountDuration`).
const UNMOUNT: Duration = Duration::from_secs(360);

/// A volume that nobody wants elsewhere stays attached for so long. Its next pod often comes to the same node at once, and could have
/// begun to mount it while the decision to detach it is being written.
const PAUSE: Duration = Duration::from_secs(2);

/// Annotation of an attachment that no pod needs: since when.
const IDLE: &str = "raftsman.io/idle-since";

/// How the names of attachments begin that are made here.
const PREFIX: &str = "csi-";

/// The controller of attachments.
pub struct Attachments;

/// The driver of a volume, if somebody has to attach it.
fn driver(view: &View, volume: &PersistentVolume) -> Option<(String, String)> {
    let source = volume.spec.as_ref()?.csi.as_ref().filter(|source| source.driver != LOCAL_PATH)?;
    let known = objects::get::<CSIDriver>(view, &Key::new(&CSI_DRIVERS, "", &source.driver));
    let needed = known.is_none_or(|(_, driver)| driver.spec.attach_required != Some(false));
    needed.then(|| (source.driver.clone(), source.volume_handle.clone()))
}

/// The kubelet's name for an attachment.
fn name(driver: &str, handle: &str, node: &str) -> String {
    let mut hash = Sha256::new();
    [handle, driver, node].iter().for_each(|text| hash.update(text));
    let digits: String = hash.finalize().iter().map(|byte| format!("{byte:02x}")).collect();
    format!("{PREFIX}{digits}")
}

/// Pods of a claim that have a node and may still run there, by node.
fn users(view: &View, key: &Key, claim: &PersistentVolumeClaim) -> BTreeMap<String, Vec<Arc<Object>>> {
    let mut users: BTreeMap<String, Vec<Arc<Object>>> = BTreeMap::new();
    for object in view.by_index(POD_CLAIM, &full_name(key)) {
        let Some(pod) = objects::decode::<Pod>(object).filter(|pod| !pods::is_terminal(pod) && uses_claim(pod, claim))
        else {
            continue;
        };
        if let Some(node) = pods::node_name(&pod) {
            users.entry(node.to_owned()).or_default().push(object.clone());
        }
    }
    users
}

/// How a node stands to a volume that none of its pods uses any more.
enum Hold {
    /// It will not use it again.
    Free,
    /// It has let go.
    Idle,
    /// It has not, and will.
    Mounted,
    /// It does not answer: it is believed to have let go after so long.
    Silent(Duration),
}

fn hold(view: &View, node: &str, unique: &str, now: &Now) -> Hold {
    let Some((_, node)) = objects::get::<Node>(view, &Key::new(&NODES, "", node)) else { return Hold::Free };
    let status = node.status.as_ref();
    let in_use = status.and_then(|status| status.volumes_in_use.as_deref()).unwrap_or_default();
    let taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    if taints.into_iter().any(|taint| taint.key == OUT_OF_SERVICE) {
        return Hold::Free;
    }
    if !in_use.iter().any(|name| name == unique) {
        return Hold::Idle;
    }
    let ready = status.and_then(|status| status.conditions.as_ref()?.iter().find(|one| one.type_ == "Ready"));
    match ready {
        Some(ready) if ready.status == "True" => Hold::Mounted,
        ready => {
            let since = ready.and_then(|ready| ready.last_transition_time.as_ref()).map(|time| now.since(time.0));
            match UNMOUNT.saturating_sub(since.unwrap_or(UNMOUNT)) {
                Duration::ZERO => Hold::Free,
                left => Hold::Silent(left),
            }
        }
    }
}

/// The same for an attachment whose PersistentVolume was removed by force, possibly under a running pod. The volume's
/// handle is recovered from the node's `volumesInUse`, through the attachment's name.
fn hold_without_volume(view: &View, object: &Object, now: &Now) -> Hold {
    let Some(attachment) = objects::decode::<VolumeAttachment>(object) else { return Hold::Free };
    let (driver, node_name) = (&attachment.spec.attacher, &attachment.spec.node_name);
    let Some((_, node)) = objects::get::<Node>(view, &Key::new(&NODES, "", node_name)) else { return Hold::Free };
    let prefix = format!("kubernetes.io/csi/{driver}^");
    let is_attached = |handle: &str| name(driver, handle, node_name) == object.key.name();
    let mut in_use = node.status.iter().flat_map(|status| status.volumes_in_use.iter().flatten());
    let unique = in_use.find(|unique| unique.strip_prefix(&prefix).is_some_and(is_attached));
    unique.map_or(Hold::Idle, |unique| hold(view, node_name, unique, now))
}

/// Since when no pod needs an attachment, if that was written down.
fn idle_since(attachment: &VolumeAttachment) -> Option<Timestamp> {
    attachment.metadata.annotations.as_ref()?.get(IDLE)?.parse().ok()
}

/// Detaches a volume once nobody has come for it for a while.
fn pause(plan: &mut Plan, object: &Object, attachment: &VolumeAttachment, now: &Now) {
    let left = idle_since(attachment).map(|since| PAUSE.saturating_sub(now.since(since)));
    match left {
        Some(Duration::ZERO) => plan.push(Action::delete_seen(object)),
        Some(left) => plan.requeue(left),
        None => {
            let annotations = json!({ IDLE: now.time.to_string() });
            plan.push(Action::patch(object, json!({ "metadata": { "annotations": annotations } })));
            plan.requeue(PAUSE);
        }
    }
}

fn warn(plan: &mut Plan, pods: &[Arc<Object>], message: &str) {
    for pod in pods {
        plan.push(objects::event(pod, ("v1", "Pod"), false, "FailedAttachVolume", message.to_owned()));
    }
}

/// The volumes behind the claims of a pod.
fn volumes_of(view: &View, pod: &Object) -> Vec<WorkKey> {
    let claims = pod.meta.index.iter().filter(|(index, _)| **index == *POD_CLAIM);
    let claims = claims.filter_map(|(_, claim)| claim.split_once('/'));
    let claims = claims.map(|(namespace, name)| Key::new(&CLAIMS, namespace, name));
    claims.filter_map(|key| volume_of(&objects::get::<PersistentVolumeClaim>(view, &key)?.1)).collect()
}

fn volume_of_attachment(object: &Object) -> Option<WorkKey> {
    let attachment = objects::decode::<VolumeAttachment>(object)?;
    Some(Key::new(&VOLUMES, "", attachment.spec.source.persistent_volume_name.as_deref()?))
}

impl Controller for Attachments {
    fn name(&self) -> &'static str {
        "attachdetach-controller"
    }

    fn wants(&self, change: &Change, view: &View) -> Vec<WorkKey> {
        let key = change.key();
        if key.resource == *PODS {
            return volumes_of(view, &change.object);
        }
        if key.resource == *VOLUMES {
            return vec![key.clone()];
        }
        if key.resource == *CLAIMS {
            let claim = objects::decode::<PersistentVolumeClaim>(&change.object);
            return claim.and_then(|claim| volume_of(&claim)).into_iter().collect();
        }
        if key.resource == *ATTACHMENTS {
            return volume_of_attachment(&change.object).into_iter().collect();
        }
        if key.resource == *NODES {
            let attached = view.by_index(VOLUME_NODE, key.name()).filter(|one| one.key.resource == *ATTACHMENTS);
            return attached.filter_map(|one| volume_of_attachment(one)).collect();
        }
        if key.resource == *CSI_DRIVERS {
            let driven = |volume: &PersistentVolume| {
                volume.spec.as_ref().and_then(|spec| spec.csi.as_ref()).is_some_and(|csi| csi.driver == key.name())
            };
            let volumes = view.list(&VOLUMES, None);
            let driven = volumes.filter(|one| objects::decode::<PersistentVolume>(one).is_some_and(|one| driven(&one)));
            return driven.map(|volume| volume.key.clone()).collect();
        }
        Vec::new()
    }

    fn all(&self, view: &View) -> Vec<WorkKey> {
        let attached = view.list(&ATTACHMENTS, None).filter_map(|one| volume_of_attachment(one));
        let mut keys: Vec<WorkKey> = objects::keys(view, &VOLUMES).into_iter().chain(attached).collect();
        keys.sort_unstable();
        keys.dedup();
        keys
    }

    fn plan(&self, view: &View, key: &WorkKey, now: &Now) -> Plan {
        let mut plan = Plan::none();
        let Some((_, volume)) = objects::get::<PersistentVolume>(view, key) else {
            // Attachments that others made are theirs.
            let left = view.by_index(VOLUME_ATTACHMENT, key.name()).filter(|one| one.key.resource == *ATTACHMENTS);
            let own = left.filter(|one| one.key.name().starts_with(PREFIX) && !one.meta.deleting);
            for attachment in own {
                match hold_without_volume(view, attachment, now) {
                    Hold::Free | Hold::Idle => plan.push(Action::delete_seen(attachment)),
                    Hold::Mounted => {}
                    Hold::Silent(left) => plan.requeue(left),
                }
            }
            return plan;
        };
        let Some((driver, handle)) = driver(view, &volume) else { return plan };
        let claim = super::claim_of(&volume).and_then(|claim| objects::get::<PersistentVolumeClaim>(view, &claim));
        let claim =
            claim.filter(|(object, claim)| volume_of(claim).as_ref() == Some(key) && select::is_for(&volume, object));
        let claimed = claim.is_some();
        let wanted = claim.map(|(object, claim)| users(view, &object.key, &claim)).unwrap_or_default();
        let attached = view.by_index(VOLUME_ATTACHMENT, key.name()).filter(|one| one.key.resource == *ATTACHMENTS);
        let attached: Vec<_> =
            attached.filter_map(|one| Some((one, objects::decode::<VolumeAttachment>(one)?))).collect();
        for (object, attachment) in &attached {
            let node = &attachment.spec.node_name;
            if let Some(pods) = wanted.get(node) {
                let error = attachment.status.as_ref().and_then(|status| status.attach_error.as_ref()?.message.clone());
                if let Some(error) = error {
                    warn(&mut plan, pods, &format!("AttachVolume.Attach failed for volume {:?} : {error}", key.name()));
                }
                if idle_since(attachment).is_some() && !object.meta.deleting {
                    let annotations = json!({ IDLE: null });
                    plan.push(Action::patch(object, json!({ "metadata": { "annotations": annotations } })));
                }
                continue;
            }
            // Another one's attachments are its own.
            if object.meta.deleting || attachment.spec.attacher != driver {
                continue;
            }
            match hold(view, node, &format!("kubernetes.io/csi/{driver}^{handle}"), now) {
                Hold::Idle if claimed && wanted.is_empty() => pause(&mut plan, object, attachment, now),
                Hold::Free | Hold::Idle => plan.push(Action::delete_seen(object)),
                Hold::Mounted => {}
                Hold::Silent(left) => plan.requeue(left),
            }
        }
        let modes = volume.spec.as_ref().and_then(|spec| spec.access_modes.as_deref()).unwrap_or_default();
        let many = modes.iter().any(|mode| mode == "ReadWriteMany" || mode == "ReadOnlyMany");
        let mut taken = attached.iter().map(|(_, attachment)| attachment.spec.node_name.clone()).next();
        for (node, pods) in &wanted {
            if attached.iter().any(|(_, attachment)| attachment.spec.node_name == *node) {
                continue;
            }
            if let Some(other) = taken.as_ref().filter(|_| !many) {
                let told = format!(
                    "Multi-Attach error for volume {:?} Volume is already attached to node {other} and can't be attached to another",
                    key.name()
                );
                // One that is about to be detached is no matter for anybody.
                if wanted.contains_key(other) {
                    warn(&mut plan, pods, &told);
                }
                continue;
            }
            taken.get_or_insert_with(|| node.clone());
            let name = name(&driver, &handle, node);
            let object = json!({
                "apiVersion": "storage.k8s.io/v1", "kind": "VolumeAttachment", "metadata": { "name": name },
                "spec": { "attacher": driver, "nodeName": node, "source": { "persistentVolumeName": key.name() } },
            });
            plan.push(Action::Create { key: Key::new(&ATTACHMENTS, "", &name), object });
        }
        plan
    }
}
