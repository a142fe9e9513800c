//! Deletion semantics as pure functions: grace periods, finalizers and propagation policies.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/registry/rest/delete.go` and
//! `staging/src/k8s.io/apiserver/pkg/registry/generic/registry/store.go`.

use super::{DeleteOptions, Propagation, Target};
use crate::allocator;
use raftsman_apimachinery::value::{At, remove, set};
use raftsman_apimachinery::{meta, time};
use raftsman_resources::crd::CRDS;
use raftsman_resources::kind::{DeletionGrace, RequestTime};
use raftsman_state::{Op, Resource, View};
use serde_json::Value;

const DELETION_TIME: &str = "metadata.deletionTimestamp";
const GRACE_PERIOD: &str = "metadata.deletionGracePeriodSeconds";

const FOREGROUND: &str = "foregroundDeletion";
const ORPHAN: &str = "orphan";

/// The effect of a delete request on an object.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum DeleteAction {
    /// Remove it immediately. If it was marked on the way, the response shows that state.
    Remove(Option<Value>),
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
    let policy = propagation(target, object, options);
    // Where upstream ignores a delete's policy, a request to keep the dependents still takes effect.
    let keeps_dependents = policy == Some(Propagation::Orphan);
    if is_pending(target, object, options) && !keeps_dependents {
        return DeleteAction::Pending;
    }

    let now = request_time.now.as_str();
    let is_first = !meta::is_deleting(object);
    let mut marked = object.clone();
    if is_first {
        target.kind.prepare_delete(&mut marked, request_time);
    }

    // As upstream, the first delete of a CRD only starts the deletion of its objects.
    if is_first && target.resource() == Resource::from(CRDS) && !keeps_dependents {
        set(&mut marked, DELETION_TIME, now);
        return DeleteAction::Mark(marked);
    }

    propagate(&mut marked, policy);
    if is_first && target.is_core("namespaces") {
        return terminate_namespace(marked, now);
    }

    let grace = grace_period(target, object, options).unwrap_or(0);
    if is_first {
        mark(&mut marked, grace, now);
    } else {
        shorten_grace_period(&mut marked, grace, now);
    }

    if is_finished(target, &marked) {
        // Kubernetes marks every pod before it removes it.
        return DeleteAction::Remove(target.is_core("pods").then_some(marked));
    }
    if marked == *object { DeleteAction::Pending } else { DeleteAction::Mark(marked) }
}

/// Whether an earlier delete is in progress that this one cannot hasten.
fn is_pending(target: &Target, object: &Value, options: &DeleteOptions) -> bool {
    if !meta::is_deleting(object) {
        return false;
    }
    if target.is_core("namespaces") {
        return !object.list("spec.finalizers").is_empty();
    }

    grace_period(target, object, options).is_some_and(|grace| grace > 0 && Some(grace) == object.int(GRACE_PERIOD))
}

/// The effective grace period in seconds, or `None` if the kind has none. A repeated delete can only shorten it.
pub(super) fn grace_period(target: &Target, object: &Value, options: &DeleteOptions) -> Option<i64> {
    if !target.is_core("pods") {
        return None;
    }

    // As upstream, a negative period means one second.
    let requested = options.grace.map(|seconds| if seconds < 0 { 1 } else { seconds });
    if meta::is_deleting(object) {
        let current = object.int(GRACE_PERIOD).unwrap_or(0).max(0);
        return Some(requested.map_or(current, |seconds| seconds.min(current)));
    }

    match target.kind.deletion_grace(object) {
        DeletionGrace::Immediate => Some(0),
        DeletionGrace::Seconds(default) => Some(requested.unwrap_or(default)),
    }
}

fn mark(object: &mut Value, grace: i64, now: &str) {
    let deadline = time::add_seconds(now, grace).unwrap_or_else(|| now.to_owned());
    set(object, DELETION_TIME, deadline);
    set(object, GRACE_PERIOD, grace);

    if let Some(generation) = object.int("metadata.generation").filter(|generation| *generation > 0) {
        set(object, "metadata.generation", generation.saturating_add(1));
    }
}

/// The new period counts from the first delete. If it is already over, it ends now, but does not become a forced delete.
fn shorten_grace_period(object: &mut Value, grace: i64, now: &str) {
    let current = object.int(GRACE_PERIOD).unwrap_or(0);
    set(object, GRACE_PERIOD, grace);
    if grace >= current {
        return;
    }

    let deadline = time::add_seconds(object.text(DELETION_TIME), grace - current);
    match deadline.filter(|deadline| time::elapsed(now, deadline).is_some_and(|remaining| remaining > 0)) {
        Some(deadline) => set(object, DELETION_TIME, deadline),
        None => {
            set(object, DELETION_TIME, now);
            set(object, GRACE_PERIOD, grace.min(1));
        }
    }
}

/// A namespace stays terminating until its content is deleted and its `spec.finalizers` are removed.
fn terminate_namespace(mut namespace: Value, now: &str) -> DeleteAction {
    if meta::finalizers(&namespace).is_empty() && namespace.list("spec.finalizers").is_empty() {
        return DeleteAction::Remove(None);
    }

    set(&mut namespace, DELETION_TIME, now);
    set(&mut namespace, "status.phase", "Terminating");
    DeleteAction::Mark(namespace)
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

    match options.orphan_dependents {
        Some(true) => Some(Propagation::Orphan),
        // Upstream's storage of namespaces reads the flag in this way.
        Some(false) if target.is_core("namespaces") && !meta::is_deleting(object) => Some(Propagation::Foreground),
        Some(false) => Some(Propagation::Background),
        None => options.propagation.or(default),
    }
}

/// `propagationPolicy` becomes finalizers, which the garbage collector removes.
fn propagate(object: &mut Value, policy: Option<Propagation>) {
    let Some(policy) = policy else { return };
    let wanted = match policy {
        Propagation::Orphan => Some(ORPHAN),
        Propagation::Foreground => Some(FOREGROUND),
        Propagation::Background => None,
    };

    // Finalizers that already express the policy keep their order.
    if meta::finalizers(object).into_iter().filter(|name| matches!(*name, FOREGROUND | ORPHAN)).eq(wanted) {
        return;
    }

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
    object.int(GRACE_PERIOD).unwrap_or(0) == 0
}

/// The operations that remove an object and release its reservations. They are derived from the stored object, `old`,
/// not from the write that triggers the removal.
pub(super) fn removal_ops(view: &View, target: &Target, old: &Value) -> Vec<Op> {
    let mut ops = vec![Op::Delete { key: target.key() }];
    ops.extend(allocator::release(view, target, old));
    if target.resource() == Resource::from(CRDS) {
        // Drop the history of a deleted CRD's resource; it can no longer be read.
        let plural = old.text("spec.names.plural");
        let group = old.text("spec.group");
        ops.push(Op::Compact { resource: Resource::from(format!("{group}/{plural}").as_str()), floor: u64::MAX });
    }
    ops
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_shortened_grace_period_does_not_end_in_the_past() {
        let at_second = |second: i64| format!("2026-01-02T15:00:{second}Z");

        for (requested, deadline, grace) in [(25, 25, 25), (10, 20, 1), (0, 20, 0)] {
            let mut pod =
                json!({ "metadata": { "deletionTimestamp": at_second(30), "deletionGracePeriodSeconds": 30 } });
            shorten_grace_period(&mut pod, requested, &at_second(20));

            assert_eq!(pod.text(DELETION_TIME), at_second(deadline));
            assert_eq!(pod.int(GRACE_PERIOD), Some(grace));
        }
    }
}
