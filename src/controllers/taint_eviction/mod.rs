//! Taint eviction controller: evicts pods from nodes with `NoExecute` taints, immediately or after their
//! `tolerationSeconds`.

mod failover;

use crate::{NodeSummary, fencing};
use failover::Obstacle;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Pod, Taint, Toleration};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use raftsman_api::fencing::{ANNOTATION, Mobility};
use raftsman_api::taints::tolerates;
use raftsman_controller::objects::{self, NODES, POD_NODE, PODS};
use raftsman_controller::{Action, Controller, Now, Plan, WorkKey, pods};
use raftsman_state::Key;
use raftsman_state::{Change, Object, Resource, View};
use serde_json::json;
use std::time::Duration;

/// A timestamp up to this far in the future is still used.
const MAX_CLOCK_SKEW_SECONDS: i64 = 60;
const NO_EXECUTE: &str = "NoExecute";
/// The taints for which admission adds a default toleration.
const LOST_NODE_TAINTS: [&str; 2] = ["node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"];
/// The shortest default toleration of a pod that cannot fail over; upstream's default for all pods.
const EXTENDED_TOLERATION_SECONDS: i64 = 300;
/// How often a pod that no other node accepts is reconsidered.
const OTHER_NODE_RECHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The interval is multiplied in larger clusters, because each recheck reads every node.
const NODES_PER_RECHECK_INTERVAL: usize = 100;

pub struct TaintEviction {
    /// `tolerationSeconds` of the tolerations that admission adds.
    pub default_toleration_seconds: i64,
}

impl TaintEviction {
    /// Whether admission adds exactly this toleration. An equal one from the pod's author is indistinguishable.
    fn is_default(&self, toleration: &Toleration) -> bool {
        toleration.key.as_deref().is_some_and(|key| LOST_NODE_TAINTS.contains(&key))
            && toleration.operator.as_deref() == Some("Exists")
            && toleration.effect.as_deref() == Some(NO_EXECUTE)
            && toleration.toleration_seconds == Some(self.default_toleration_seconds)
    }

    /// What keeps the pod from failing over at once. A fencing annotation or a configured toleration takes precedence.
    fn obstacle(&self, object: &Object, pod: &Pod, view: &View) -> Option<Obstacle> {
        let is_annotated = pod.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(ANNOTATION));
        if is_annotated || self.default_toleration_seconds != 0 {
            return None;
        }

        failover::obstacle(object, pod, view)
    }

    /// The toleration's effective period; `None` if it never expires. The default is extended for a pod that an early
    /// eviction would not help.
    fn period(&self, toleration: &Toleration, object: &Object, pod: &Pod, view: &View) -> Option<TolerationPeriod> {
        let seconds = toleration.toleration_seconds?;
        let stated = TolerationPeriod { seconds, awaits_other_node: false };
        if !self.is_default(toleration) {
            return Some(stated);
        }

        let extended = TolerationPeriod { seconds: seconds.max(EXTENDED_TOLERATION_SECONDS), ..stated };
        if fencing::mobility(pod, view) == Mobility::Pinned {
            return Some(extended);
        }

        Some(match self.obstacle(object, pod, view) {
            Some(Obstacle::NoOtherNode) => TolerationPeriod { awaits_other_node: true, ..extended },
            Some(_) => extended,
            None => stated,
        })
    }
}

/// How long a pod tolerates a taint.
struct TolerationPeriod {
    seconds: i64,
    /// The period ends early once another node accepts the pod.
    awaits_other_node: bool,
}

fn no_execute_taints(node: &Node) -> Vec<Taint> {
    let all = node.spec.as_ref().and_then(|spec| spec.taints.as_deref()).unwrap_or_default();
    all.iter().filter(|taint| taint.effect == NO_EXECUTE).cloned().collect()
}

impl Controller for TaintEviction {
    fn name(&self) -> &'static str {
        "taint-eviction-controller"
    }

    fn is_urgent(&self) -> bool {
        true
    }

    fn watches(&self, resource: &Resource) -> bool {
        [&*NODES, &*PODS].contains(&resource)
    }

    fn affected_keys(&self, change: &Change, view: &View) -> Vec<WorkKey> {
        let key = change.key();
        if change.deleted {
            return Vec::new();
        }
        let taints_of =
            |node: &Object| objects::decode::<Node>(node).map(|node| no_execute_taints(&node)).unwrap_or_default();
        if key.resource == *NODES {
            let current = taints_of(&change.object);
            if change.previous.as_ref().map(|node| taints_of(node)).unwrap_or_default() == current {
                return Vec::new();
            }
            let pods = view.by_index(POD_NODE, key.name()).map(|pod| pod.key.clone());
            return pods.chain([key.clone()]).collect();
        }
        // Pods change often and few nodes have such taints. When a node is tainted, its pods are queued above.
        let node = change.object.meta.field("spec.nodeName").filter(|node| !node.is_empty());
        let node = node.filter(|_| key.resource == *PODS && !change.object.meta.deleting);
        let node = node.and_then(|node| view.get(&Key::new(&NODES, "", node)));
        if node.is_some_and(|node| NodeSummary::of(node).has_no_execute_taint) { vec![key.clone()] } else { Vec::new() }
    }

    fn all_keys(&self, view: &View) -> Vec<WorkKey> {
        let tainted = view.list(&NODES, None).filter(|node| NodeSummary::of(node).has_no_execute_taint);
        tainted
            .flat_map(|node| {
                let pods = view.by_index(POD_NODE, node.key.name()).map(|pod| pod.key.clone());
                pods.chain([node.key.clone()])
            })
            .collect()
    }

    fn plan(&self, view: &View, key: &WorkKey, now: &Now) -> Plan {
        if key.resource == *NODES { set_time_added(view, key, now) } else { sync_pod(self, view, key, now) }
    }
}

/// Sets a missing `timeAdded`, from which tolerations are counted. Resets that of a lost node if it is in the future.
fn set_time_added(view: &View, key: &WorkKey, now: &Now) -> Plan {
    let mut plan = Plan::none();
    let Some((object, node)) = objects::get::<Node>(view, key) else {
        return plan;
    };
    let mut all = node.spec.as_ref().and_then(|spec| spec.taints.clone()).unwrap_or_default();
    let needs_time = |taint: &Taint| match &taint.time_added {
        Some(added) => LOST_NODE_TAINTS.contains(&taint.key.as_str()) && is_far_ahead(added, now),
        None => true,
    };

    let mut changed = false;
    for taint in all.iter_mut().filter(|taint| taint.effect == NO_EXECUTE && needs_time(taint)) {
        taint.time_added = Some(Time(now.time));
        changed = true;
    }
    if changed {
        plan.push(Action::patch(&object, json!({ "spec": { "taints": all } })));
    }
    plan
}

fn sync_pod(controller: &TaintEviction, view: &View, key: &WorkKey, now: &Now) -> Plan {
    let mut plan = Plan::none();
    let Some((object, pod)) = objects::get::<Pod>(view, key).filter(|(object, _)| !object.meta.deleting) else {
        return plan;
    };
    let node = pods::node_name(&pod).map(|node| Key::new(&NODES, "", node));
    let Some((_, node)) = node.and_then(|node| objects::get::<Node>(view, &node)) else {
        return plan;
    };
    let tolerations = pod.spec.as_ref().and_then(|spec| spec.tolerations.as_deref()).unwrap_or_default();
    for taint in no_execute_taints(&node) {
        // The first matching toleration applies, as upstream; without `tolerationSeconds` it never expires.
        let first = tolerations.iter().find(|toleration| tolerates(toleration, &taint));
        let left = match first.map(|toleration| controller.period(toleration, &object, &pod, view)) {
            None => Duration::ZERO,
            Some(None) => continue,
            Some(Some(TolerationPeriod { seconds, awaits_other_node })) => {
                if awaits_other_node {
                    plan.requeue(recheck_interval(view));
                }

                let tolerated = Duration::from_secs(u64::try_from(seconds).unwrap_or(0));
                // Wait for `timeAdded` to be set; that change queues this pod again.
                let Some(since) = &taint.time_added else {
                    if tolerated.is_zero() {
                        return evict(&object, &pod, now);
                    }
                    continue;
                };
                let start = bound_at(&pod, now).map_or(since.0, |bound| bound.max(since.0));

                // A node cannot report its return without a leader, so each leader restarts the period, as upstream.
                tolerated.saturating_sub(now.since(start).min(now.mono))
            }
        };
        if left.is_zero() {
            return evict(&object, &pod, now);
        }
        plan.requeue(left);
    }
    plan
}

/// Grows with the cluster, so that a waiting pod costs the same per second at any size.
fn recheck_interval(view: &View) -> Duration {
    let factor = view.list(&NODES, None).count().div_ceil(NODES_PER_RECHECK_INTERVAL).max(1);
    OTHER_NODE_RECHECK_INTERVAL.saturating_mul(u32::try_from(factor).unwrap_or(u32::MAX))
}

/// When the pod was bound. A pod gets its full toleration on a node that was tainted earlier.
fn bound_at(pod: &Pod, now: &Now) -> Option<Timestamp> {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let scheduled = conditions.find(|condition| condition.type_ == "PodScheduled" && condition.status == "True");
    let time = scheduled.and_then(|condition| condition.last_transition_time.as_ref());

    let mut candidates = time.into_iter().chain(pod.metadata.creation_timestamp.as_ref());
    candidates.find(|time| !is_far_ahead(time, now)).map(|time| time.0)
}

/// Whether the time comes from a clock that disagrees with this leader's, so that no period can be counted from it.
fn is_far_ahead(time: &Time, now: &Now) -> bool {
    time.0.duration_since(now.time).as_secs() > MAX_CLOCK_SKEW_SECONDS
}

fn evict(object: &Object, pod: &Pod, now: &Now) -> Plan {
    let message = "Taint manager: deleting due to NoExecute taint";
    let conditions = pods::with_disruption_target(pod, "DeletionByTaintManager", message, now.time);
    let key = &object.key;
    let mut plan = Plan::none();
    let name = format!("{}/{}", key.namespace(), key.name());
    plan.chain(vec![
        Action::patch_status(object, json!({ "status": { "conditions": conditions } })),
        Action::delete(object),
        objects::event(object, ("v1", "Pod"), true, "TaintManagerEviction", format!("Marking for deletion Pod {name}")),
    ]);
    plan
}

#[cfg(test)]
mod tests;
