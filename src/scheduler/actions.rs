//! What decisions come to as writes.

use crate::opinions::{Ask, Question};
use k8s_openapi::api::core::v1::{Pod, PodCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use raftsman_api::kind::Subresource;
use raftsman_api::volumes::SELECTED_NODE;
use raftsman_controllers::{Action, Now, objects, pods};
use raftsman_state::Object;
use serde_json::{Value, json};

/// The pod gets its node.
pub fn bind(object: &Object, node: &str) -> Action {
    Action::Bind { pod: object.key.clone(), uid: object.meta.uid.clone(), node: node.into() }
}

/// Extenders are asked about the pod.
pub fn ask(object: &Object, extenders: Vec<usize>, ask: Ask) -> Action {
    let question = Question { uid: object.meta.uid.clone(), extenders, ask };
    // It is plain data: nothing of it cannot be written.
    Action::Ask { about: object.key.clone(), question: serde_json::to_value(question).unwrap_or_default() }
}

/// The pod has its node.
pub fn bound(object: &Object, node: &str) -> Action {
    let message = format!("Successfully assigned {}/{} to {node}", object.key.namespace(), object.key.name());
    objects::event(object, ("v1", "Pod"), true, "Scheduled", message)
}

/// Tells a claim which node its first consumer is to run on.
pub fn tell(claim: &Object, node: &str) -> Action {
    Action::Patch {
        key: claim.key.clone(),
        uid: claim.meta.uid.clone(),
        revision: Some(claim.revision),
        patch: json!({ "metadata": { "annotations": { SELECTED_NODE: node } } }),
        part: None,
    }
}

fn status(object: &Object, status: Value) -> Action {
    Action::Patch {
        key: object.key.clone(),
        uid: object.meta.uid.clone(),
        revision: Some(object.revision),
        patch: json!({ "status": status }),
        part: Some(Subresource::Status),
    }
}

/// All conditions of a pod with this one in place of the one of its type.
fn with(pod: &Pod, condition: PodCondition) -> Vec<PodCondition> {
    let mut conditions = pod.status.as_ref().and_then(|status| status.conditions.clone());
    raftsman_api::conditions::set(&mut conditions, condition);
    conditions.unwrap_or_default()
}

/// The pod says why it has no node, and for which one it waits, unless it says so already.
pub fn waits(
    object: &Object,
    pod: &Pod,
    (reason, message): (&str, &str),
    nominated: Option<&str>,
    now: &Now,
) -> Option<Action> {
    let old = pods::condition(pod, "PodScheduled").filter(|old| old.status == "False");
    let same = old.is_some_and(|old| old.reason.as_deref() == Some(reason) && old.message.as_deref() == Some(message));
    if same && nominee(pod) == nominated {
        return None;
    }
    let condition = PodCondition {
        type_: "PodScheduled".to_owned(),
        status: "False".to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message.to_owned()),
        last_transition_time: Some(Time(now.time)),
        observed_generation: pod.metadata.generation,
        ..PodCondition::default()
    };
    Some(status(object, json!({ "conditions": with(pod, condition), "nominatedNodeName": nominated })))
}

/// The node that a pod says it waits for.
pub fn nominee(pod: &Pod) -> Option<&str> {
    pod.status.as_ref()?.nominated_node_name.as_deref().filter(|node| !node.is_empty())
}

/// A pod must look for another node than the one that it waits for.
pub fn forget_node(object: &Object) -> Action {
    status(object, json!({ "nominatedNodeName": null }))
}

/// The pod ends to make room for a more important one.
pub fn evict(victim: &Object, pod: &Pod, preemptor: &Object, node: &str, now: &Now) -> Vec<Action> {
    let condition = PodCondition {
        type_: "DisruptionTarget".to_owned(),
        status: "True".to_owned(),
        reason: Some("PreemptionByScheduler".to_owned()),
        message: Some("default-scheduler: preempting to accommodate a higher priority pod".to_owned()),
        last_transition_time: Some(Time(now.time)),
        ..PodCondition::default()
    };
    let (key, uid) = (victim.key.clone(), victim.meta.uid.clone());
    vec![
        status(victim, json!({ "conditions": with(pod, condition) })),
        Action::Delete { key, uid, revision: None, grace: None, propagation: None },
        objects::event(
            victim,
            ("v1", "Pod"),
            true,
            "Preempted",
            format!("Preempted by pod {} on node {node}", preemptor.meta.uid),
        ),
    ]
}
