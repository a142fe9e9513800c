//! Pod garbage collector: force-deletes pods on deleted or fenced nodes, unscheduled terminating pods, and excess
//! terminated pods.
//!
//! A terminating pod is deleted only when [`fencing::release_decision`] says that it has stopped, because its name is
//! free from then on.
//!
//! Mirrors Kubernetes' `pkg/controller/podgc/gc_controller.go`.

mod events;
#[cfg(test)]
mod tests;

use crate::fencing::{
    self, CONFIRMATION_RECHECK_INTERVAL, CONFIRMATION_TIMEOUT, PodStorage, ReleaseDecision, is_unseen_since_restore,
};
use crate::pod_protection::users_of_volume;
use crate::volumes::has_left_volumes;
use crate::{Heartbeats, NodeSummary};
use k8s_openapi::api::core::v1::{Node, Pod};
use raftsman_api::fencing::{LeaseSource, StorageLookup as _, WaitReason, has_identity, unrevocable_volume};
use raftsman_config::FencingMode;
use raftsman_reconciler::objects::{self, NODES, POD_NODE, PODS, VOLUMES};
use raftsman_reconciler::plan::BURST;
use raftsman_reconciler::{Action, Controller, Now, Plan, WorkKey, pods};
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
/// How often a terminating pod with replicated volumes is rechecked, in case its node goes silent.
const VOLUME_LEASE_RECHECK_INTERVAL: Duration = Duration::from_secs(1);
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
        [&*NODES, &*PODS, &*VOLUMES].contains(&resource)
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

        if key.resource == *VOLUMES {
            let mut users = users_of_volume(view, &change.object);
            users.retain(|pod| view.get(pod).is_some_and(|pod| pod.meta.deleting));
            return users;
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
        if *key == terminated_pods_key() {
            return self.plan_terminated(view);
        }

        match objects::get::<Pod>(view, key) {
            Some((object, pod)) => self.plan_pod(view, &object, &pod, now),
            None => Plan::none(),
        }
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

/// The grounds on which a pod counts as stopped.
struct Release {
    is_node_lost: bool,
    /// The pod has a fencing lease.
    is_fenced: bool,
    /// The last heartbeat of its node.
    last_seen: Option<Duration>,
}

/// Deletes a pod on behalf of its node, first marking it `Failed` so that the Job controller can count it.
fn force_delete(object: &Object, pod: &Pod, release: &Release, now: &Now) -> Vec<Action> {
    let has_finalizers = pod.metadata.finalizers.as_ref().is_some_and(|finalizers| !finalizers.is_empty());
    let already_forced = object.meta.deleting && pod.metadata.deletion_grace_period_seconds == Some(0);
    let mut chain = Vec::new();

    // A fenced pod without finalizers is deleted in one write: until then its node may still get a grant to run it.
    let failed = !pods::is_terminal(pod) && (has_finalizers || !release.is_fenced);
    if failed {
        let mut status = json!({ "phase": "Failed" });
        if release.is_node_lost {
            let message = "PodGC: node no longer exists";
            status["conditions"] = json!(pods::with_disruption_target(pod, "DeletionByPodGC", message, now.time));
        }
        chain.push(Action::patch_status(object, json!({ "status": status })));
    }

    if failed && release.is_fenced {
        // The next plan rechecks the pod before deleting it.
        return chain;
    }

    if has_finalizers && already_forced {
        return chain;
    }

    // Require the observed revision, so that a later grant to the node keeps the pod.
    chain.push(delete(object, (!failed).then_some(object.revision)));

    if let Some(node) = pods::node_name(pod).filter(|_| release.is_fenced) {
        let silence = now.mono.saturating_sub(release.last_seen.unwrap_or_default());
        chain.push(events::released(object, node, silence));
    }

    chain
}

impl PodGc {
    /// Force-deletes a pod that is terminating or whose node is gone, once it is known to have stopped.
    fn plan_pod(&self, view: &View, object: &Object, pod: &Pod, now: &Now) -> Plan {
        let mut plan = Plan::none();
        let node_name = pods::node_name(pod);
        let registered = node_name.and_then(|name| objects::get::<Node>(view, &Key::new(&NODES, "", name)));
        let registered = registered.as_ref().map(|(_, node)| &**node);

        let is_node_gone = node_name.is_some() && registered.is_none();
        if !is_node_gone && !object.meta.deleting {
            return plan;
        }

        // Read after the View: a grant issued to the node in between has changed the pod's revision.
        let last_seen = node_name.and_then(|name| self.heartbeats.last_seen(name));
        // The out-of-service taint applies whether or not the node has sent a heartbeat since a restore.
        let is_stale = !registered.is_some_and(fencing::is_out_of_service)
            && last_seen.is_none()
            && node_name.is_some_and(|name| is_unseen_since_restore(view, name));

        let storage = PodStorage { pod, view };
        let source = LeaseSource::of(pod, |claim| storage.bound_volume(claim));

        // Deleting the Node or tainting it asserts that the pod has stopped. Its volumes are revoked all the same.
        if let Some(node) = registered.filter(|node| source != LeaseSource::Node && !fencing::is_out_of_service(node)) {
            let has_left = has_left_volumes(pod, view);
            if source == LeaseSource::Volumes || !has_left {
                let stored = view.get(&Key::new(&NODES, "", node_name.unwrap_or_default()));
                let is_silent = stored.is_some_and(|node| NodeSummary::of(node).is_silent);

                if has_left && is_silent && fencing::release_wait(pod, node, self.fencing_mode, view).is_none() {
                    plan.chain(force_delete(
                        object,
                        pod,
                        &Release { is_node_lost: false, is_fenced: true, last_seen },
                        now,
                    ));
                } else {
                    plan.requeue(VOLUME_LEASE_RECHECK_INTERVAL);
                }
                return plan;
            }
        }

        let storage_wait = fencing::storage_wait(pod, view);
        let unrevocable = unrevocable_volume(pod, self.fencing_mode, &storage).filter(|_| has_identity(pod));
        let is_movable = is_node_gone || (storage_wait.is_none() && unrevocable.is_none());

        if is_stale && !is_node_gone && (!is_movable || has_unfenced_identity(pod, registered, self.fencing_deadline)) {
            plan.push(events::unseen_since_restore(object, node_name.unwrap_or_default()));
            return plan;
        }

        // From here on, a Node that exists only in the restored data counts as gone.
        let is_node_lost = is_node_gone || is_stale;
        let node = registered.filter(|_| !is_stale);

        let quarantine = if is_node_lost { remaining_quarantine(pod, last_seen, now) } else { Duration::ZERO };
        if !quarantine.is_zero() {
            plan.requeue(quarantine);
            return plan;
        }

        let confirmed = node_name.and_then(|name| self.heartbeats.silence_confirmed(name));
        let lease = fencing::lease(pod, node, last_seen, self.fencing_deadline)
            .filter(|_| is_movable)
            .map(|lease| lease.with_witnesses(pod, registered, confirmed));

        match fencing::release_decision(pod, node, now, lease.as_ref()) {
            ReleaseDecision::Now => {
                let release = Release { is_node_lost, is_fenced: lease.is_some(), last_seen };
                plan.chain(force_delete(object, pod, &release, now));
            }
            ReleaseDecision::After(left) => plan.requeue(left),
            ReleaseDecision::Unconfirmed(overdue) if overdue < CONFIRMATION_TIMEOUT => {
                plan.requeue(CONFIRMATION_RECHECK_INTERVAL)
            }
            ReleaseDecision::Unconfirmed(_) => {
                plan.push(events::fencing_unconfirmed(object, node_name.unwrap_or_default()));
                plan.requeue(CONFIRMATION_TIMEOUT);
            }
            ReleaseDecision::Never if storage_wait == Some(WaitReason::UnboundClaim) => {
                plan.requeue(UNBOUND_CLAIM_RECHECK_INTERVAL)
            }
            ReleaseDecision::Never => {
                if let Some(volume) = unrevocable.filter(|_| !node.is_some_and(fencing::is_ready)) {
                    plan.push(events::unrevocable_volume(object, node_name.unwrap_or_default(), volume));
                }
            }
        }

        plan
    }

    fn plan_terminated(&self, view: &View) -> Plan {
        let excess = self.excess_terminated(view);

        let mut plan = Plan::none();
        excess.iter().take(BURST).for_each(|pod| plan.push(delete(pod, None)));
        plan.requeue(if excess.len() > BURST { Duration::ZERO } else { TERMINATED_CHECK_INTERVAL });

        plan
    }

    /// Terminated pods beyond the threshold: evicted ones first, then the oldest. Uses extracted fields, so nothing is
    /// decoded unless there are too many.
    fn excess_terminated(&self, view: &View) -> Vec<Arc<Object>> {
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
