//! Network conditions and annotations of the Node.

use super::node::{ConditionStatus, condition};
use crate::network::{NetworkStatus, NetworkStatusReceiver};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, NodeCondition};
use raftsman_api::backend::{PEERS_UNREACHABLE, REACHABILITY_ANNOTATION, Reachability};
use raftsman_api::load_balancer::HOST_PORTS_ANNOTATION;
use raftsman_node_objects::time::to_meta_time;

/// Follows the network's status, and remembers when each of its conditions last changed.
pub struct NetworkReport {
    status: NetworkStatusReceiver,
    is_ready: bool,
    readiness_since: Timestamp,
    problem: Option<String>,
    blocker: Option<String>,
    blocker_since: Timestamp,
    paths_since: Timestamp,
}

impl NetworkReport {
    pub fn new(status: &NetworkStatus) -> Self {
        let now = Timestamp::now();

        Self {
            status: status.subscribe(),
            is_ready: false,
            readiness_since: now,
            problem: None,
            blocker: None,
            blocker_since: now,
            paths_since: now,
        }
    }

    pub async fn wait_until_ready(&mut self) {
        let _ = self.status.ready.wait_for(|ready| *ready).await;
    }

    /// Dates the conditions of the first report from now.
    pub fn start(&mut self) {
        self.readiness_since = Timestamp::now();
        self.blocker_since = self.readiness_since;
        self.is_ready = *self.status.ready.borrow();
    }

    pub fn update_readiness(&mut self) {
        let is_ready = *self.status.ready.borrow_and_update();
        if is_ready != self.is_ready {
            self.is_ready = is_ready;
            self.readiness_since = Timestamp::now();
        }
    }

    pub fn update_problems(&mut self) {
        self.problem = self.status.problem.borrow_and_update().clone();

        let blocker = self.status.blocker.borrow_and_update().clone();
        if blocker != self.blocker {
            self.blocker = blocker;
            self.blocker_since = Timestamp::now();
        }
    }

    /// The error says why the network is not ready, if that is known.
    pub fn readiness(&self) -> Result<(), Option<&str>> {
        if self.is_ready { Ok(()) } else { Err(self.problem.as_deref()) }
    }

    pub fn readiness_since(&self) -> Timestamp {
        self.readiness_since
    }

    /// Sets the network's annotations, and its conditions other than `Ready`.
    pub fn set_status(&mut self, node: &mut Node) {
        set_network_unavailable(node, self.blocker.as_deref(), self.blocker_since);

        // `deploy` attributes a condition that is older than `Ready` to an earlier agent.
        let paths_since = self.paths_since.max(self.readiness_since);
        set_path_failures(node, self.status.path_failures.borrow().as_deref(), paths_since);

        set_used_ports(node, &self.status.used_ports.borrow_and_update());
        set_reachability(node, &self.status.reachability.borrow_and_update());
    }

    /// Returns when the Node should be reported again. Cancel-safe.
    pub async fn changed(&mut self) {
        let status = &mut self.status;

        tokio::select! {
            Ok(()) = status.ready.changed() => {}
            Ok(()) = status.problem.changed() => {}
            Ok(()) = status.blocker.changed() => {}
            Ok(()) = status.path_failures.changed() => self.paths_since = Timestamp::now(),
            Ok(()) = status.used_ports.changed() => {}
            Ok(()) = status.reachability.changed() => {}
            else => std::future::pending().await,
        }
    }
}

/// Adds the `NetworkUnavailable` condition. It is true when `blocked` names something that drops pod traffic, so that
/// no pod is scheduled here. `since` is the last transition time.
fn set_network_unavailable(node: &mut Node, blocked: Option<&str>, since: Timestamp) {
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
fn set_path_failures(node: &mut Node, failures: Option<&[String]>, since: Timestamp) {
    let condition = match failures {
        None => NodeCondition {
            status: "Unknown".to_owned(),
            ..condition(
                PEERS_UNREACHABLE,
                ConditionStatus::False,
                "NotTested",
                "the paths to other nodes are being tested",
                since,
            )
        },
        Some([]) => condition(
            PEERS_UNREACHABLE,
            ConditionStatus::False,
            "NoPathFailed",
            "no test of a path to another node fails",
            since,
        ),
        Some(failures) => {
            condition(PEERS_UNREACHABLE, ConditionStatus::True, "PathFailed", &failures.join("; "), since)
        }
    };

    node.status.get_or_insert_default().conditions.get_or_insert_default().push(condition);
}

/// An empty list removes the annotation.
fn set_used_ports(node: &mut Node, ports: &str) {
    node.metadata.annotations.get_or_insert_default().insert(HOST_PORTS_ANNOTATION.to_owned(), ports.to_owned());
}

/// Adds the annotation that other nodes need to reach this node's pods.
fn set_reachability(node: &mut Node, reachability: &Reachability) {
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
