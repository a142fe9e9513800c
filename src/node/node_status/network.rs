//! Network conditions and annotations of the Node.

use super::node::condition;
use crate::time::to_meta_time;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, NodeCondition};
use raftsman_api::backend::{PEERS_UNREACHABLE, REACHABILITY_ANNOTATION, Reachability};
use raftsman_api::load_balancer::HOST_PORTS_ANNOTATION;

/// Adds the `NetworkUnavailable` condition. It is true when `blocked` names something that drops pod traffic, so that
/// no pod is scheduled here. `since` is the last transition time.
pub fn set_network_unavailable(node: &mut Node, blocked: Option<&str>, since: Timestamp) {
    let (status, reason, message) = match blocked {
        Some(blocker) => ("True", "ForwardingBlocked", blocker),
        None => ("False", "RaftsmanIsUp", "this host forwards pod traffic"),
    };
    let conditions = node.status.get_or_insert_default().conditions.get_or_insert_default();
    conditions.push(NodeCondition {
        last_heartbeat_time: Some(to_meta_time(since)),
        last_transition_time: Some(to_meta_time(since)),
        message: Some(message.to_owned()),
        reason: Some(reason.to_owned()),
        status: status.to_owned(),
        type_: "NetworkUnavailable".to_owned(),
    });
}

/// Adds the `PeersUnreachable` condition. It taints nothing, because either end of a path may be at fault.
pub fn set_path_failures(node: &mut Node, failures: Option<&[String]>, since: Timestamp) {
    let condition = match failures {
        None => NodeCondition {
            status: "Unknown".to_owned(),
            ..condition(PEERS_UNREACHABLE, false, "NotTested", "the paths to other nodes are being tested", since)
        },
        Some([]) => {
            condition(PEERS_UNREACHABLE, false, "NoPathFailed", "no test of a path to another node fails", since)
        }
        Some(failures) => condition(PEERS_UNREACHABLE, true, "PathFailed", &failures.join("; "), since),
    };

    node.status.get_or_insert_default().conditions.get_or_insert_default().push(condition);
}

/// An empty list removes the annotation.
pub fn set_used_ports(node: &mut Node, ports: &str) {
    node.metadata.annotations.get_or_insert_default().insert(HOST_PORTS_ANNOTATION.to_owned(), ports.to_owned());
}

/// Adds the annotation that other nodes need to reach this node's pods.
pub fn set_reachability(node: &mut Node, reachability: &Reachability) {
    node.metadata
        .annotations
        .get_or_insert_default()
        .insert(REACHABILITY_ANNOTATION.to_owned(), reachability.to_string());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn condition_names_blocking_firewall() {
        let condition_for = |blocked| {
            let mut node = Node::default();
            set_network_unavailable(&mut node, blocked, Timestamp::UNIX_EPOCH);
            let condition = node.status.unwrap().conditions.unwrap().remove(0);
            (condition.type_, condition.status, condition.reason.unwrap(), condition.message.unwrap())
        };

        let (kind, status, reason, message) = condition_for(Some("chain forward of table inet filter drops"));
        assert_eq!(
            (kind.as_str(), status.as_str(), reason.as_str()),
            ("NetworkUnavailable", "True", "ForwardingBlocked")
        );
        assert!(message.contains("inet filter"));

        assert_eq!(condition_for(None).1, "False");
    }
}
