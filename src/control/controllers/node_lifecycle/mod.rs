//! Node lifecycle controller: marks nodes without heartbeats `Unknown`, marks their pods unready, and maintains the
//! condition taints.
//!
//! Mirrors Kubernetes' `pkg/controller/nodelifecycle/node_lifecycle_controller.go`.

mod conditions;
mod taints;
#[cfg(test)]
mod tests;
mod zones;

use crate::machines::Machines;
use crate::taint_eviction::only_records_watched_time;
use crate::{Heartbeats, NodeSummary, node_leases, simulation};
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use raftsman_api::fencing::has_grant;
use raftsman_api::heartbeat;
use raftsman_reconciler::objects::{self, LEASES, NODES, POD_NODE};
use raftsman_reconciler::{Action, Controller, Now, Plan, TypeMeta, WorkKey, pods};
use raftsman_state::{Change, Object, Resource, View};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use taints::Eviction;

pub(crate) use conditions::{is_shutting_down, ready_transition_time};

/// How long a cluster that has just started waits for a node's first heartbeat (upstream `--node-startup-grace-period`).
const STARTUP_GRACE_PERIOD: Duration = Duration::from_secs(60);

/// The work key for all nodes: eviction is decided for the whole cluster at once.
fn eviction_key() -> WorkKey {
    WorkKey::new(&NODES, "", "")
}

pub struct NodeLifecycle {
    /// Node heartbeats under this leadership.
    pub heartbeats: Arc<dyn Heartbeats>,
    /// `timing.nodeGraceSeconds`.
    pub configured_grace_period: Option<Duration>,
}

impl NodeLifecycle {
    /// A node without a heartbeat for this long is lost. The period restarts for all nodes under a new leader, and
    /// after the leader was cut off.
    fn grace_period(&self) -> Duration {
        heartbeat::grace_period(self.heartbeats.interval(), self.configured_grace_period)
    }

    /// Whether the node is simulated and has sent no heartbeat.
    fn is_simulated(&self, node: &Object) -> bool {
        simulation::is_simulated(node) && self.heartbeats.last_seen(node.key.name()).is_none()
    }

    /// The node may still be booting: no leader has heard it since this master started, or for a long time before this
    /// leadership. After an ordinary change of leader its Lease is fresh.
    fn may_be_starting(&self, view: &View, name: &str, now: &Now) -> bool {
        if self.heartbeats.last_seen(name).is_some() {
            return false;
        }
        let lease = objects::get::<Lease>(view, &WorkKey::new(&LEASES, node_leases::NAMESPACE, name));
        let renewed = lease.and_then(|(_, lease)| Some(lease.spec.as_ref()?.renew_time.as_ref()?.0));
        let renew_interval = node_leases::renew_interval(view, self.heartbeats.interval());
        renewed.is_some_and(|renewed| self.predates_startup(renewed, renew_interval, now))
    }

    /// Whether `time` lies before this master started, or so long before this leadership that a Lease has missed two
    /// renewals: there was no leader for a while.
    fn predates_startup(&self, time: Timestamp, renew_interval: Duration, now: &Now) -> bool {
        let before_leadership = now.since(time).saturating_sub(now.mono);
        self.heartbeats.uptime_before().is_some_and(|uptime| before_leadership > uptime.min(renew_interval * 5 / 2))
    }

    /// The time until the pods of a node that announced its shutdown are evicted; zero for other nodes. When a whole
    /// cluster reboots, this keeps the first node to go and the last to return from losing their pods.
    fn shutdown_delay(&self, node: &Node, now: &Now) -> Duration {
        if !conditions::is_shutting_down(node) {
            return Duration::ZERO;
        }
        let since = taints::not_ready_since(node).unwrap_or(now.time);
        let delay = self.grace_period().saturating_sub(now.since(since));
        if self.predates_startup(since, node_leases::MIN_RENEW_INTERVAL, now) {
            delay.max(STARTUP_GRACE_PERIOD.saturating_sub(now.mono))
        } else {
            delay
        }
    }

    /// Takes the pods of a node that is not ready out of their Services. If only its agent is silent, they still serve and
    /// are not replaced, so they stay ready for Kubernetes' grace period, or until they are frozen.
    fn mark_pods_not_ready(&self, plan: &mut Plan, view: &View, object: &Object, node: &Node, now: &Now) {
        let name = object.key.name();
        let heartbeats = Arc::clone(&self.heartbeats);
        let machines = Machines { heartbeats, configured_grace_period: self.configured_grace_period };
        let lost_in = machines.lost_in(view, name, now).filter(|_| NodeSummary::of(object).is_silent);

        // The monotonic clock bounds the wait if the transition time comes from a clock that is ahead.
        let by_transition = ready_transition_time(node).map_or(Duration::MAX, |since| now.since(since));
        let silence = now.mono.saturating_sub(self.heartbeats.last_seen(name).unwrap_or_default());
        let unknown_for = by_transition.max(silence.saturating_sub(self.grace_period()));

        let unfenced_delay = machines.extra_grace_period();
        let fenced_delay = unfenced_delay.min(machines.freeze_delay(node));

        for object in view.by_index(POD_NODE, name) {
            let Some(pod) = objects::decode::<Pod>(object).filter(pods::is_ready) else { continue };
            let delay = if has_grant(&pod) { fenced_delay } else { unfenced_delay };

            match lost_in.filter(|_| unknown_for < delay) {
                Some(lost_in) => plan.requeue(lost_in.min(delay - unknown_for)),
                None => plan.chain(mark_not_ready(object, &pod, now)),
            }
        }
    }

    /// The time until a node counts as lost; zero if it does. Silence before the Node was created does not count.
    fn remaining(&self, view: &View, object: &Object, now: &Now) -> Duration {
        if self.is_simulated(object) {
            return self.grace_period();
        }
        let last = self.heartbeats.last_seen(object.key.name()).unwrap_or(Duration::ZERO);
        let silence = now.mono.saturating_sub(last.max(self.heartbeats.receiving_since(now.mono)));

        let created = NodeSummary::of(object).created;
        let remaining = heartbeat::remaining_grace(self.grace_period(), silence, created, now.time);

        let startup = STARTUP_GRACE_PERIOD.saturating_sub(now.mono);
        // No decision depends on more than half the grace period, so a new leader reads no Leases at first.
        let is_overdue = remaining <= self.grace_period() / 2;
        let is_starting = is_overdue && startup > remaining && self.may_be_starting(view, object.key.name(), now);
        if is_starting { startup } else { remaining }
    }
}

impl Controller for NodeLifecycle {
    fn name(&self) -> &'static str {
        "node-controller"
    }

    fn is_urgent(&self) -> bool {
        true
    }

    fn watches(&self, resource: &Resource) -> bool {
        *resource == *NODES
    }

    fn affected_keys(&self, change: &Change, _view: &View) -> Vec<WorkKey> {
        if change.key().resource != *NODES {
            return Vec::new();
        }

        let previous = change.previous.as_ref().and_then(|node| objects::decode::<Node>(node));
        let update = previous.zip(objects::decode::<Node>(&change.object)).filter(|_| !change.deleted);
        if update.is_some_and(|(previous, current)| only_records_watched_time(&previous, &current)) {
            return vec![change.key().clone()];
        }

        let ready = |object: &Arc<Object>| {
            objects::decode::<Node>(object).is_some_and(|node| conditions::ready_status(&node) == Some("True"))
        };
        // A node that stays ready does not affect eviction.
        let affects_eviction =
            change.deleted || !ready(&change.object) || change.previous.as_ref().is_some_and(|old| !ready(old));
        let node = (!change.deleted).then(|| change.key().clone());
        node.into_iter().chain(affects_eviction.then(eviction_key)).collect()
    }

    fn all_keys(&self, view: &View) -> Vec<WorkKey> {
        objects::keys(view, &NODES).into_iter().chain([eviction_key()]).collect()
    }

    fn plan(&self, view: &View, key: &WorkKey, now: &Now) -> Plan {
        if *key == eviction_key() {
            return zones::evict(self, view, now).limit_burst();
        }

        let mut plan = Plan::none();
        let Some(object) = view.get(key) else { return plan };

        let left = self.remaining(view, object, now);
        // Its first heartbeat ends the startup grace, and changes no object.
        let recheck_in = (!left.is_zero() && !self.is_simulated(object)).then_some(left.min(self.grace_period()));
        if !left.is_zero() && NodeSummary::of(object).is_settled {
            return Plan { requeue_after: recheck_in, ..plan };
        }

        let Some(node) = objects::decode::<Node>(object) else { return plan };
        if left.is_zero() && conditions::ready_status(&node) != Some("Unknown") {
            // Set the conditions first; that write triggers the plan for taints and pods.
            plan.chain(conditions::mark_unknown(object, &node, now));
            return plan;
        }

        let alive = conditions::ready_status(&node) == Some("True");
        if let Some(desired) = taints::desired(view, &node, Eviction::Continue, now) {
            plan.push(Action::patch(object, json!({ "spec": { "taints": desired } })));
        }

        plan.requeue_after = recheck_in;
        if !alive {
            self.mark_pods_not_ready(&mut plan, view, object, &node, now);
        }

        plan.limit_burst()
    }
}

/// Marks a ready pod as not ready because its node is not.
fn mark_not_ready(object: &Object, pod: &Pod, now: &Now) -> Vec<Action> {
    let mut conditions = pod.status.as_ref().and_then(|status| status.conditions.clone()).unwrap_or_default();
    for ready in conditions.iter_mut().filter(|condition| condition.type_ == "Ready") {
        ready.status = "False".to_owned();
        ready.reason = Some("NodeNotReady".to_owned());
        ready.last_transition_time = Some(Time(now.time));
    }

    vec![
        Action::patch_status(object, json!({ "status": { "conditions": conditions } })),
        objects::warning_event(object, TypeMeta::POD, "NodeNotReady", "Node is not ready".to_owned()),
    ]
}
