//! Reads node conditions, and sets those of a lost node to `Unknown`.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, NodeCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use raftsman_reconciler::{Action, Now, TypeMeta, objects};
use raftsman_state::Object;
use serde_json::json;

const NODE_REPORTED_CONDITIONS: &[&str] = &["Ready", "MemoryPressure", "DiskPressure", "PIDPressure"];

/// The status of the `Ready` condition.
pub(super) fn ready_status(node: &Node) -> Option<&str> {
    condition(node, "Ready")
}

pub(crate) fn ready_transition_time(node: &Node) -> Option<Timestamp> {
    let conditions = node.status.as_ref()?.conditions.as_ref()?;
    let ready_condition = conditions.iter().find(|condition| condition.type_ == "Ready")?;
    ready_condition.last_transition_time.as_ref().map(|time| time.0)
}

/// The status of a condition.
pub(super) fn condition<'a>(node: &'a Node, kind: &str) -> Option<&'a str> {
    let conditions = node.status.as_ref()?.conditions.as_ref()?;
    conditions.iter().find(|condition| condition.type_ == kind).map(|condition| condition.status.as_str())
}

/// Sets the conditions that the node reports to `Unknown`, and records an Event.
pub(super) fn mark_unknown(object: &Object, node: &Node, now: &Now) -> Vec<Action> {
    let mut conditions = node.status.as_ref().and_then(|status| status.conditions.clone()).unwrap_or_default();
    for kind in NODE_REPORTED_CONDITIONS {
        match conditions.iter_mut().find(|condition| condition.type_ == *kind) {
            Some(condition) => {
                condition.status = "Unknown".to_owned();
                condition.reason = Some("NodeStatusUnknown".to_owned());
                condition.message = Some("Kubelet stopped posting node status.".to_owned());
                condition.last_transition_time = Some(Time(now.time));
            }
            None => conditions.push(NodeCondition {
                type_: (*kind).to_owned(),
                status: "Unknown".to_owned(),
                reason: Some("NodeStatusNeverUpdated".to_owned()),
                message: Some("Kubelet never posted node status.".to_owned()),
                last_transition_time: Some(Time(now.time)),
                ..NodeCondition::default()
            }),
        }
    }

    let name = object.key.name();
    vec![
        Action::patch_status(object, json!({ "status": { "conditions": conditions } })),
        objects::normal_event(
            object,
            TypeMeta::NODE,
            "NodeNotReady",
            format!("Node {name} status is now: NodeNotReady"),
        ),
    ]
}

/// Whether the node is not ready because its machine is shutting down. The message is the kubelet's.
pub(crate) fn is_shutting_down(node: &Node) -> bool {
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| {
        condition.type_ == "Ready"
            && condition.status == "False"
            && condition.message.as_deref() == Some("node is shutting down")
    })
}
