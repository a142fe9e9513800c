//! The life of nodes: who is silent for too long is lost, what it ran serves nobody, and its taints say so.

mod judge;
mod taints;
#[cfg(test)]
mod tests;
mod zones;

use crate::objects::{self, LEASES, NODES, POD_NODE};
use crate::{Action, Controller, Heartbeats, Now, Plan, WorkKey, node_leases, pods, simulation};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use raftsman_state::{Change, Object, View};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

/// How long a cluster that has just started waits for a node's first heartbeat (upstream `--node-startup-grace-period`).
const STARTUP_GRACE: Duration = Duration::from_secs(60);
/// A Lease that was this old when the leadership began has missed two renewals: there was no leader for a while.
const STALE_LEASE: Duration = Duration::from_secs(25);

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

    /// The node may still be booting: no leader has heard it since this master started, or for a long time before this
    /// leadership. After an ordinary change of leader its Lease is fresh.
    fn may_be_starting(&self, view: &View, name: &str, now: &Now) -> bool {
        let Some(uptime) = self.heartbeats.uptime_before().filter(|_| self.heartbeats.last_seen(name).is_none()) else {
            return false;
        };
        let lease = objects::get::<Lease>(view, &WorkKey::new(&LEASES, node_leases::NAMESPACE, name));
        let renewed = lease.and_then(|(_, lease)| Some(lease.spec.as_ref()?.renew_time.as_ref()?.0));
        renewed.is_some_and(|renewed| now.since(renewed).saturating_sub(now.mono) > uptime.min(STALE_LEASE))
    }

    /// How long a node may still be silent; zero when it is lost. It has been silent no longer than it has been there.
    fn left(&self, view: &View, object: &Object, now: &Now) -> Duration {
        if self.simulates(object) {
            return self.grace;
        }
        let last = self.heartbeats.last_seen(object.key.name()).unwrap_or(Duration::ZERO);
        let silent = now.mono.saturating_sub(last.max(self.heartbeats.hears_since()));
        let created = objects::decode::<Node>(object).and_then(|node| node.metadata.creation_timestamp.clone());
        let age = created.map_or(silent, |created| now.since(created.0));
        let left = self.grace.saturating_sub(silent.min(age));
        let startup = STARTUP_GRACE.saturating_sub(now.mono);
        if startup > left && self.may_be_starting(view, object.key.name(), now) { startup } else { left }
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
        let left = self.left(view, &object, now);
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
            // Its first heartbeat ends the startup grace, and changes no object.
            plan.requeue(left.min(self.grace));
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
