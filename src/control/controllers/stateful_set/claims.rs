//! PersistentVolumeClaims of a StatefulSet: created before their pods, and retained or deleted according to the
//! retention policy (KEP-1847).
//!
//! Mirrors Kubernetes' `pkg/controller/statefulset/stateful_pod_control.go`.

use super::{SyncContext, identity};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use raftsman_reconciler::objects::{self, CLAIMS};
use raftsman_reconciler::{Action, ownership};
use raftsman_state::Key;
use raftsman_state::Object;
use std::sync::Arc;

type Claim = (Arc<Object>, Arc<PersistentVolumeClaim>);

fn key(ctx: &SyncContext<'_>, template: &PersistentVolumeClaim, ordinal: i64) -> Key {
    Key::new(&CLAIMS, ctx.subject.namespace(), &identity::claim_name(ctx, template, ordinal))
}

fn existing(ctx: &SyncContext<'_>, ordinal: i64) -> Vec<Claim> {
    let templates = ctx.spec.volume_claim_templates.iter().flatten();
    templates.filter_map(|template| objects::get(ctx.view, &key(ctx, template, ordinal))).collect()
}

/// Whether the reference is to an earlier object of the same kind and name.
fn is_stale_owner(owner: &OwnerReference, kind: &str, name: &str, uid: &str) -> bool {
    owner.kind == kind && owner.name == name && owner.uid != uid
}

/// Whether one of an ordinal's claims is about to be deleted. A new pod would lose its data with it.
pub(super) fn are_stale(ctx: &SyncContext<'_>, ordinal: i64) -> bool {
    let pod = identity::pod_name(ctx, ordinal);
    existing(ctx, ordinal).iter().any(|(object, claim)| {
        // Owned by an earlier pod or StatefulSet of this name: the garbage collector is about to delete it.
        let is_stale = |owner: &OwnerReference| {
            is_stale_owner(owner, "Pod", &pod, "")
                || is_stale_owner(owner, "StatefulSet", ctx.subject.name(), &ctx.subject.object.meta.uid)
        };
        object.meta.deleting || claim.metadata.owner_references.iter().flatten().any(is_stale)
    })
}

/// Creates an ordinal's missing claims, in the order of their templates.
pub(super) fn create_missing(ctx: &SyncContext<'_>, ordinal: i64) -> Vec<Action> {
    let mut actions = Vec::new();
    for template in ctx.spec.volume_claim_templates.iter().flatten() {
        let key = key(ctx, template, ordinal);
        if ctx.view.get(&key).is_some() {
            continue;
        }

        let mut claim = template.clone();
        claim.status = None;
        claim.metadata.name = Some(key.name().to_owned());
        claim.metadata.namespace = Some(key.namespace().to_owned());
        let labels = claim.metadata.labels.get_or_insert_default();
        labels.extend(ctx.spec.selector.match_labels.iter().flatten().map(|(key, value)| (key.clone(), value.clone())));
        claim.metadata.owner_references = desired_owner(ctx, ordinal, None).map(|owner| vec![owner]);
        let Ok(object) = serde_json::to_value(&claim) else {
            continue;
        };

        let claim = key.name().to_owned();
        let pod = identity::pod_name(ctx, ordinal);
        let message = format!("create Claim {claim} Pod {pod} in StatefulSet {} success", ctx.subject.name());
        actions.push(Action::Create { key, object });
        actions.push(ctx.subject.normal_event("SuccessfulCreate", message));
    }

    actions
}

/// Brings the owners of a pod's claims in line with the retention policy.
pub(super) fn update_owners(ctx: &SyncContext<'_>, ordinal: i64, pod: &Object) -> Vec<Action> {
    let set = &ctx.subject.object.meta.uid;
    let name = pod.key.name();
    let is_stale = |owner: &OwnerReference| {
        is_stale_owner(owner, "Pod", name, &pod.meta.uid)
            || is_stale_owner(owner, "StatefulSet", ctx.subject.name(), set)
    };

    let mut changes = Vec::new();
    for (object, claim) in existing(ctx, ordinal) {
        let present = claim.metadata.owner_references.as_deref().unwrap_or_default();
        if object.meta.deleting || present.iter().any(is_stale) {
            continue;
        }

        let others = present.iter().filter(|owner| *owner.uid != **set && *owner.uid != *pod.meta.uid);
        let mut desired: Vec<OwnerReference> = others.cloned().collect();
        // A claim with another controller is left for that controller to delete.
        if desired.iter().all(|owner| owner.controller != Some(true)) {
            desired.extend(desired_owner(ctx, ordinal, Some(pod)));
        }

        if desired.len() != present.len() || desired.iter().any(|owner| !present.contains(owner)) {
            changes.extend(ownership::set_owners(&object, &desired));
        }
    }

    changes
}

/// Whether deleting `pod` now leaves its claims as the retention policy wants them.
pub(super) fn is_ready_for_pod_deletion(ctx: &SyncContext<'_>, ordinal: i64, pod: &Object) -> bool {
    let owns = |(claim, _): &Claim| claim.meta.owners.iter().any(|owner| owner.uid == pod.meta.uid);
    let may_delete_claims = is_deleted_with_pod(ctx, ordinal) || existing(ctx, ordinal).iter().any(owns);
    !may_delete_claims || update_owners(ctx, ordinal, pod).is_empty()
}

/// Under `whenDeleted: Retain`, releases the claims of ordinals without a pod that the set still owns from an earlier policy.
pub(super) fn release_unused(ctx: &SyncContext<'_>) -> Vec<Action> {
    if is_deleted_with_set(ctx) {
        return Vec::new();
    }

    let is_unused = |claim: &&Arc<Object>| {
        identity::split(claim.key.name()).is_some_and(|(_, ordinal)| {
            let mut templates = ctx.spec.volume_claim_templates.iter().flatten();
            templates.any(|template| key(ctx, template, ordinal) == claim.key)
                && ctx.view.get(&ctx.pod_key(&identity::pod_name(ctx, ordinal))).is_none()
        })
    };
    let release = |claim: &Arc<Object>| {
        let typed = objects::decode::<PersistentVolumeClaim>(claim)?;
        ownership::release(claim, &typed.metadata, ctx.subject.uid())
    };

    let owned = ownership::controlled(ctx.view, &ctx.subject.object, &CLAIMS);
    owned.filter(is_unused).filter_map(release).collect()
}

/// Whether the ordinal is scaled down under `whenScaled: Delete`.
pub(super) fn is_deleted_with_pod(ctx: &SyncContext<'_>, ordinal: i64) -> bool {
    let policy = ctx.spec.persistent_volume_claim_retention_policy.as_ref();
    !ctx.in_range(ordinal) && policy.is_some_and(|policy| policy.when_scaled.as_deref() == Some("Delete"))
}

fn is_deleted_with_set(ctx: &SyncContext<'_>) -> bool {
    let policy = ctx.spec.persistent_volume_claim_retention_policy.as_ref();
    policy.is_some_and(|policy| policy.when_deleted.as_deref() == Some("Delete"))
}

/// The owner of an ordinal's claim under the retention policy: its scaled-down pod, the StatefulSet, or none.
fn desired_owner(ctx: &SyncContext<'_>, ordinal: i64, pod: Option<&Object>) -> Option<OwnerReference> {
    match pod.filter(|_| is_deleted_with_pod(ctx, ordinal)) {
        Some(pod) => Some(objects::controller_reference("v1", "Pod", pod.key.name(), &pod.meta.uid)),
        None => is_deleted_with_set(ctx).then(|| ctx.subject.reference()),
    }
}

/// A pod's volumes that are claims, as (volume, claim). Kept with the pod, because every plan checks all pods.
struct MountedClaims(Vec<(String, String)>);

fn mounted_claims(object: &Object) -> MountedClaims {
    let pod = objects::decode::<Pod>(object);
    let volumes = pod.as_ref().and_then(|pod| pod.spec.as_ref()?.volumes.as_deref()).unwrap_or_default();
    let claims = volumes
        .iter()
        .filter_map(|volume| Some((volume.name.clone(), volume.persistent_volume_claim.as_ref()?.claim_name.clone())));
    MountedClaims(claims.collect())
}

/// Whether a pod mounts all claims of its ordinal.
pub(super) fn are_mounted(ctx: &SyncContext<'_>, pod: &Object, ordinal: i64) -> bool {
    ctx.spec.volume_claim_templates.iter().flatten().all(|template| {
        let name = identity::claim_name(ctx, template, ordinal);
        let MountedClaims(mounted) = pod.summary(|_| mounted_claims(pod));
        mounted.iter().any(|(volume, claim)| Some(volume) == template.metadata.name.as_ref() && *claim == name)
    })
}
