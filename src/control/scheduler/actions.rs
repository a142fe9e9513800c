//! The writes and Events that carry out scheduling decisions.

use crate::extender::{ExtenderCall, ExtenderRequest};
use crate::volume_supply::assign;
use crate::{NodeInfo, VolumeRequirements};
use k8s_openapi::api::core::v1::{Pod, PodCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use raftsman_api::volumes::SELECTED_NODE;
use raftsman_reconciler::{Action, Now, TypeMeta, objects, pods, volume_matching};
use raftsman_resources::kind::Subresource;
use raftsman_state::{Key, Object};
use serde_json::{Value, json};
use std::collections::HashSet;

pub fn bind(object: &Object, node: &str) -> Action {
    Action::Bind { pod: object.key.clone(), uid: object.meta.uid.clone(), node: node.into() }
}

/// Sends a request about the pod to these extenders.
pub fn request(object: &Object, extenders: Vec<usize>, request: ExtenderCall) -> Action {
    let query = ExtenderRequest { uid: object.meta.uid.clone(), extenders, ask: request };
    // Serializing plain data cannot fail.
    Action::Query { about: object.key.clone(), request: serde_json::to_value(query).unwrap_or_default() }
}

pub fn scheduled_event(object: &Object, node: &str) -> Action {
    let message = format!("Successfully assigned {}/{} to {node}", object.key.namespace(), object.key.name());
    objects::normal_event(object, TypeMeta::POD, "Scheduled", message)
}

/// Pre-binds existing PVs to a pod's claims, then annotates the claims with the node. Adds both to `reserved`.
///
/// If the controller chose the PVs claim by claim, pods could each get a part of a node's PVs and wait for each other.
pub fn reserve_volumes(volumes: &VolumeRequirements, node: &NodeInfo, reserved: &mut HashSet<Key>) -> Vec<Action> {
    let assigned = assign(&volumes.supplies, node);

    let mut chain = Vec::new();
    let mut annotations = Vec::new();
    for claim in &volumes.unselected {
        let position = volumes.supplies.iter().position(|supply| supply.claim == claim.key);
        let volume = position.and_then(|position| assigned[position]);
        if let Some(volume) = volume {
            reserved.insert(volume.key.clone());
            chain.push(volume_matching::bind_volume(volume, claim));
        }

        reserved.insert(claim.key.clone());
        annotations.push(Action::Patch {
            key: claim.key.clone(),
            uid: claim.meta.uid.clone(),
            // The controller updates the claim as soon as it sees the pre-bound PV.
            revision: volume.is_none().then_some(claim.revision),
            patch: json!({ "metadata": { "annotations": { SELECTED_NODE: &*node.name } } }),
            subresource: None,
        });
    }

    chain.extend(annotations);
    chain
}

fn patch_status(object: &Object, fields: Value) -> Action {
    Action::Patch {
        key: object.key.clone(),
        uid: object.meta.uid.clone(),
        revision: Some(object.revision),
        patch: json!({ "status": fields }),
        subresource: Some(Subresource::Status),
    }
}

/// A pod's conditions with this one set.
fn with_condition(pod: &Pod, condition: PodCondition) -> Vec<PodCondition> {
    let mut conditions = pod.status.as_ref().and_then(|status| status.conditions.clone());
    raftsman_apimachinery::conditions::set(&mut conditions, condition);
    conditions.unwrap_or_default()
}

/// Sets `PodScheduled=False` and the nominated node; `None` if the status has them already.
pub fn mark_unschedulable(
    object: &Object,
    pod: &Pod,
    reason: &str,
    message: &str,
    nominated: Option<&str>,
    now: &Now,
) -> Option<Action> {
    let old = pods::condition(pod, "PodScheduled").filter(|old| old.status == "False");
    let same = old.is_some_and(|old| old.reason.as_deref() == Some(reason) && old.message.as_deref() == Some(message));
    if same && nominated_node(pod) == nominated {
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

    Some(patch_status(object, json!({ "conditions": with_condition(pod, condition), "nominatedNodeName": nominated })))
}

pub fn nominated_node(pod: &Pod) -> Option<&str> {
    pod.status.as_ref()?.nominated_node_name.as_deref().filter(|node| !node.is_empty())
}

pub fn clear_nomination(object: &Object) -> Action {
    patch_status(object, json!({ "nominatedNodeName": null }))
}

/// Deletes a victim to make room for a higher-priority pod.
pub fn preempt(victim: &Object, pod: &Pod, preemptor: &Object, node: &str, now: &Now) -> Vec<Action> {
    let condition = PodCondition {
        type_: "DisruptionTarget".to_owned(),
        status: "True".to_owned(),
        reason: Some("PreemptionByScheduler".to_owned()),
        message: Some("default-scheduler: preempting to accommodate a higher priority pod".to_owned()),
        last_transition_time: Some(Time(now.time)),
        ..PodCondition::default()
    };

    let key = victim.key.clone();
    let uid = victim.meta.uid.clone();
    vec![
        patch_status(victim, json!({ "conditions": with_condition(pod, condition) })),
        Action::Delete { key, uid, revision: None, grace: None, propagation: None },
        objects::normal_event(
            victim,
            TypeMeta::POD,
            "Preempted",
            format!("Preempted by pod {} on node {node}", preemptor.meta.uid),
        ),
    ]
}
