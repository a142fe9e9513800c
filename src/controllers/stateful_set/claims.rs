//! The claims of a set's pods: made before them, kept after them unless the retention policy says otherwise (KEP-1847).

use super::{Work, identity};
use crate::objects::{self, CLAIMS};
use crate::{Action, Key, ownership};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use raftsman_state::Object;
use std::sync::Arc;

type Claim = (Arc<Object>, Arc<PersistentVolumeClaim>);

fn key(work: &Work<'_>, template: &PersistentVolumeClaim, ordinal: i64) -> Key {
    Key::new(&CLAIMS, work.subject.namespace(), &identity::claim_name(work, template, ordinal))
}

fn held(work: &Work<'_>, ordinal: i64) -> Vec<Claim> {
    let templates = work.spec.volume_claim_templates.iter().flatten();
    templates.filter_map(|template| objects::get(work.view, &key(work, template, ordinal))).collect()
}

/// It names one that had this name before.
fn is_former(owner: &OwnerReference, kind: &str, name: &str, uid: &str) -> bool {
    owner.kind == kind && owner.name == name && owner.uid != uid
}

/// An ordinal's claim is on its way out: with it the pod would lose its data half-way.
pub(super) fn are_stale(work: &Work<'_>, ordinal: i64) -> bool {
    let pod = identity::pod_name(work, ordinal);
    held(work, ordinal).iter().any(|(object, claim)| {
        // Owned by a former pod or set of this name: the garbage collector is about to take it.
        let former = |owner: &OwnerReference| {
            is_former(owner, "Pod", &pod, "")
                || is_former(owner, "StatefulSet", work.subject.name(), &work.subject.object.meta.uid)
        };
        object.meta.deleting || claim.metadata.owner_references.iter().flatten().any(former)
    })
}

/// Makes the claims that an ordinal lacks, in the order of their templates.
pub(super) fn missing(work: &Work<'_>, ordinal: i64) -> Vec<Action> {
    let mut actions = Vec::new();
    for template in work.spec.volume_claim_templates.iter().flatten() {
        let key = key(work, template, ordinal);
        if work.view.get(&key).is_some() {
            continue;
        }
        let mut claim = template.clone();
        claim.status = None;
        claim.metadata.name = Some(key.name().to_owned());
        claim.metadata.namespace = Some(key.namespace().to_owned());
        let labels = claim.metadata.labels.get_or_insert_default();
        labels
            .extend(work.spec.selector.match_labels.iter().flatten().map(|(key, value)| (key.clone(), value.clone())));
        claim.metadata.owner_references = owner(work, ordinal, None).map(|owner| vec![owner]);
        let Ok(object) = serde_json::to_value(&claim) else {
            continue;
        };
        let (claim, pod) = (key.name().to_owned(), identity::pod_name(work, ordinal));
        let told = format!("create Claim {claim} Pod {pod} in StatefulSet {} success", work.subject.name());
        actions.push(Action::Create { key, object });
        actions.push(work.subject.event(true, "SuccessfulCreate", told));
    }
    actions
}

/// Brings the owners of a pod's claims in line with the retention policy.
pub(super) fn own(work: &Work<'_>, ordinal: i64, pod: &Object) -> Vec<Action> {
    let (set, name) = (&work.subject.object.meta.uid, pod.key.name());
    let former = |owner: &OwnerReference| {
        is_former(owner, "Pod", name, &pod.meta.uid) || is_former(owner, "StatefulSet", work.subject.name(), set)
    };
    let mut changes = Vec::new();
    for (object, claim) in held(work, ordinal) {
        let present = claim.metadata.owner_references.as_deref().unwrap_or_default();
        if object.meta.deleting || present.iter().any(former) {
            continue;
        }
        let others = present.iter().filter(|owner| *owner.uid != **set && *owner.uid != *pod.meta.uid);
        let mut wanted: Vec<OwnerReference> = others.cloned().collect();
        // What somebody else controls is theirs to delete.
        if wanted.iter().all(|owner| owner.controller != Some(true)) {
            wanted.extend(owner(work, ordinal, Some(pod)));
        }
        if wanted.len() != present.len() || wanted.iter().any(|owner| !present.contains(owner)) {
            changes.extend(ownership::set_owners(&object, &wanted));
        }
    }
    changes
}

/// Whether deleting `pod` now leaves its claims as the retention policy wants them.
pub(super) fn is_ready_for_pod_deletion(work: &Work<'_>, ordinal: i64, pod: &Object) -> bool {
    let owns = |(claim, _): &Claim| claim.meta.owners.iter().any(|owner| owner.uid == pod.meta.uid);
    let at_stake = goes_with_pod(work, ordinal) || held(work, ordinal).iter().any(owns);
    !at_stake || own(work, ordinal, pod).is_empty()
}

/// Under `whenDeleted: Retain`, releases the claims of ordinals without a pod that the set still owns from an earlier policy.
pub(super) fn release_unused(work: &Work<'_>) -> Vec<Action> {
    if goes_with_set(work) {
        return Vec::new();
    }
    let is_unused = |claim: &&Arc<Object>| {
        identity::split(claim.key.name()).is_some_and(|(_, ordinal)| {
            let mut templates = work.spec.volume_claim_templates.iter().flatten();
            templates.any(|template| key(work, template, ordinal) == claim.key)
                && work.view.get(&work.pod_key(&identity::pod_name(work, ordinal))).is_none()
        })
    };
    let release = |claim: &Arc<Object>| {
        let typed = objects::decode::<PersistentVolumeClaim>(claim)?;
        ownership::release(claim, &typed.metadata, work.subject.uid())
    };
    let owned = ownership::controlled(work.view, &work.subject.object, &CLAIMS);
    owned.filter(is_unused).filter_map(release).collect()
}

/// Whether the ordinal is scaled down under `whenScaled: Delete`.
pub(super) fn goes_with_pod(work: &Work<'_>, ordinal: i64) -> bool {
    let policy = work.spec.persistent_volume_claim_retention_policy.as_ref();
    !work.in_range(ordinal) && policy.is_some_and(|policy| policy.when_scaled.as_deref() == Some("Delete"))
}

fn goes_with_set(work: &Work<'_>) -> bool {
    let policy = work.spec.persistent_volume_claim_retention_policy.as_ref();
    policy.is_some_and(|policy| policy.when_deleted.as_deref() == Some("Delete"))
}

/// With whom the claim of an ordinal goes: with its pod if that is beyond the range, or with the set, or with nobody.
fn owner(work: &Work<'_>, ordinal: i64, pod: Option<&Object>) -> Option<OwnerReference> {
    match pod.filter(|_| goes_with_pod(work, ordinal)) {
        Some(pod) => Some(objects::controlled_by("v1", "Pod", pod.key.name(), &pod.meta.uid)),
        None => goes_with_set(work).then(|| work.subject.reference()),
    }
}

/// A pod mounts the claims of its ordinal.
pub(super) fn mounted(work: &Work<'_>, pod: &Pod, ordinal: i64) -> bool {
    let volumes = pod.spec.as_ref().and_then(|spec| spec.volumes.as_deref()).unwrap_or_default();
    work.spec.volume_claim_templates.iter().flatten().all(|template| {
        let name = identity::claim_name(work, template, ordinal);
        let claims = volumes.iter().filter(|volume| Some(&volume.name) == template.metadata.name.as_ref());
        claims.filter_map(|volume| volume.persistent_volume_claim.as_ref()).any(|claim| claim.claim_name == name)
    })
}
