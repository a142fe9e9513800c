//! Node conditions for resource pressure and shutdown.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, NodeCondition};
use raftsman_node_host::pressure::{Condition, PressureConditions};
use raftsman_node_objects::time::to_meta_time;

fn set_condition(node: &mut Node, kind: &str, status: &str, (reason, message): (&str, &str), since: Timestamp) {
    let conditions = node.status.get_or_insert_default().conditions.get_or_insert_default();
    conditions.retain(|condition| condition.type_ != kind);
    conditions.push(NodeCondition {
        last_heartbeat_time: Some(to_meta_time(since)),
        last_transition_time: Some(to_meta_time(since)),
        message: Some(message.to_owned()),
        reason: Some(reason.to_owned()),
        status: status.to_owned(),
        type_: kind.to_owned(),
    });
}

/// Replaces the default (false) pressure conditions with the active ones.
pub fn set_pressure_conditions(node: &mut Node, pressure: &PressureConditions) {
    for (condition, since) in pressure {
        let reason_and_message = match condition {
            Condition::MemoryPressure => ("KubeletHasInsufficientMemory", "the node has insufficient memory available"),
            Condition::DiskPressure => ("KubeletHasDiskPressure", "the node has disk pressure"),
            Condition::PIDPressure => ("KubeletHasInsufficientPID", "the node has insufficient PID available"),
        };
        set_condition(node, condition.name(), "True", reason_and_message, *since);
    }
}

/// Marks the node NotReady during shutdown, so that no pod is scheduled to it.
pub fn set_shutting_down(node: &mut Node, now: Timestamp) {
    set_condition(node, "Ready", "False", ("KubeletNotReady", "node is shutting down"), now);
}
