//! Owner references: finding dependents and controllers, adoption and release (upstream's `ControllerRefManager`).
//!
//! Mirrors Kubernetes' `pkg/controller/controller_ref_manager.go`.

use crate::index::{LabelIndex, SelectorIndex};
use crate::objects::{self, PODS};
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
/// condition in addition to the selector; `can_adopt` filters the `orphans`, which are [`LabelIndex::orphaned_pods`].
pub fn claim_pods<'a>(
    view: &'a View,
    owner: &Subject,
    selector: &Selector,
    orphans: &LabelIndex,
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
        let orphans = orphans.select(view, owner.namespace(), selector).into_iter();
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

/// An owner's selector, for a [`SelectorIndex`]. It is kept with the owner, so that an index that has missed changes is
/// rebuilt without decoding. `read` runs once per revision of the owner, so it must be the same for all callers.
pub fn cached_selector(owner: &Object, read: impl FnOnce() -> Option<Selector>) -> Option<Selector> {
    owner.summary(|_| OwnerSelector(read())).0.clone()
}

/// The owners of type `resource` that control a dependent, or did so before its change.
pub fn affected_controllers(change: &Change, view: &View, resource: &Resource) -> Vec<WorkKey> {
    if view.table(resource).is_none_or(|table| table.is_empty()) {
        return Vec::new();
    }

    let previous = change.previous.iter().filter(|old| old.meta.owners != change.object.meta.owners);
    let objects = previous.chain([&change.object]);
    let controllers = objects.filter_map(|object| controller_of(view, object.key.namespace(), &object.meta));

    controllers.filter(|owner| owner.key.resource == *resource).map(|owner| owner.key.clone()).collect()
}

/// The `owners` that a dependent's change affects: its current and former controller, and potential adopters.
pub fn affected_owners(change: &Change, view: &View, owners: &SelectorIndex) -> Vec<WorkKey> {
    let mut keys = affected_controllers(change, view, owners.resource());

    // Potential adopters have already seen the object, unless its labels or owners changed.
    let is_unchanged = change.previous.as_ref().is_some_and(|old| {
        old.meta.labels == change.object.meta.labels && old.meta.owners == change.object.meta.owners
    });
    let objects = change.previous.iter().chain([&change.object]);
    let mut orphans = objects.filter(|object| object.meta.controller().is_none()).peekable();
    if !change.deleted && !is_unchanged && orphans.peek().is_some() {
        keys.extend(owners.selecting(view, orphans));
    }

    keys.sort_unstable();
    keys.dedup();
    keys
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::objects::REPLICATION_CONTROLLERS;
    use crate::testing::Cluster;
    use proptest::prelude::*;
    use raftsman_state::Key;
    use std::cell::Cell;

    thread_local! {
        static OWNERS_READ: Cell<usize> = const { Cell::new(0) };
    }

    /// An owner selects the pods with its own label `app`.
    fn selector_of(owner: &Object) -> Option<Selector> {
        OWNERS_READ.set(OWNERS_READ.get() + 1);
        cached_selector(owner, || Selector::parse(&format!("app={}", owner.meta.label("app")?)).ok())
    }

    fn object(kind: &str, number: usize, app: usize) -> Value {
        let uid = format!("{kind}{number}");
        let metadata =
            json!({"name": number.to_string(), "namespace": "x", "uid": uid, "labels": {"app": app.to_string()}});
        json!({"apiVersion": "v1", "kind": kind, "metadata": metadata})
    }

    fn last_pod_change(view: &View) -> &Change {
        view.changes_after(&PODS, 0).unwrap().last().unwrap()
    }

    #[test]
    fn a_new_orphan_reads_no_unchanged_owner() {
        let mut cluster = Cluster::default();
        let owners = SelectorIndex::new(&REPLICATION_CONTROLLERS, selector_of);
        (0..50).for_each(|number| drop(cluster.put(object("ReplicationController", number, number))));

        for number in 0..50 {
            cluster.put(object("Pod", number, number));
            let view = cluster.view();
            let adopter = Key::new(&REPLICATION_CONTROLLERS, "x", &number.to_string());
            assert_eq!(affected_owners(last_pod_change(&view), &view, &owners), [adopter]);
        }

        assert_eq!(OWNERS_READ.get(), 50);
    }

    /// Whether `owner` must be planned after a change of a pod.
    fn is_affected(owner: &Object, change: &Change) -> bool {
        let is_new_to_adopters =
            !change.deleted && change.previous.as_ref().is_none_or(|old| old.meta != change.object.meta);

        change.previous.iter().chain([&change.object]).any(|pod| match pod.meta.controller() {
            Some(reference) => reference.uid == owner.meta.uid,
            None => is_new_to_adopters && pod.meta.label("app") == owner.meta.label("app"),
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]
        #[test]
        fn affected_owners_match_a_scan(steps in prop::collection::vec((0..6_usize, 0..4_usize, 0..3_usize, 0..4_usize), 1..60)) {
            let mut cluster = Cluster::default();
            let owners = SelectorIndex::new(&REPLICATION_CONTROLLERS, selector_of);
            cluster.put(object("Pod", 0, 0));

            for (operation, number, app, owner) in steps {
                let mut pod = object("Pod", number, app);
                match operation {
                    0 => cluster.remove(&Key::new(&REPLICATION_CONTROLLERS, "x", &number.to_string())),
                    1 | 2 => {
                        cluster.put(object("ReplicationController", number, app));
                    }
                    3 => cluster.remove(&Key::new(&PODS, "x", &number.to_string())),
                    4 => {
                        cluster.put(pod);
                    }
                    _ => {
                        let uid = format!("ReplicationController{owner}");
                        pod["metadata"]["ownerReferences"] = json!([{"uid": uid, "controller": true}]);
                        cluster.put(pod);
                    }
                }

                let view = cluster.view();
                let change = last_pod_change(&view);
                let affected = view.list(&REPLICATION_CONTROLLERS, None).filter(|owner| is_affected(owner, change));
                let expected: Vec<Key> = affected.map(|owner| owner.key.clone()).collect();
                prop_assert_eq!(affected_owners(change, &view, &owners), expected);
            }
        }
    }
}
