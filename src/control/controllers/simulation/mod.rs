//! Simulated nodes: reports them as ready and their pods as running. No containers run, and the pods get no IPs.

mod pod;

use crate::Heartbeats;
use k8s_openapi::api::core::v1::{Node, Pod};
use raftsman_api::simulation::{IDLE, LABEL};
use raftsman_apimachinery::time;
use raftsman_reconciler::objects::{self, NODES, POD_NODE, PODS};
use raftsman_reconciler::{Action, Controller, Now, Plan, WorkKey};
use raftsman_state::Key;
use raftsman_state::{Change, Object, Resource, View};
use serde_json::json;
use std::collections::HashMap;
use std::sync::Arc;

/// Stands in for the agents of simulated nodes.
pub struct SimulationController {
    /// A node that sends heartbeats is real, whatever its labels say.
    pub heartbeats: Arc<dyn Heartbeats>,
}

/// Whether a Node has the simulation label. Callers must also check for heartbeats.
pub(crate) fn is_simulated(node: &Object) -> bool {
    node.meta.label(LABEL).is_some()
}

/// The simulated node of a pod.
fn node_of<'a>(view: &'a View, pod: &Object) -> Option<&'a Arc<Object>> {
    let name = pod.meta.field("spec.nodeName").filter(|name| !name.is_empty())?;
    view.get(&Key::new(&NODES, "", name)).filter(|node| is_simulated(node))
}

/// Sets the node's `Ready` condition, unless it is true already.
fn mark_ready(object: &Object, node: &Node, now: &Now) -> Option<Action> {
    let status = node.status.as_ref();
    let conditions = status.and_then(|status| status.conditions.as_deref()).unwrap_or_default();
    if conditions.iter().any(|condition| condition.type_ == "Ready" && condition.status == "True") {
        return None;
    }
    let now = time::format_seconds(now.time);
    let ready = json!([{
        "type": "Ready", "status": "True", "reason": "Simulated", "lastHeartbeatTime": now, "lastTransitionTime": now,
    }]);
    Some(Action::patch_status(object, json!({ "status": { "conditions": ready } })))
}

impl Controller for SimulationController {
    fn name(&self) -> &'static str {
        "simulation-controller"
    }

    fn watches(&self, resource: &Resource) -> bool {
        [&*NODES, &*PODS].contains(&resource)
    }

    fn affected_keys(&self, change: &Change, view: &View) -> Vec<WorkKey> {
        let key = change.key();
        if change.deleted {
            return Vec::new();
        }

        if key.resource == *PODS {
            // Pods on an idle node stay pending, so only their deletion needs handling.
            let needs_update = |node: &Arc<Object>| change.object.meta.deleting || node.meta.label(LABEL) != Some(IDLE);
            return if node_of(view, &change.object).is_some_and(needs_update) {
                vec![key.clone()]
            } else {
                Vec::new()
            };
        }

        if key.resource != *NODES || !is_simulated(&change.object) {
            return Vec::new();
        }

        // Its pods may have been bound before the node existed.
        let new = change.previous.as_ref().is_none_or(|old| old.meta.labels != change.object.meta.labels);
        let pods = new.then(|| view.by_index(POD_NODE, key.name()).map(|pod| pod.key.clone()));
        std::iter::once(key.clone()).chain(pods.into_iter().flatten()).collect()
    }

    fn all_keys(&self, view: &View) -> Vec<WorkKey> {
        let simulated = view.list(&NODES, None).filter(|node| is_simulated(node));
        let nodes: HashMap<&str, &Arc<Object>> = simulated.map(|node| (node.key.name(), node)).collect();
        if nodes.is_empty() {
            return Vec::new();
        }
        let pods = view.list(&PODS, None).filter(|pod| {
            let node = pod.meta.field("spec.nodeName").and_then(|name| nodes.get(name));
            node.is_some_and(|node| pod.meta.deleting || node.meta.label(LABEL) != Some(IDLE))
        });
        view.list(&NODES, None).filter(|node| is_simulated(node)).chain(pods).map(|object| object.key.clone()).collect()
    }

    fn plan(&self, view: &View, key: &WorkKey, now: &Now) -> Plan {
        let mut plan = Plan::none();
        let Some(object) = view.get(key) else { return plan };
        let node =
            if key.resource == *NODES { Some(object).filter(|node| is_simulated(node)) } else { node_of(view, object) };
        let Some(node) = node.filter(|node| self.heartbeats.last_seen(node.key.name()).is_none()) else { return plan };

        if key.resource == *NODES {
            plan.chain(
                objects::decode::<Node>(object).and_then(|node| mark_ready(object, &node, now)).into_iter().collect(),
            );
        } else if !pod::runs_until_deleted(object)
            && let Some(typed) = objects::decode::<Pod>(object)
        {
            pod::plan(object, &typed, node.meta.label(LABEL) != Some(IDLE), now, &mut plan);
        }

        plan
    }
}

#[cfg(test)]
mod tests;
