//! Pods: how their controllers make them, and what their status says.

use crate::objects::PODS;
use crate::plan::BURST;
use crate::subject::Subject;
use crate::{Action, Key, Now, conditions};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, PodCondition, PodTemplateSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use raftsman_api::pod::{PodState, is_terminal_phase};
use raftsman_state::{Object, View};
use std::time::Duration;

pub use raftsman_api::pod::{is_ready, is_terminal};

/// Pods of one owner that may wait for a node at once.
const WAIT_MOST: usize = 5000;
/// Why an owner gets no more pods for now.
pub(crate) const TOO_MANY_WAIT: &str = "5000 of its pods wait for a node: more are made when some of these have one";

/// The condition of a pod that is ended for another reason than its own.
pub(crate) const DISRUPTED: &str = "DisruptionTarget";

/// The pod's conditions with the word that it is ended for this reason.
pub(crate) fn disrupted(pod: &Pod, reason: &str, message: &str, now: Timestamp) -> Option<Vec<PodCondition>> {
    let mut all = pod.status.as_ref().and_then(|status| status.conditions.clone());
    let condition = PodCondition {
        type_: DISRUPTED.to_owned(),
        status: "True".to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message.to_owned()),
        last_transition_time: Some(Time(now)),
        ..PodCondition::default()
    };
    conditions::set(&mut all, condition);
    all
}

/// How many of an owner's missing pods are to be made now, given those that it has. Anybody may ask for two thousand million:
/// what that takes follows from the nodes that there are, not from the number.
pub(crate) fn may_make<'a>(missing: usize, held: impl IntoIterator<Item = &'a Pod>) -> usize {
    let waiting = held.into_iter().filter(|pod| is_active(pod) && node_name(pod).is_none()).count();
    missing.min(BURST).min(WAIT_MOST.saturating_sub(waiting))
}

/// A pod of a template under a name, for its controller to be completed.
pub(crate) fn of_template(template: &PodTemplateSpec, owner: &Subject, name: &str, prefix: String) -> Pod {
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

/// Makes a pod, and says so.
pub(crate) fn creation(owner: &Subject, key: Key, pod: &Pod) -> Vec<Action> {
    let Ok(object) = serde_json::to_value(pod) else {
        return Vec::new();
    };
    let told = owner.event(true, "SuccessfulCreate", format!("Created pod: {}", key.name()));
    vec![Action::Create { key, object }, told]
}

/// Deletes a pod, and says so.
pub(crate) fn deletion(owner: &Subject, pod: &Object) -> Vec<Action> {
    let told = owner.event(true, "SuccessfulDelete", format!("Deleted pod: {}", pod.key.name()));
    vec![Action::delete(pod), told]
}

/// The key of a new pod, under a name that is free.
pub(crate) fn free_key(view: &View, now: &Now, namespace: &str, prefix: &str, salt: u64) -> Option<Key> {
    // Salts of one plan lie close to each other: a name that is taken must not lead to a neighbour's.
    let keys = (0..16_u64).map(|attempt| Key::new(&PODS, namespace, &now.name(prefix, (attempt << 32) | salt)));
    keys.into_iter().find(|key| view.get(key).is_none())
}

/// Its phase; the empty string before there is one.
pub fn phase(pod: &Pod) -> &str {
    pod.phase()
}

/// It has ended, by what is known of it without decoding.
pub(crate) fn has_ended(pod: &Object) -> bool {
    pod.meta.field("status.phase").is_some_and(is_terminal_phase)
}

/// Being deleted.
pub fn is_deleting(pod: &Pod) -> bool {
    pod.metadata.deletion_timestamp.is_some()
}

/// It counts as a replica: neither ended nor being deleted.
pub fn is_active(pod: &Pod) -> bool {
    !is_terminal(pod) && !is_deleting(pod)
}

/// A condition by type.
pub fn condition<'a>(pod: &'a Pod, kind: &str) -> Option<&'a PodCondition> {
    pod.status.as_ref()?.conditions.as_ref()?.iter().find(|condition| condition.type_ == kind)
}

/// Since when it is ready.
pub fn ready_since(pod: &Pod) -> Option<Timestamp> {
    let ready = condition(pod, "Ready").filter(|ready| ready.status == "True")?;
    ready.last_transition_time.as_ref().map(|time| time.0)
}

/// Available: ready for at least `min_ready`. `Err` says after how long it will be.
pub fn available(pod: &Pod, min_ready: Duration, now: Timestamp) -> Result<bool, Duration> {
    if !is_ready(pod) {
        return Ok(false);
    }
    if min_ready.is_zero() {
        return Ok(true);
    }
    let Some(since) = ready_since(pod) else {
        return Ok(false);
    };
    let ready_for = Duration::try_from(now.duration_since(since)).unwrap_or(Duration::ZERO);
    match min_ready.checked_sub(ready_for) {
        Some(left) if !left.is_zero() => Err(left),
        _ => Ok(true),
    }
}

/// The node it was given to.
pub fn node_name(pod: &Pod) -> Option<&str> {
    pod.spec.as_ref()?.node_name.as_deref().filter(|name| !name.is_empty())
}
