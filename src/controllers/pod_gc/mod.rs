//! Pod garbage collector (upstream's `podgc`): force-deletes pods on deleted or fenced nodes, unscheduled terminating
//! pods, and excess terminated pods.
//!
//! A terminating pod is deleted only when [`fencing::release_decision`] says that it has stopped, because its name is
//! free from then on.

use crate::Heartbeats;
use crate::fencing::{
    self, CONFIRMATION_RECHECK_INTERVAL, CONFIRMATION_TIMEOUT, PodStorage, ReleaseDecision, is_unseen_since_restore,
};
use k8s_openapi::api::core::v1::{Node, Pod};
use raftsman_api::fencing::{Mobility, has_identity, unrevocable_volume};
use raftsman_config::FencingMode;
use raftsman_controller::objects::{self, NODES, POD_NODE, PODS};
use raftsman_controller::plan::BURST;
use raftsman_controller::{Action, Controller, Now, Plan, TypeMeta, WorkKey, pods};
use raftsman_state::Key;
use raftsman_state::{Change, Object, Resource, View};
use serde_json::json;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

/// A deleted node with a heartbeat this recent may register again (upstream's `quarantineTime`).
const QUARANTINE_PERIOD: Duration = Duration::from_secs(40);
/// How often a terminating pod is rechecked while its claims do not yet show whether it can move.
const UNBOUND_CLAIM_RECHECK_INTERVAL: Duration = Duration::from_secs(10);
const TERMINATED_CHECK_INTERVAL: Duration = Duration::from_secs(20);

#[cfg(test)]
thread_local! {
    /// How often this thread has read all pods to find the terminated ones.
    static SCANS: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

pub struct PodGc {
    /// Terminated pods beyond this many are deleted, oldest first; 0 keeps all.
    pub terminated_threshold: usize,
    /// Node heartbeats under this leadership.
    pub heartbeats: Arc<dyn Heartbeats>,
    /// The minimum fencing deadline assumed for any node.
    pub fencing_deadline: Duration,
    pub fencing_mode: FencingMode,
}

/// The work key for counting terminated pods; it names no pod.
fn terminated_pods_key() -> WorkKey {
    Key::new(&PODS, "", "")
}

fn node_is_gone(view: &View, pod: &Object) -> bool {
    let node = pod.meta.field("spec.nodeName").filter(|node| !node.is_empty());
    node.is_some_and(|node| view.get(&Key::new(&NODES, "", node)).is_none())
}

impl Controller for PodGc {
    fn name(&self) -> &'static str {
        "pod-garbage-collector"
    }

    fn watches(&self, resource: &Resource) -> bool {
        [&*NODES, &*PODS].contains(&resource)
    }

    fn affected_keys(&self, change: &Change, view: &View) -> Vec<WorkKey> {
        let key = change.key();
        if key.resource == *NODES && change.deleted {
            return view.by_index(POD_NODE, key.name()).map(|pod| pod.key.clone()).collect();
        }

        if key.resource == *NODES && has_out_of_service_taint(&change.object) {
            let pods = view.by_index(POD_NODE, key.name()).filter(|pod| pod.meta.deleting);
            return pods.map(|pod| pod.key.clone()).collect();
        }

        let is_existing_pod = key.resource == *PODS && !change.deleted;
        if is_existing_pod && (change.object.meta.deleting || node_is_gone(view, &change.object)) {
            return vec![key.clone()];
        }

        Vec::new()
    }

    fn all_keys(&self, view: &View) -> Vec<WorkKey> {
        let nodes: HashSet<&str> = view.list(&NODES, None).map(|node| node.key.name()).collect();
        let is_gone = |node: &str| !node.is_empty() && !nodes.contains(node);
        let pods = view
            .list(&PODS, None)
            .filter(|pod| pod.meta.deleting || pod.meta.field("spec.nodeName").is_some_and(is_gone));
        pods.map(|pod| pod.key.clone()).chain([terminated_pods_key()]).collect()
    }

    fn plan(&self, view: &View, key: &WorkKey, now: &Now) -> Plan {
        let mut plan = Plan::none();
        if *key == terminated_pods_key() {
            let terminated = self.is_terminated(view);
            terminated.iter().take(BURST).for_each(|pod| plan.push(delete(pod, None)));
            plan.requeue(if terminated.len() > BURST { Duration::ZERO } else { TERMINATED_CHECK_INTERVAL });
            return plan;
        }

        let Some((object, pod)) = objects::get::<Pod>(view, key) else {
            return plan;
        };

        let node = pods::node_name(&pod).map(|node| Key::new(&NODES, "", node));
        let node = node.and_then(|node| objects::get::<Node>(view, &node)).map(|(_, node)| node);
        let lost = pods::node_name(&pod).is_some() && node.is_none();
        if !lost && !object.meta.deleting {
            return plan;
        }

        // Read after the View: a grant issued to the node in between has changed the pod's revision.
        let last_seen = pods::node_name(&pod).and_then(|node| self.heartbeats.last_seen(node));
        // The out-of-service taint applies whether or not the node has sent a heartbeat since a restore.
        let out_of_service = node.as_deref().is_some_and(fencing::is_out_of_service);
        let stale = !out_of_service
            && last_seen.is_none()
            && pods::node_name(&pod).is_some_and(|node| is_unseen_since_restore(view, node));

        let mobility = fencing::mobility(&pod, view);
        let storage = PodStorage { pod: &pod, view };
        let unrevocable = unrevocable_volume(&pod, self.fencing_mode, &storage).filter(|_| has_identity(&pod));
        let movable = lost || (mobility == Mobility::Movable && unrevocable.is_none());

        if stale && !lost && (!movable || has_unfenced_identity(&pod, node.as_deref(), self.fencing_deadline)) {
            let node = pods::node_name(&pod).unwrap_or_default();
            let message = format!(
                "Node {node} has sent no heartbeat since the cluster was restored and may still be running this pod; delete the Node if the machine is gone"
            );
            plan.push(objects::warning_event(&object, TypeMeta::POD, "NodeNotReady", message));
            return plan;
        }

        let registered = node.clone();
        let (lost, node) = if stale { (true, None) } else { (lost, node) };
        let left = if lost { remaining_quarantine(&pod, last_seen, now) } else { Duration::ZERO };
        if !left.is_zero() {
            plan.requeue(left);
            return plan;
        }

        let confirmed = pods::node_name(&pod).and_then(|node| self.heartbeats.silence_confirmed(node));
        let lease = fencing::lease(&pod, node.as_deref(), last_seen, self.fencing_deadline)
            .filter(|_| movable)
            .map(|lease| lease.with_witnesses(&pod, registered.as_deref(), confirmed));

        match fencing::release_decision(&pod, node.as_deref(), now, lease.as_ref()) {
            ReleaseDecision::Now => {
                let mut chain = force_delete(&object, &pod, lost, lease.is_some(), now);
                let released = lease.is_some() && matches!(chain.last(), Some(Action::Delete { .. }));

                if let Some(name) = pods::node_name(&pod).filter(|_| released) {
                    let silent = now.mono.saturating_sub(last_seen.unwrap_or_default()).as_secs();
                    let message = format!(
                        "Node {name} sent no heartbeat for {silent} s: it has frozen this pod or will not start it, so the pod can be replaced"
                    );
                    chain.push(objects::normal_event(&object, TypeMeta::POD, "GivenAway", message));
                }

                plan.chain(chain);
            }
            ReleaseDecision::After(left) => plan.requeue(left),
            ReleaseDecision::Unconfirmed(overdue) if overdue < CONFIRMATION_TIMEOUT => {
                plan.requeue(CONFIRMATION_RECHECK_INTERVAL)
            }
            ReleaseDecision::Unconfirmed(_) => {
                let name = pods::node_name(&pod).unwrap_or_default();
                let message = format!(
                    "Node {name} is unresponsive, but too few of its witnesses confirm that it has stopped this pod. If the machine is off, run `kubectl delete node {name}`"
                );
                plan.push(objects::warning_event(&object, TypeMeta::POD, "FencingUnconfirmed", message));
                plan.requeue(CONFIRMATION_TIMEOUT);
            }
            ReleaseDecision::Never if mobility == Mobility::Unknown => plan.requeue(UNBOUND_CLAIM_RECHECK_INTERVAL),
            ReleaseDecision::Never => {
                if let Some(volume) = unrevocable.filter(|_| !node.as_deref().is_some_and(fencing::is_ready)) {
                    let name = pods::node_name(&pod).unwrap_or_default();
                    let message = format!(
                        "Fencing cannot revoke the writes that node {name} may have queued for volume {volume:?}. If the machine is off, run `kubectl delete node {name}`"
                    );
                    plan.push(objects::warning_event(&object, TypeMeta::POD, "UnrevocableVolume", message));
                }
            }
        }

        plan
    }
}

/// Whether the pod has an identity but no fencing lease, so that only its node can confirm that it has stopped.
fn has_unfenced_identity(pod: &Pod, node: Option<&Node>, deadline: Duration) -> bool {
    has_identity(pod) && fencing::lease(pod, node, None, deadline).is_none()
}

fn has_out_of_service_taint(node: &Object) -> bool {
    let node = objects::decode::<Node>(node);
    let taints = node.as_ref().and_then(|node| node.spec.as_ref()?.taints.as_deref()).unwrap_or_default();
    taints.iter().any(|taint| taint.key == fencing::OUT_OF_SERVICE)
}

/// How much longer to wait for a pod's missing node; a live node registers again by itself.
fn remaining_quarantine(pod: &Pod, last_seen: Option<Duration>, now: &Now) -> Duration {
    let silent = now.mono.saturating_sub(last_seen.unwrap_or_default());
    let age = pod.metadata.creation_timestamp.as_ref().map_or(QUARANTINE_PERIOD, |created| now.since(created.0));
    QUARANTINE_PERIOD.saturating_sub(silent.min(age))
}

/// Deletes a pod on behalf of its node, first marking it `Failed` so that the Job controller can count it.
fn force_delete(object: &Object, pod: &Pod, lost: bool, fenced: bool, now: &Now) -> Vec<Action> {
    let has_finalizers = pod.metadata.finalizers.as_ref().is_some_and(|finalizers| !finalizers.is_empty());
    let already_forced = object.meta.deleting && pod.metadata.deletion_grace_period_seconds == Some(0);
    let mut chain = Vec::new();

    // A fenced pod without finalizers is deleted in one write: until then its node may still get a grant to run it.
    let failed = !pods::is_terminal(pod) && (has_finalizers || !fenced);
    if failed {
        let mut status = json!({ "phase": "Failed" });
        if lost {
            let message = "PodGC: node no longer exists";
            status["conditions"] = json!(pods::with_disruption_target(pod, "DeletionByPodGC", message, now.time));
        }
        chain.push(Action::patch_status(object, json!({ "status": status })));
    }

    if failed && fenced {
        // The next plan rechecks the pod before deleting it.
        return chain;
    }

    if !(has_finalizers && already_forced) {
        // Require the observed revision, so that a later grant to the node keeps the pod.
        chain.push(delete(object, (!failed).then_some(object.revision)));
    }

    chain
}

impl PodGc {
    /// Terminated pods beyond the threshold: evicted ones first, then the oldest. Uses extracted fields, so nothing is
    /// decoded unless there are too many.
    fn is_terminated(&self, view: &View) -> Vec<Arc<Object>> {
        if view.table(&PODS).is_none_or(|pods| pods.len() <= self.terminated_threshold) {
            return Vec::new();
        }

        #[cfg(test)]
        SCANS.set(SCANS.get() + 1);
        let is_terminated = |pod: &&Arc<Object>| pods::is_terminated(pod);
        let mut pods: Vec<Arc<Object>> = view.list(&PODS, None).filter(is_terminated).cloned().collect();
        let excess = pods.len().saturating_sub(self.terminated_threshold);
        if self.terminated_threshold == 0 || excess == 0 {
            return Vec::new();
        }

        pods.sort_by_cached_key(|pod| {
            let decoded = objects::decode::<Pod>(pod);
            let status = decoded.as_ref().and_then(|pod| pod.status.as_ref());
            let evicted = status.is_some_and(|status| status.reason.as_deref() == Some("Evicted"));
            let created = decoded.as_ref().and_then(|pod| pod.metadata.creation_timestamp.as_ref());
            (!evicted, created.map(|time| time.0), pod.key.clone())
        });

        pods.truncate(excess);
        pods
    }
}

fn delete(pod: &Object, revision: Option<u64>) -> Action {
    let key = pod.key.clone();
    let uid = pod.meta.uid.clone();
    Action::Delete { key, uid, revision, grace: Some(0), propagation: None }
}

#[cfg(test)]
mod tests;
