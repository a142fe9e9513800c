//! Whose objects are whose: who controls what, and the one way in which a controller adopts and releases.

use crate::objects::{self, POD_ORPHAN, PODS};
use crate::subject::Subject;
use crate::{Action, WorkKey, selector};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use raftsman_api::selector::Selector;
use raftsman_state::{Change, Meta, Object, Resource, View};
use serde_json::{Value, json};
use std::sync::Arc;

/// A pod with the object that holds it.
pub type PodObject = (Arc<Object>, Arc<Pod>);

/// The patch that replaces the owners of an object. Owners are a list that others write too, so it compares the revision.
pub fn set_owners(object: &Object, owners: &[OwnerReference]) -> Option<Action> {
    Some(Action::patch(object, json!({ "metadata": { "ownerReferences": listed(owners)? } })))
}

/// The patch that adds the owner.
pub fn adopt(object: &Object, metadata: &ObjectMeta, owner: OwnerReference) -> Option<Action> {
    let mut owners = metadata.owner_references.clone().unwrap_or_default();
    owners.push(owner);
    set_owners(object, &owners)
}

/// The patch that takes the owner with this uid away.
pub fn release(object: &Object, metadata: &ObjectMeta, uid: &str) -> Option<Action> {
    let owners: Vec<OwnerReference> =
        metadata.owner_references.iter().flatten().filter(|owner| owner.uid != uid).cloned().collect();
    set_owners(object, &owners)
}

/// Owners as a patch carries them: none is null.
pub fn listed(owners: &[OwnerReference]) -> Option<Value> {
    if owners.is_empty() { Some(Value::Null) } else { serde_json::to_value(owners).ok() }
}

/// Whether an owner reference from `namespace` to `owner` is valid: a namespaced object owns only objects of its own namespace.
/// Anybody can write any uid into a reference, so every lookup by uid must check this.
pub fn can_own(owner: &Object, namespace: &str) -> bool {
    owner.key.namespace().is_empty() || owner.key.namespace() == namespace
}

/// The objects that validly name `owner` as one of their owners.
pub fn dependents<'a>(view: &'a View, owner: &'a Object) -> impl Iterator<Item = &'a Arc<Object>> {
    view.by_owner(&owner.meta.uid).filter(move |dependent| can_own(owner, dependent.key.namespace()))
}

/// The objects of `resource` whose controller is `owner`.
pub fn controlled<'a>(
    view: &'a View,
    owner: &'a Object,
    resource: &'a Resource,
) -> impl Iterator<Item = &'a Arc<Object>> {
    let own = dependents(view, owner).filter(move |object| object.key.resource == *resource);
    own.filter(move |object| object.meta.controller().is_some_and(|by| by.uid == owner.meta.uid))
}

/// The controller that `meta` of an object in `namespace` names, if it exists and the reference is valid.
pub fn controller_of<'a>(view: &'a View, namespace: &str, meta: &Meta) -> Option<&'a Arc<Object>> {
    view.by_uid(&meta.controller()?.uid).filter(|owner| can_own(owner, namespace))
}

/// The pods that an owner controls, and the adoptions and releases to carry out before anything follows from them. `fits` is what
/// its selector does not say of its pods; `adopts` says which of those it takes over that nobody controls.
pub fn claim_pods(
    view: &View,
    owner: &Subject,
    selector: &Selector,
    fits: impl Fn(&Object) -> bool,
    adopts: impl Fn(&Pod) -> bool,
) -> (Vec<PodObject>, Vec<Action>) {
    let (mut own, mut changes) = (Vec::new(), Vec::new());
    let fits = |object: &Object| selector::matches(selector, object) && fits(object);
    for object in controlled(view, &owner.object, &PODS) {
        let Some(pod) = objects::decode::<Pod>(object) else {
            continue;
        };
        if fits(object) {
            own.push((object.clone(), pod));
        } else if !owner.is_deleting() {
            changes.extend(release(object, &pod.metadata, owner.uid()));
        }
    }
    if !owner.is_deleting() {
        let orphans = view.by_index(POD_ORPHAN, owner.namespace());
        for object in orphans.filter(|object| !object.meta.deleting && fits(object)) {
            let pod = objects::decode::<Pod>(object).filter(|pod| adopts(pod));
            changes.extend(pod.and_then(|pod| adopt(object, &pod.metadata, owner.reference())));
        }
    }
    (own, changes)
}

/// The owners of a resource that a change of a dependent concerns: who controls it or did, and who may adopt it.
pub fn concerned(
    change: &Change,
    view: &View,
    resource: &Resource,
    selects: impl Fn(&Arc<Object>, &Object) -> bool,
) -> Vec<WorkKey> {
    let mut keys: Vec<WorkKey> = Vec::new();
    // Who would have adopted an object has done so, unless it is another one now.
    let is_same = change.previous.as_ref().is_some_and(|was| {
        was.meta.labels == change.object.meta.labels && was.meta.owners == change.object.meta.owners
    });
    for object in change.previous.iter().chain([&change.object]) {
        if object.meta.controller().is_some() {
            let owner = controller_of(view, object.key.namespace(), &object.meta);
            let owner = owner.filter(|owner| owner.key.resource == *resource);
            keys.extend(owner.map(|owner| owner.key.clone()));
        } else if !change.deleted && !is_same {
            let all = view.list(resource, Some(object.key.namespace()));
            keys.extend(all.filter(|owner| selects(owner, object)).map(|owner| owner.key.clone()));
        }
    }
    keys.sort_unstable();
    keys.dedup();
    keys
}

#[cfg(test)]
#[path = "ownership_tests.rs"]
mod tests;
