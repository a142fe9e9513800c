//! Fencing on the leader: decides when the name of a pod on a lost node may be reused, so that two pods never share one
//! identity.
//!
//! A StatefulSet pod is unique by name, and the name is free once the object is deleted. Normally the node deletes the
//! object after the pod has stopped; an unreachable node cannot, and its pods may still be running. This module decides
//! when the leader may delete the object instead. The safety argument is in [`raftsman_api::fencing`].

use crate::node_leases;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::CSIDriver;
use raftsman_api::fencing::{self, FencingPolicy, Rules, StorageLookup, WaitReason, has_grant, witness_sets};
use raftsman_config::FencingMode;
use raftsman_reconciler::Now;
use raftsman_reconciler::objects::{self, CSI_DRIVERS, LEASES};
use raftsman_state::Key;
use raftsman_state::level::cluster_level;
use raftsman_state::{Resource, View};
use std::sync::Arc;
use std::time::Duration;

/// Taint with which an administrator asserts that a node is down and its pods have stopped (KEP-2268).
pub const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";

/// How often a release is rechecked while its node's witnesses are being queried.
pub(crate) const CONFIRMATION_RECHECK_INTERVAL: Duration = Duration::from_millis(200);
/// Witnesses that have not confirmed after this long are reported in an Event, then rechecked at this interval.
pub(crate) const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(3);

/// A node's fencing lease: the node stops its fenced pods when no renewal has been acknowledged for `deadline`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FencingLease {
    /// When the last acknowledged renewal was sent, at the latest; on the leadership's clock ([`Now::mono`]).
    pub renewed: Duration,
    /// The node stops its pods this long after `renewed`.
    pub deadline: Duration,
    /// Allowance for clock drift and for the time that stopping takes.
    pub margin: Duration,
    /// Witnesses may have extended the lease: they have not confirmed its expiry.
    pub may_be_vouched: bool,
}

impl FencingLease {
    fn new(policy: FencingPolicy, last_seen: Option<Duration>) -> Self {
        Self {
            // A new leader knows of no renewal from before its leadership.
            renewed: last_seen.unwrap_or(Duration::ZERO),
            deadline: policy.deadline,
            margin: policy.release_delay().saturating_sub(policy.deadline),
            may_be_vouched: false,
        }
    }

    /// When the leader's wait ends.
    pub fn release_time(&self) -> Duration {
        self.renewed.saturating_add(self.deadline).saturating_add(self.margin)
    }

    /// The lease, adjusted for what the witnesses of the pod's `node` have confirmed
    /// ([`crate::Heartbeats::silence_confirmed`]). A pod without a grant cannot start, whichever witness vouches.
    #[must_use]
    pub fn with_witnesses(self, pod: &Pod, node: Option<&Node>, confirmed: Option<Duration>) -> Self {
        let has_witnesses = has_grant(pod) && node.is_some_and(|node| !witness_sets(node).is_empty());
        if has_witnesses { self.with_confirmation(confirmed) } else { self }
    }

    fn with_confirmation(self, confirmed: Option<Duration>) -> Self {
        Self { may_be_vouched: confirmed.is_none_or(|at| at < self.release_time()), ..self }
    }

    /// Whether the lease is known to have expired, so that what it covers may be released.
    pub(crate) fn decision(&self, now: &Now) -> ReleaseDecision {
        let release_time = self.release_time();
        match release_time.saturating_sub(now.mono) {
            Duration::ZERO if self.may_be_vouched => {
                ReleaseDecision::Unconfirmed(now.mono.saturating_sub(release_time))
            }
            Duration::ZERO => ReleaseDecision::Now,
            left => ReleaseDecision::After(left),
        }
    }
}

/// When the object of a terminating pod may be deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReleaseDecision {
    /// The pod has stopped or will never run.
    Now,
    /// The pod is known to have stopped after this long, unless its node sends a heartbeat first.
    After(Duration),
    /// The leader's wait ended this long ago, but the node's witnesses have not confirmed its silence.
    Unconfirmed(Duration),
    /// The pod's state is unknown: it stays until its node or an administrator acts.
    Never,
}

/// Decides when the name of a terminating pod may be reused. `node` is `None` if the Node was deleted; `lease` is
/// `None` if the node does not fence the pod.
pub fn release_decision(pod: &Pod, node: Option<&Node>, now: &Now, lease: Option<&FencingLease>) -> ReleaseDecision {
    if raftsman_reconciler::pods::node_name(pod).is_none() {
        return ReleaseDecision::Now;
    }
    if node.is_some_and(is_out_of_service) {
        return ReleaseDecision::Now;
    }
    match (lease, node) {
        // A live node keeps renewing its lease, so it deletes the pod itself first.
        (Some(lease), _) => lease.decision(now),
        // Deleting a Node asserts that the machine is gone.
        (None, None) => ReleaseDecision::Now,
        (None, Some(_)) => ReleaseDecision::Never,
    }
}

/// The fencing lease that covers a pod, given its node's last heartbeat; `None` if the pod is not fenced there. The
/// deadline is at least `min_deadline`.
pub fn lease(
    pod: &Pod,
    node: Option<&Node>,
    last_seen: Option<Duration>,
    min_deadline: Duration,
) -> Option<FencingLease> {
    let policy = match node {
        Some(node) => declared_policy(node, min_deadline),
        // The agent's policy is no longer known; waiting is always safe.
        None => FencingPolicy { freeze: true, deadline: min_deadline },
    };
    // A node starts no fenced pod without a grant from the leader, so a pod that runs without one was started unfenced.
    let unstarted = pod.status.as_ref().is_none_or(|status| status.start_time.is_none());
    (policy.fences(pod) && (has_grant(pod) || unstarted)).then(|| FencingLease::new(policy, last_seen))
}

/// The fencing lease that covers a node's fenced volumes, given its last heartbeat and what its witnesses have
/// confirmed.
pub(crate) fn node_lease(
    node: &Node,
    last_seen: Option<Duration>,
    confirmed: Option<Duration>,
    min_deadline: Duration,
) -> FencingLease {
    let lease = FencingLease::new(declared_policy(node, min_deadline), last_seen);
    if witness_sets(node).is_empty() { lease } else { lease.with_confirmation(confirmed) }
}

/// The policy that a Node declares for its agent, with a deadline of at least `min_deadline`.
pub fn declared_policy(node: &Node, min_deadline: Duration) -> FencingPolicy {
    let annotations = node.metadata.annotations.as_ref();
    FencingPolicy::from_annotations(min_deadline, |name| annotations.and_then(|all| all.get(name)).map(String::as_str))
}

/// Whether the node's Lease is older than the last restore or recovery of the cluster.
pub(crate) fn is_unseen_since_restore(view: &View, node: &str) -> bool {
    let lease = view.get(&Key::new(&LEASES, node_leases::NAMESPACE, node));
    lease.is_some_and(|lease| lease.revision <= view.epoch_start_revision())
}

/// The version of the failover rule that all masters agree on.
pub fn rules(view: &View) -> Rules {
    Rules::for_level(cluster_level(view))
}

/// Why the pod's data might not follow it, if so. Its node may then run it unfenced.
pub(crate) fn storage_wait(pod: &Pod, view: &View) -> Option<WaitReason> {
    let storage = PodStorage { pod, view };
    fencing::storage_wait(pod, rules(view), |claim| storage.bound_volume(claim))
}

/// Why the pod is not released when its node is lost, if so.
pub(crate) fn release_wait(pod: &Pod, node: &Node, mode: FencingMode, view: &View) -> Option<WaitReason> {
    fencing::release_wait(pod, declared_policy(node, Duration::ZERO), mode, rules(view), &PodStorage { pod, view })
}

pub(crate) struct PodStorage<'a> {
    pub pod: &'a Pod,
    pub view: &'a View,
}

impl StorageLookup for PodStorage<'_> {
    fn bound_volume(&self, claim: &str) -> Option<Arc<PersistentVolume>> {
        bound_volume(self.pod.metadata.namespace.as_deref().unwrap_or_default(), claim, self.view)
    }

    fn driver_attaches(&self, driver: &str) -> bool {
        let driver = objects::get::<CSIDriver>(self.view, &Key::new(&CSI_DRIVERS, "", driver));
        driver.is_none_or(|(_, driver)| driver.spec.attach_required != Some(false))
    }
}

pub(crate) fn bound_volume(namespace: &str, claim_name: &str, view: &View) -> Option<Arc<PersistentVolume>> {
    let claim_key = Key::new(&Resource::from("persistentvolumeclaims"), namespace, claim_name);
    let (_, claim) = objects::get::<PersistentVolumeClaim>(view, &claim_key)?;

    let volume_key = Key::new(&Resource::from("persistentvolumes"), "", claim.spec.as_ref()?.volume_name.as_deref()?);
    objects::get::<PersistentVolume>(view, &volume_key).map(|(_, volume)| volume)
}

/// Whether the node is not ready and an administrator has asserted that its machine is off.
pub(crate) fn is_out_of_service(node: &Node) -> bool {
    let taints = node.spec.as_ref().and_then(|spec| spec.taints.as_deref()).unwrap_or_default();
    !is_ready(node) && taints.iter().any(|taint| taint.key == OUT_OF_SERVICE)
}

pub(crate) fn is_ready(node: &Node) -> bool {
    let conditions = node.status.as_ref().and_then(|status| status.conditions.as_deref()).unwrap_or_default();
    conditions.iter().any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn node(ready: &str, taints: Value) -> Node {
        serde_json::from_value(json!({
            "metadata": {"name": "n1"}, "spec": {"taints": taints},
            "status": {"conditions": [{"type": "Ready", "status": ready}]},
        }))
        .unwrap()
    }

    #[test]
    fn name_is_released_only_when_the_pod_is_known_to_have_stopped() {
        let secs = Duration::from_secs;
        let scheduled: Pod = serde_json::from_value(json!({"spec": {"containers": [], "nodeName": "n1"}})).unwrap();
        let unscheduled: Pod = serde_json::from_value(json!({"spec": {"containers": []}})).unwrap();
        let out = json!([{"key": OUT_OF_SERVICE, "effect": "NoExecute"}]);
        let alive = node("True", json!([]));
        let lost = node("Unknown", json!([]));
        let alive_out = node("True", out.clone());
        let lost_out = node("Unknown", out);

        let lease = FencingLease { renewed: secs(100), deadline: secs(30), margin: secs(5), may_be_vouched: false };
        let at = |mono| Now {
            time: "2026-01-02T03:04:05Z".parse().unwrap(),
            mono,
            seed: 0,
            failure: None,
            since_last_write: None,
        };

        for (case, pod, node, mono, lease, expected) in [
            ("never scheduled", &unscheduled, None, 0, None, ReleaseDecision::Now),
            ("node deleted", &scheduled, None, 0, None, ReleaseDecision::Now),
            ("node deleted, with a lease", &scheduled, None, 120, Some(&lease), ReleaseDecision::After(secs(15))),
            ("live node with a lease", &scheduled, Some(&alive), 101, Some(&lease), ReleaseDecision::After(secs(34))),
            ("live node without a lease", &scheduled, Some(&alive), 1000, None, ReleaseDecision::Never),
            ("out-of-service taint on a live node", &scheduled, Some(&alive_out), 1000, None, ReleaseDecision::Never),
            ("its node is lost", &scheduled, Some(&lost), 1000, None, ReleaseDecision::Never),
            ("out-of-service taint on a lost node", &scheduled, Some(&lost_out), 0, None, ReleaseDecision::Now),
            ("before the deadline", &scheduled, Some(&lost), 130, Some(&lease), ReleaseDecision::After(secs(5))),
            ("at the deadline", &scheduled, Some(&lost), 135, Some(&lease), ReleaseDecision::Now),
        ] {
            assert_eq!(release_decision(pod, node, &at(secs(mono)), lease), expected, "{case}");
        }
    }
}
