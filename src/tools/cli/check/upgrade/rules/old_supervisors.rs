//! Pods whose supervisor is older than 0.2.0, which this release's agent does not support.
//!
//! No release reports a supervisor's version, so the rule names each pod that it cannot prove to be new.

use super::Rule;
use crate::check::upgrade::hosts::runs_earlier_release;
use crate::check::upgrade::report::{Entry, Problem};
use crate::check::upgrade::snapshot::{Snapshot, Source};
use crate::check::upgrade::workload::{PODS, has_ended};
use jiff::{SignedDuration, Timestamp};
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::At;
use serde_json::Value;
use std::collections::HashMap;

pub(super) const RULE: Rule = Rule { reads: &[&[PODS, SCHEDULER_ROLE, SYSTEM_NAMESPACE]], judge };

const SCHEDULER_ROLE: Source =
    Source::new("rbac.authorization.k8s.io/v1", "ClusterRole", "clusterroles").named("system:kube-scheduler");
const SYSTEM_NAMESPACE: Source = Source::new("v1", "Namespace", "namespaces").named("kube-system");

/// A new cluster creates its namespaces and default roles within this time.
const BOOTSTRAP_DURATION: SignedDuration = SignedDuration::from_secs(30);

const REMEDY: &str = "Recreate the pod, or drain or reboot its node.";

fn judge(snapshot: &Snapshot) -> Vec<Entry> {
    if is_founded_by_0_2_or_later(snapshot) {
        return Vec::new();
    }

    // An agent of this release knows its supervisors, and logs the old ones itself.
    let nodes = snapshot.hosts.nodes.iter().filter(|node| runs_earlier_release(node));
    let new_since: HashMap<&str, Option<Timestamp>> = nodes.map(|node| (meta::name(node), ran_0_2_at(node))).collect();

    let pods = snapshot.list(PODS).iter().filter(|pod| !has_ended(pod));
    pods.filter_map(|pod| Some(judge_pod(pod, *new_since.get(pod.text("spec.nodeName"))?)?.of(pod))).collect()
}

/// Supervisors that have started on the pod's node since `new_since` are new.
fn judge_pod(pod: &Value, new_since: Option<Timestamp>) -> Option<Problem> {
    let is_earlier = |time: Timestamp| new_since.is_none_or(|since| time < since);
    if !is_earlier(time_at(pod, "status.startTime")?) {
        return None;
    }

    let node = pod.text("spec.nodeName");
    let text = format!("its supervisor on {node} may be older than 0.2.0, as the pod is older than the node's agent");

    // A reboot replaces the supervisor and restarts all containers, but keeps the pod's start time.
    let statuses = pod.list("status.initContainerStatuses").iter().chain(pod.list("status.containerStatuses"));
    let first_start = statuses.filter_map(|status| time_at(status, "state.running.startedAt")).min();

    Some(if first_start.is_none_or(is_earlier) {
        Problem::finding(text, REMEDY)
    } else {
        Problem::unknown(format!("{text}, unless a reboot restarted its containers"), REMEDY)
    })
}

/// A default role is created once and never updated, and this one has named `resourceclaims/binding` since 0.2.0.
fn is_founded_by_0_2_or_later(snapshot: &Snapshot) -> bool {
    let ([role], [namespace]) = (snapshot.list(SCHEDULER_ROLE), snapshot.list(SYSTEM_NAMESPACE)) else { return false };

    let mut resources = role.list("rules").iter().flat_map(|rule| rule.list("resources"));
    let is_new_role = resources.any(|resource| resource == "resourceclaims/binding");

    // An upgrade creates the role too, if the cluster lacks it.
    let created = time_at(role, "metadata.creationTimestamp").zip(time_at(namespace, "metadata.creationTimestamp"));
    is_new_role && created.is_some_and(|(role, cluster)| role.duration_since(cluster) <= BOOTSTRAP_DURATION)
}

/// The earliest known time at which the node's agent was 0.2.0, which added the condition `PeersUnreachable`.
fn ran_0_2_at(node: &Value) -> Option<Timestamp> {
    let peers_changed = time_at(meta::condition(node, "PeersUnreachable")?, "lastTransitionTime");

    // That condition is set only after the first pods have started, and moves with each flap. This time is the agent's start.
    let started = meta::condition(node, "NetworkUnavailable").and_then(|network| time_at(network, "lastHeartbeatTime"));

    peers_changed.into_iter().chain(started).min()
}

fn time_at(value: &Value, path: &str) -> Option<Timestamp> {
    value.text(path).parse().ok()
}
