//! Deletion semantics as pure functions: grace periods, finalizers and propagation policies.

use super::{DeleteOptions, Propagation, Target};
use crate::allocator;
use raftsman_apimachinery::value::{At, remove, set};
use raftsman_apimachinery::{meta, time};
use raftsman_registry::crd::CRDS;
use raftsman_registry::kind::{DeletionGrace, RequestTime};
use raftsman_state::{Op, Resource, View};
use serde_json::Value;

const FOREGROUND: &str = "foregroundDeletion";
const ORPHAN: &str = "orphan";

/// The effect of a delete request on an object.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum DeleteAction {
    /// Remove it immediately.
    Remove,
    /// Mark it for deletion, or update its mark, and keep it for now.
    Mark(Value),
    /// It is already marked; nothing changes.
    Pending,
}

pub(super) fn decide(
    target: &Target,
    object: &Value,
    options: &DeleteOptions,
    request_time: &RequestTime,
) -> DeleteAction {
    let mut marked = object.clone();
    propagate(&mut marked, propagation(target, object, options));
    if !meta::is_deleting(object) {
        target.kind.prepare_delete(&mut marked, request_time);
    }
    if target.is_core("namespaces") {
        return decide_namespace(marked, object, request_time);
    }
    let grace = grace_period(target, object, options);
    let has_finalizers = !meta::finalizers(&marked).is_empty();
    if grace == 0 && !has_finalizers {
        return DeleteAction::Remove;
    }
    mark(&mut marked, object, grace, options.grace.is_some(), request_time);
    if marked == *object { DeleteAction::Pending } else { DeleteAction::Mark(marked) }
}

/// The response for a pod that is removed at once. Kubernetes marks every pod before it removes it.
pub(super) fn removed_pod(target: &Target, object: &Value, request_time: &RequestTime) -> Option<Value> {
    if !target.is_core("pods") || meta::is_deleting(object) {
        return None;
    }

    let mut marked = object.clone();
    mark(&mut marked, object, 0, false, request_time);
    Some(marked)
}

/// The effective grace period, in seconds.
fn grace_period(target: &Target, object: &Value, options: &DeleteOptions) -> i64 {
    match target.kind.deletion_grace(object) {
        DeletionGrace::Immediate => 0,
        DeletionGrace::Seconds(default_grace) => match options.grace {
            // Upstream: negative means one second.
            Some(requested) if requested < 0 => 1,
            Some(requested) => requested,
            None => default_grace,
        },
    }
}

fn mark(marked: &mut Value, object: &Value, grace: i64, requested: bool, request_time: &RequestTime) {
    let now = request_time.now.as_str();
    match meta::deletion_timestamp(object) {
        None => {
            let at = time::add_seconds(now, grace).unwrap_or_else(|| now.to_owned());
            set(marked, "metadata.deletionTimestamp", at);
            set(marked, "metadata.deletionGracePeriodSeconds", grace);
            if let Some(generation) = object.int("metadata.generation").filter(|generation| *generation > 0) {
                set(marked, "metadata.generation", generation.saturating_add(1));
            }
        }
        // A repeated delete can only shorten the grace period, and only if it requests one or the effective period is
        // now zero.
        Some(at) => {
            let given = object.int("metadata.deletionGracePeriodSeconds").unwrap_or(0);
            if grace < given && (requested || grace == 0) {
                let at = time::add_seconds(at, grace - given).unwrap_or_else(|| now.to_owned());
                set(marked, "metadata.deletionTimestamp", at);
                set(marked, "metadata.deletionGracePeriodSeconds", grace);
            }
        }
    }
}

/// A namespace stays terminating until its content is deleted and its `spec.finalizers` are removed.
fn decide_namespace(mut marked: Value, object: &Value, request_time: &RequestTime) -> DeleteAction {
    if meta::finalizers(&marked).is_empty() && object.list("spec.finalizers").is_empty() {
        return DeleteAction::Remove;
    }
    if !meta::is_deleting(object) {
        set(&mut marked, "metadata.deletionTimestamp", request_time.now.as_str());
    }
    set(&mut marked, "status.phase", "Terminating");
    if marked == *object { DeleteAction::Pending } else { DeleteAction::Mark(marked) }
}

/// The policy of a delete. If it specifies none, existing finalizers decide, otherwise the kind's default.
fn propagation(target: &Target, object: &Value, options: &DeleteOptions) -> Option<Propagation> {
    let info = target.info();
    // As upstream, Events support no garbage collection.
    if info.plural == "events" && matches!(info.group, "" | "events.k8s.io") {
        return Some(Propagation::Background);
    }

    let has_policy_finalizer = meta::finalizers(object).iter().any(|name| matches!(*name, FOREGROUND | ORPHAN));
    let default = (target.kind.orphans_by_default() && !has_policy_finalizer).then_some(Propagation::Orphan);

    options.propagation.or(default)
}

/// `propagationPolicy` becomes finalizers, which the garbage collector removes.
fn propagate(object: &mut Value, policy: Option<Propagation>) {
    let Some(policy) = policy else { return };
    let wanted = match policy {
        Propagation::Orphan => Some(ORPHAN),
        Propagation::Foreground => Some(FOREGROUND),
        Propagation::Background => None,
    };
    let mut finalizers: Vec<Value> = object
        .list("metadata.finalizers")
        .iter()
        .filter(|name| !matches!(name.as_str(), Some(FOREGROUND | ORPHAN)))
        .cloned()
        .collect();
    finalizers.extend(wanted.map(Value::from));
    if finalizers.is_empty() {
        remove(object, "metadata.finalizers");
    } else {
        set(object, "metadata.finalizers", finalizers);
    }
}

/// Whether a terminating object can be removed: it has no finalizers and no grace period.
pub(super) fn is_finished(target: &Target, object: &Value) -> bool {
    if !meta::is_deleting(object) || !meta::finalizers(object).is_empty() {
        return false;
    }
    if target.is_core("namespaces") {
        return object.list("spec.finalizers").is_empty();
    }
    object.int("metadata.deletionGracePeriodSeconds").unwrap_or(0) == 0
}

/// The operations that remove an object and release its reservations. They are derived from the stored object, `old`,
/// not from the write that triggers the removal.
pub(super) fn removal_ops(view: &View, target: &Target, old: &Value) -> Vec<Op> {
    let mut ops = vec![Op::Delete { key: target.key() }];
    ops.extend(allocator::release(view, target, old));
    if target.resource() == Resource::from(CRDS) {
        // Drop the history of a deleted CRD's resource; it can no longer be read.
        let (plural, group) = (old.text("spec.names.plural"), old.text("spec.group"));
        ops.push(Op::Compact { resource: Resource::from(format!("{group}/{plural}").as_str()), floor: u64::MAX });
    }
    ops
}
