//! Owner references: finding dependents and controllers, adoption and release (upstream's `ControllerRefManager`).
//!
//! Mirrors Kubernetes' `pkg/controller/controller_ref_manager.go`.

use crate::objects::{self, POD_ORPHAN, PODS};
use crate::plan::BURST;
use crate::pod_summary::SummarizedPod;
use crate::subject::Subject;
use crate::{Action, PodSummary, WorkKey, selector};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use raftsman_apimachinery::selector::Selector;
use raftsman_state::{Change, Meta, Object, Resource, View};
use serde_json::{Value, json};
use std::sync::Arc;

/// A patch that replaces an object's owner references. Others write this list too, so the patch requires the current
/// revision.
pub fn set_owners(object: &Object, owners: &[OwnerReference]) -> Option<Action> {
    Some(Action::patch(object, json!({ "metadata": { "ownerReferences": owners_value(owners)? } })))
}

/// The patch that adds the owner.
pub fn adopt(object: &Object, metadata: &ObjectMeta, owner: OwnerReference) -> Option<Action> {
    let mut owners = metadata.owner_references.clone().unwrap_or_default();
    owners.push(owner);
    set_owners(object, &owners)
}

/// A patch that removes the owner with this UID.
pub fn release(object: &Object, metadata: &ObjectMeta, uid: &str) -> Option<Action> {
    let owners: Vec<OwnerReference> =
        metadata.owner_references.iter().flatten().filter(|owner| owner.uid != uid).cloned().collect();
    set_owners(object, &owners)
}

/// Owner references as a merge patch value: an empty list becomes null.
pub fn owners_value(owners: &[OwnerReference]) -> Option<Value> {
    if owners.is_empty() { Some(Value::Null) } else { serde_json::to_value(owners).ok() }
}

/// Whether an owner reference from `namespace` to `owner` is valid: a namespaced object owns only objects of its own namespace.
/// Any client can write any uid into a reference, so every lookup by uid must check this.
pub fn can_own(owner: &Object, namespace: &str) -> bool {
    owner.key.namespace().is_empty() || owner.key.namespace() == namespace
}

/// The objects that validly name `owner` as one of their owners.
pub fn dependents<'a>(view: &'a View, owner: &Object) -> impl Iterator<Item = &'a Arc<Object>> {
    view.by_owner(&owner.meta.uid).filter(move |dependent| can_own(owner, dependent.key.namespace()))
}

/// The objects of `resource` whose controller is `owner`.
pub fn controlled<'a>(view: &'a View, owner: &Object, resource: &Resource) -> impl Iterator<Item = &'a Arc<Object>> {
    let owned = dependents(view, owner).filter(move |object| object.key.resource == *resource);
    owned.filter(move |object| object.meta.controller().is_some_and(|reference| reference.uid == owner.meta.uid))
}

/// The controller that `meta` of an object in `namespace` names, if it exists and the reference is valid.
pub fn controller_of<'a>(view: &'a View, namespace: &str, meta: &Meta) -> Option<&'a Arc<Object>> {
    view.by_uid(&meta.controller()?.uid).filter(|owner| can_own(owner, namespace))
}

/// The pods that an owner controls, and the adoptions and releases to execute before acting on them. `is_member` is a
/// condition in addition to the selector; `can_adopt` filters the orphans.
pub fn claim_pods<'a>(
    view: &'a View,
    owner: &Subject,
    selector: &Selector,
    is_member: impl Fn(&Object) -> bool,
    can_adopt: impl Fn(&PodSummary) -> bool,
) -> (Vec<SummarizedPod<'a>>, Vec<Action>) {
    let mut owned = Vec::new();
    let mut changes = Vec::new();
    let is_member = |object: &Object| selector::matches(selector, object) && is_member(object);

    for object in controlled(view, &owner.object, &PODS) {
        if is_member(object) {
            owned.push((object, PodSummary::of(object)));
        } else if !owner.is_deleting() && changes.len() < BURST {
            let pod = objects::decode::<Pod>(object);
            changes.extend(pod.and_then(|pod| release(object, &pod.metadata, owner.uid())));
        }
    }

    if !owner.is_deleting() {
        let orphans = view.by_index(POD_ORPHAN, owner.namespace());
        let orphans = orphans.filter(|pod| !pod.meta.deleting && is_member(pod) && can_adopt(PodSummary::of(pod)));
        for object in orphans.take(BURST) {
            let pod = objects::decode::<Pod>(object);
            changes.extend(pod.and_then(|pod| adopt(object, &pod.metadata, owner.reference())));
        }
    }

    (owned, changes)
}

/// The summary of an owner: its selector, if it has a valid one.
struct OwnerSelector(Option<Selector>);

/// Whether an owner's selector matches an object. `selector_of` runs once per revision of the owner, so it must be the
/// same for all callers.
pub fn selects(owner: &Object, object: &Object, selector_of: impl FnOnce() -> Option<Selector>) -> bool {
    let OwnerSelector(selector) = owner.summary(|_| OwnerSelector(selector_of()));
    selector.as_ref().is_some_and(|selector| selector::matches(selector, object))
}

/// The owners of type `resource` that a dependent's change affects: its current and former controller, and potential
/// adopters.
pub fn affected_owners(
    change: &Change,
    view: &View,
    resource: &Resource,
    selects: impl Fn(&Arc<Object>, &Object) -> bool,
) -> Vec<WorkKey> {
    let mut keys: Vec<WorkKey> = Vec::new();
    if view.table(resource).is_none_or(|table| table.is_empty()) {
        return keys;
    }

    // Potential adopters have already seen the object, unless its labels or owners changed.
    let is_unchanged = change.previous.as_ref().is_some_and(|old| {
        old.meta.labels == change.object.meta.labels && old.meta.owners == change.object.meta.owners
    });
    for object in change.previous.iter().filter(|_| !is_unchanged).chain([&change.object]) {
        if object.meta.controller().is_some() {
            let owner = controller_of(view, object.key.namespace(), &object.meta);
            let owner = owner.filter(|owner| owner.key.resource == *resource);
            keys.extend(owner.map(|owner| owner.key.clone()));
        } else if !change.deleted && !is_unchanged {
            let all = view.list(resource, Some(object.key.namespace()));
            keys.extend(all.filter(|owner| selects(owner, object)).map(|owner| owner.key.clone()));
        }
    }

    keys.sort_unstable();
    keys.dedup();
    keys
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Cluster;

    #[test]
    fn selector_of_an_owner_is_read_once_for_all_orphans() {
        let mut cluster = Cluster::default();
        let mut put = |kind: &str, name: &str| {
            let metadata = json!({"name": name, "namespace": "x", "labels": {"app": name}});
            cluster.put(json!({"apiVersion": "v1", "kind": kind, "metadata": metadata}))
        };
        let owner = put("ReplicationController", "owner");

        let mut reads = 0;
        for number in 0..100 {
            let is_selected = selects(&owner, &put("Pod", &number.to_string()), || {
                reads += 1;
                Selector::parse("app=7").ok()
            });
            assert_eq!(is_selected, number == 7);
        }

        assert_eq!(reads, 1);
    }
}
