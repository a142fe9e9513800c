//! The life of nodes: who is silent for too long is lost, what it ran serves nobody, and its taints say so.

mod judge;
mod taints;
#[cfg(test)]
mod tests;
mod zones;

use crate::objects::{self, NODES, POD_NODE};
use crate::{Action, Controller, Heartbeats, Now, Plan, WorkKey, pods, simulation};
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use raftsman_state::{Change, Object, View};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

/// The key that stands for all nodes: from which of them pods are evicted is one decision.
fn evictions() -> WorkKey {
    WorkKey::new(&NODES, "", "")
}

/// The controller of nodes' lives.
pub struct NodeLifecycle {
    /// Signs of life under this leadership.
    pub heartbeats: Arc<dyn Heartbeats>,
    /// Silence after which a node is lost; every node gets it in full from a new leader, and from one that was cut off.
    pub grace: Duration,
}

impl NodeLifecycle {
    /// Nobody gives signs of life for it.
    fn simulates(&self, node: &Object) -> bool {
        simulation::is_simulated(node) && self.heartbeats.last_seen(node.key.name()).is_none()
    }

    /// How long a node may still be silent; zero when it is lost. It has been silent no longer than it has been there.
    fn left(&self, object: &Object, now: &Now) -> Duration {
        if self.simulates(object) {
            return self.grace;
        }
        let last = self.heartbeats.last_seen(object.key.name()).unwrap_or(Duration::ZERO);
        let silent = now.mono.saturating_sub(last.max(self.heartbeats.hears_since()));
        let created = objects::decode::<Node>(object).and_then(|node| node.metadata.creation_timestamp.clone());
        let age = created.map_or(silent, |created| now.since(created.0));
        self.grace.saturating_sub(silent.min(age))
    }
}

impl Controller for NodeLifecycle {
    fn name(&self) -> &'static str {
        "node-controller"
    }

    fn is_urgent(&self) -> bool {
        true
    }

    fn wants(&self, change: &Change, _view: &View) -> Vec<WorkKey> {
        if change.key().resource != *NODES {
            return Vec::new();
        }
        let ready = |object: &Arc<Object>| {
            objects::decode::<Node>(object).is_some_and(|node| judge::ready(&node) == Some("True"))
        };
        // While all are well, there is nothing to decide.
        let decides =
            change.deleted || !ready(&change.object) || change.previous.as_ref().is_some_and(|was| !ready(was));
        let node = (!change.deleted).then(|| change.key().clone());
        node.into_iter().chain(decides.then(evictions)).collect()
    }

    fn all(&self, view: &View) -> Vec<WorkKey> {
        objects::keys(view, &NODES).into_iter().chain([evictions()]).collect()
    }

    fn plan(&self, view: &View, key: &WorkKey, now: &Now) -> Plan {
        if *key == evictions() {
            return zones::evict(self, view, now).within_bounds();
        }
        let mut plan = Plan::none();
        let Some((object, node)) = objects::get::<Node>(view, key) else {
            return plan;
        };
        let left = self.left(&object, now);
        if left.is_zero() && judge::ready(&node) != Some("Unknown") {
            // The conditions first: taints and pods follow with the plan that this change asks for.
            plan.chain(judge::lost(&object, &node, now));
            return plan;
        }
        let alive = judge::ready(&node) == Some("True");
        if let Some(wanted) = taints::wanted(&node, false, now) {
            plan.push(Action::patch(&object, json!({ "spec": { "taints": wanted } })));
        }
        if !alive {
            for pod in view.by_index(POD_NODE, object.key.name()) {
                plan.chain(not_ready(pod, now));
            }
        }
        if !left.is_zero() && !self.simulates(&object) {
            plan.requeue(left);
        }
        plan.within_bounds()
    }
}

/// A pod on a node that is not ready serves nobody.
fn not_ready(object: &Object, now: &Now) -> Vec<Action> {
    let Some(pod) = objects::decode::<Pod>(object).filter(pods::is_ready) else {
        return Vec::new();
    };
    let mut conditions = pod.status.as_ref().and_then(|status| status.conditions.clone()).unwrap_or_default();
    for ready in conditions.iter_mut().filter(|condition| condition.type_ == "Ready") {
        ready.status = "False".to_owned();
        ready.reason = Some("NodeNotReady".to_owned());
        ready.last_transition_time = Some(Time(now.time));
    }
    vec![
        Action::patch_status(object, json!({ "status": { "conditions": conditions } })),
        objects::event(object, ("v1", "Pod"), false, "NodeNotReady", "Node is not ready".to_owned()),
    ]
}
