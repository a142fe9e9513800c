//! Garbage collector: background, foreground and orphan deletion of dependents by owner reference.
//!
//! Mirrors Kubernetes' `pkg/controller/garbagecollector/garbagecollector.go`.

mod owners;

use owners::{OwnerState, classify, has_only_live_owners, invalid_owner_event, is_deleting_dependents, is_namespaced};
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::{At, set};
use raftsman_reconciler::ownership::dependents;
use raftsman_reconciler::plan::BURST;
use raftsman_reconciler::{Action, Controller, Now, Plan, Propagation, WorkKey};
use raftsman_state::{Change, Object, View};
use serde_json::{Value, json};

const FOREGROUND: &str = "foregroundDeletion";
const ORPHAN: &str = "orphan";

pub struct GarbageCollector;

impl Controller for GarbageCollector {
    fn name(&self) -> &'static str {
        "garbage-collector-controller"
    }

    fn affected_keys(&self, change: &Change, view: &View) -> Vec<WorkKey> {
        let object = &change.object;
        let mut keys = Vec::new();

        if change.deleted {
            // Its dependents, and the owners that were waiting for it.
            if !object.meta.uid.is_empty() {
                keys.extend(view.by_owner(&object.meta.uid).map(|dependent| dependent.key.clone()));
            }
            let owners = object.meta.owners.iter().filter_map(|owner| view.by_uid(&owner.uid));
            keys.extend(owners.filter(|owner| owner.meta.deleting).map(|owner| owner.key.clone()));
            return keys;
        }

        let before = change.previous.as_ref();
        let owners_changed = before.is_none_or(|before| before.meta.owners != object.meta.owners);
        if object.meta.deleting || (owners_changed && !has_only_live_owners(view, object)) {
            keys.push(object.key.clone());
        }

        if object.meta.deleting && !object.meta.uid.is_empty() {
            let mut owned = view.by_owner(&object.meta.uid).peekable();
            if owned.peek().is_some() && begins_deletion(change) {
                keys.extend(owned.map(|dependent| dependent.key.clone()));
            }
        }

        if owners_changed {
            // Terminating owners that this dependent may have been blocking.
            let left = before.into_iter().flat_map(|before| &before.meta.owners);
            let left = left.filter_map(|owner| view.by_uid(&owner.uid)).filter(|owner| owner.meta.deleting);
            keys.extend(left.map(|owner| owner.key.clone()));
        }

        keys
    }

    fn all_keys(&self, view: &View) -> Vec<WorkKey> {
        let mut keys = Vec::new();
        // Siblings are usually adjacent, so their owners are looked up once.
        let mut last_settled: Option<&Object> = None;
        for object in view.tables().flat_map(|(_, table)| table.list(None, None)) {
            let is_sibling = |other: &Object| {
                other.meta.owners == object.meta.owners && other.key.namespace() == object.key.namespace()
            };
            if !object.meta.deleting && (last_settled.is_some_and(is_sibling) || has_only_live_owners(view, object)) {
                last_settled = Some(&**object);
            } else {
                keys.push(object.key.clone());
            }
        }

        keys
    }

    fn plan(&self, view: &View, key: &WorkKey, _now: &Now) -> Plan {
        let Some(object) = view.get(key).filter(|object| !object.meta.uid.is_empty()) else {
            return Plan::none();
        };

        if object.meta.deleting {
            let json: Value = serde_json::from_slice(&object.json()).unwrap_or_default();
            let finalizers = meta::finalizers(&json);
            if finalizers.contains(&ORPHAN) {
                return orphan_dependents(view, object, &finalizers);
            }
            if finalizers.contains(&FOREGROUND) {
                return finish_foreground_deletion(view, object, &finalizers);
            }
            return Plan::none();
        }

        if has_only_live_owners(view, object) { Plan::none() } else { collect_dependent(view, object) }
    }
}

/// Whether a terminating object was not terminating before, or now waits for its dependents. Its other changes, such
/// as a status update for each deleted pod, do not affect them.
fn begins_deletion(change: &Change) -> bool {
    let Some(before) = change.previous.as_ref().filter(|before| before.meta.deleting) else { return true };
    !is_deleting_dependents(before) && is_deleting_dependents(&change.object)
}

fn without_finalizer(object: &Object, finalizers: &[&str], name: &str) -> Plan {
    let rest: Vec<&str> = finalizers.iter().filter(|finalizer| **finalizer != name).copied().collect();
    let rest = if rest.is_empty() { Value::Null } else { json!(rest) };
    let mut plan = Plan::none();
    plan.push(Action::patch(object, json!({ "metadata": { "finalizers": rest } })));
    plan
}

/// A patch that removes the owner references whose UID matches `gone`.
fn without_owners(object: &Object, gone: impl Fn(&str) -> bool) -> Action {
    let json: Value = serde_json::from_slice(&object.json()).unwrap_or_default();
    let rest: Vec<Value> =
        json.list("metadata.ownerReferences").iter().filter(|owner| !gone(owner.text("uid"))).cloned().collect();
    let rest = if rest.is_empty() { Value::Null } else { rest.into() };
    Action::patch(object, json!({ "metadata": { "ownerReferences": rest } }))
}

fn delete(object: &Object, propagation: Propagation) -> Action {
    let key = object.key.clone();
    let uid = object.meta.uid.clone();
    // Require the revision at which the owners were checked: the object may have gained an owner since.
    Action::Delete { key, uid, revision: Some(object.revision), grace: None, propagation: Some(propagation) }
}

/// Removes the owner reference from every dependent, then the `orphan` finalizer from the owner.
fn orphan_dependents(view: &View, owner: &Object, finalizers: &[&str]) -> Plan {
    let uid = &owner.meta.uid;
    let mut plan = Plan::none();
    for dependent in dependents(view, owner).take(BURST) {
        plan.push(without_owners(dependent, |owner| *owner == **uid));
    }
    if plan.is_empty() { without_finalizer(owner, finalizers, ORPHAN) } else { plan }
}

/// Removes the `foregroundDeletion` finalizer once no blocking dependent is left.
fn finish_foreground_deletion(view: &View, owner: &Object, finalizers: &[&str]) -> Plan {
    let uid = &owner.meta.uid;
    // An object that owns itself does not wait for itself.
    let mut others = dependents(view, owner).filter(|dependent| dependent.meta.uid != *uid);
    if !others.any(|dependent| blocks(dependent, uid)) {
        return without_finalizer(owner, finalizers, FOREGROUND);
    }
    // Dependents have their own work keys, which were queued when the owner's deletion began.
    Plan::none()
}

fn blocks(dependent: &Object, owner: &str) -> bool {
    dependent.meta.owners.iter().any(|reference| *reference.uid == *owner && reference.block_deletion)
}

/// Deletes an object once none of its owners remains.
fn collect_dependent(view: &View, object: &Object) -> Plan {
    let json: Value = serde_json::from_slice(&object.json()).unwrap_or_default();
    let owners = meta::owners(&json);
    let mut plan = Plan::none();

    // A cluster-scoped object cannot have a namespaced owner. Record an Event and delete nothing.
    if object.key.namespace().is_empty()
        && let Some(owner) = owners.iter().find(|owner| is_namespaced(view, owner))
    {
        plan.push(invalid_owner_event(object, owner));
        return plan;
    }

    let mut solid = 0;
    let mut waiting = 0;
    let mut lost = Vec::new();
    for owner in &owners {
        match classify(view, object, owner) {
            OwnerState::Solid => {
                solid += 1;
                continue;
            }
            OwnerState::WaitingForDependents => waiting += 1,
            OwnerState::Absent => {}
            OwnerState::OtherNamespace => plan.push(invalid_owner_event(object, owner)),
        }
        lost.push(owner.uid);
    }

    if lost.is_empty() {
        return plan;
    }
    if solid > 0 {
        plan.push(without_owners(object, |uid| lost.contains(&uid)));
        return plan;
    }

    let mut children = dependents(view, object).peekable();
    if waiting == 0 || children.peek().is_none() {
        plan.push(delete(object, propagation_policy(&json)));
    } else if children.any(|child| is_deleting_dependents(child)) && owners.iter().any(|owner| owner.block_deletion) {
        // Possibly an ownership cycle, which would deadlock: stop blocking the owners.
        plan.push(unblock_owners(object, &json));
    } else {
        plan.push(delete(object, Propagation::Foreground));
    }

    plan
}

/// The propagation policy that the object's finalizers request.
fn propagation_policy(object: &Value) -> Propagation {
    let finalizers = meta::finalizers(object);
    if finalizers.contains(&ORPHAN) {
        Propagation::Orphan
    } else if finalizers.contains(&FOREGROUND) {
        Propagation::Foreground
    } else {
        Propagation::Background
    }
}

/// A patch that clears `blockOwnerDeletion` in all owner references.
fn unblock_owners(object: &Object, json: &Value) -> Action {
    let mut owners = json.list("metadata.ownerReferences").to_vec();
    owners.iter_mut().filter(|owner| owner.flag("blockOwnerDeletion")).for_each(|owner| {
        set(owner, "blockOwnerDeletion", false);
    });
    Action::patch(object, json!({ "metadata": { "ownerReferences": owners } }))
}

#[cfg(test)]
mod tests;
