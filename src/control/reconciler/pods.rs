//! Pod helpers for workload controllers: creation, deletion and status predicates.
//!
//! Mirrors Kubernetes' `pkg/controller/controller_utils.go`.

use crate::objects::PODS;
use crate::plan::BURST;
use crate::subject::Subject;
use crate::{Action, Now, PodSummary};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, PodCondition, PodTemplateSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use raftsman_api::pod::{PodState, is_terminal_phase};
use raftsman_apimachinery::conditions;
use raftsman_state::Key;
use raftsman_state::{Change, Object, View};

pub use raftsman_api::pod::{is_ready, is_terminal};

/// Most unscheduled pods that one owner may have.
const MAX_UNSCHEDULED_PODS: usize = 5000;
pub const TOO_MANY_UNSCHEDULED_MESSAGE: &str =
    "5000 pods are waiting to be scheduled; more will be created when some of them are";

/// Approximate bound on the JSON of the pods that one plan creates.
const MAX_BURST_BYTES: usize = 2 << 20;

/// The condition of a pod that is terminated by a disruption.
pub const DISRUPTION_TARGET: &str = "DisruptionTarget";

/// The pod's conditions with `DisruptionTarget` set.
pub fn with_disruption_target(pod: &Pod, reason: &str, message: &str, now: Timestamp) -> Option<Vec<PodCondition>> {
    let mut all = pod.status.as_ref().and_then(|status| status.conditions.clone());
    let condition = PodCondition {
        type_: DISRUPTION_TARGET.to_owned(),
        status: "True".to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message.to_owned()),
        last_transition_time: Some(Time(now)),
        ..PodCondition::default()
    };
    conditions::set(&mut all, condition);
    all
}

/// How many of an owner's missing pods to create now. Any user can ask for two billion replicas, so the cost must
/// depend on the cluster's capacity rather than on that number.
pub fn creation_limit<'a>(owner: &Subject, missing: usize, existing: impl Iterator<Item = &'a PodSummary>) -> usize {
    let waiting = existing.filter(|pod| pod.is_active() && !pod.bound).count();
    missing.min(burst_limit(owner)).min(MAX_UNSCHEDULED_PODS.saturating_sub(waiting))
}

/// The most pods that one plan creates. Each is a copy of the owner's template, so a large owner gets fewer.
pub fn burst_limit(owner: &Subject) -> usize {
    (MAX_BURST_BYTES / owner.object.json_len().max(1)).clamp(1, BURST)
}

/// Whether a pod's change can alter who counts it, or in which state. Being scheduled and most status updates cannot.
pub fn affects_counts(change: &Change) -> bool {
    let Some(previous) = change.previous.as_ref().filter(|_| !change.deleted) else {
        return true;
    };
    let state = |object: &Object| {
        let pod = PodSummary::of(object);
        (pod.is_terminal(), pod.deleting, pod.ready, pod.ready_since, pod.failover)
    };
    let old = &previous.meta;
    let new = &change.object.meta;
    old.labels != new.labels || old.owners != new.owners || state(previous) != state(&change.object)
}

/// Whether a change binds a pod to a node, which may raise its owner's [`creation_limit`].
pub fn is_binding(change: &Change) -> bool {
    change.previous.as_ref().is_some_and(|previous| bound_node(previous) != bound_node(&change.object))
}

/// The node that a stored pod is bound to, without decoding it.
pub fn bound_node(pod: &Object) -> Option<&str> {
    pod.meta.field("spec.nodeName").filter(|name| !name.is_empty())
}

/// A pod built from a template, for the calling controller to complete.
pub fn from_template(template: &PodTemplateSpec, owner: &Subject, name: &str, prefix: String) -> Pod {
    let mut pod = Pod { spec: template.spec.clone(), ..Pod::default() };
    if let Some(metadata) = &template.metadata {
        pod.metadata.labels.clone_from(&metadata.labels);
        pod.metadata.annotations.clone_from(&metadata.annotations);
        pod.metadata.finalizers.clone_from(&metadata.finalizers);
    }
    pod.metadata.name = Some(name.to_owned());
    pod.metadata.generate_name = Some(prefix);
    pod.metadata.namespace = Some(owner.namespace().to_owned());
    pod.metadata.owner_references = Some(vec![owner.reference()]);
    pod
}

/// Creates a pod and records an Event.
pub fn create_actions(owner: &Subject, key: Key, pod: &Pod) -> Vec<Action> {
    let Ok(object) = serde_json::to_value(pod) else {
        return Vec::new();
    };
    let event = owner.normal_event("SuccessfulCreate", format!("Created pod: {}", key.name()));
    vec![Action::Create { key, object }, event]
}

/// Deletes a pod and records an Event.
pub fn delete_actions(owner: &Subject, pod: &Object) -> Vec<Action> {
    let event = owner.normal_event("SuccessfulDelete", format!("Deleted pod: {}", pod.key.name()));
    vec![Action::delete(pod), event]
}

/// The key of a new pod, with an unused generated name.
pub fn free_key(view: &View, now: &Now, namespace: &str, prefix: &str, salt: u64) -> Option<Key> {
    // Salts in one plan are consecutive, so a retry must not produce a neighbouring salt.
    let keys =
        (0..16_u64).map(|attempt| Key::new(&PODS, namespace, &now.generate_name(prefix, (attempt << 32) | salt)));
    keys.into_iter().find(|key| view.get(key).is_none())
}

/// The pod's phase; empty before it has one.
pub fn phase(pod: &Pod) -> &str {
    pod.phase()
}

/// Whether the pod is in a terminal phase, without decoding it.
pub fn is_terminated(pod: &Object) -> bool {
    pod.meta.field("status.phase").is_some_and(is_terminal_phase)
}

pub fn is_deleting(pod: &Pod) -> bool {
    pod.metadata.deletion_timestamp.is_some()
}

/// Whether the pod counts as a replica: neither terminated nor terminating.
pub fn is_active(pod: &Pod) -> bool {
    !is_terminal(pod) && !is_deleting(pod)
}

pub fn condition<'a>(pod: &'a Pod, kind: &str) -> Option<&'a PodCondition> {
    pod.status.as_ref()?.conditions.as_ref()?.iter().find(|condition| condition.type_ == kind)
}

/// When the pod became ready.
pub fn ready_since(pod: &Pod) -> Option<Timestamp> {
    let ready = condition(pod, "Ready").filter(|ready| ready.status == "True")?;
    ready.last_transition_time.as_ref().map(|time| time.0)
}

/// The node that the pod is bound to.
pub fn node_name(pod: &Pod) -> Option<&str> {
    pod.spec.as_ref()?.node_name.as_deref().filter(|name| !name.is_empty())
}
