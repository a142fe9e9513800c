//! Taint eviction controller: evicts pods from nodes with `NoExecute` taints, immediately or after their
//! `tolerationSeconds`.
//!
//! Mirrors Kubernetes' `pkg/controller/tainteviction/taint_eviction.go`. On a lost node, [`period`] turns the default
//! toleration into what [`raftsman_api::fencing::Failover`] allows, and [`condition`] shows the result on the pod.

mod condition;
mod lookup;
mod node_search;
mod period;
mod watched;

pub(crate) use period::has_default_toleration;
pub(crate) use watched::only_records_watched_time;
pub use watched::watched_since;

use crate::NodeSummary;
use crate::machines::Machines;
use k8s_openapi::api::core::v1::{Node, Pod, Taint, Toleration};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use lookup::PodContext;
use node_search::NodeSearch;
use raftsman_api::taints::{WATCHED_ANNOTATION, tolerates};
use raftsman_config::FencingMode;
use raftsman_reconciler::objects::{self, NODES, POD_NODE, PODS};
use raftsman_reconciler::placement::PlacementCheck;
use raftsman_reconciler::{Action, Controller, Now, Plan, PodSummary, TypeMeta, WorkKey, pods};
use raftsman_state::Key;
use raftsman_state::{Change, Object, Resource, View};
use serde_json::json;
use std::sync::Arc;
use watched::{Timer, WatchedTime};

/// A timestamp up to this far in the future is still used.
const MAX_CLOCK_SKEW_SECONDS: i64 = 60;
const NO_EXECUTE: &str = "NoExecute";
/// The taints for which admission adds a default toleration.
const LOST_NODE_TAINTS: [&str; 2] = ["node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"];

pub struct TaintEviction {
    /// `tolerationSeconds` of the tolerations that admission adds.
    default_toleration_seconds: i64,
    fencing_mode: FencingMode,
    machines: Machines,
    node_search: NodeSearch,
    placement: Arc<dyn PlacementCheck>,
}

impl TaintEviction {
    pub fn new(
        default_toleration_seconds: i64,
        fencing_mode: FencingMode,
        machines: Machines,
        placement: Arc<dyn PlacementCheck>,
    ) -> Self {
        Self { default_toleration_seconds, fencing_mode, machines, node_search: NodeSearch::default(), placement }
    }
}

fn is_lost_node_taint(taint: &Taint) -> bool {
    LOST_NODE_TAINTS.contains(&taint.key.as_str())
}

fn has_failover_condition(pod: &Object) -> bool {
    PodSummary::of(pod).failover.is_some()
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
                // A node can lose its taints before it returns, when no healthy node is left.
                let is_ready = |node: &Object| NodeSummary::of(node).is_ready;
                if change.previous.as_deref().is_none_or(is_ready) || !is_ready(&change.object) {
                    return Vec::new();
                }
            }

            let pods = view.by_index(POD_NODE, key.name()).map(|pod| pod.key.clone());
            return pods.chain([key.clone()]).collect();
        }

        // Pods change often and few nodes have such taints. When a node is tainted, its pods are queued above.
        let node = change.object.meta.field("spec.nodeName").filter(|node| !node.is_empty());
        let node = node.filter(|_| key.resource == *PODS && !change.object.meta.deleting);
        match node.and_then(|node| view.get(&Key::new(&NODES, "", node))) {
            Some(node) if NodeSummary::of(node).has_no_execute_taint => vec![key.clone(), node.key.clone()],
            Some(_) if has_failover_condition(&change.object) => vec![key.clone()],
            _ => Vec::new(),
        }
    }

    fn all_keys(&self, view: &View) -> Vec<WorkKey> {
        let tainted = view.list(&NODES, None).filter(|node| NodeSummary::of(node).has_no_execute_taint);
        let on_tainted = tainted.flat_map(|node| {
            let pods = view.by_index(POD_NODE, node.key.name()).map(|pod| pod.key.clone());
            pods.chain([node.key.clone()])
        });
        let marked = view.list(&PODS, None).filter(|pod| has_failover_condition(pod));

        on_tainted.chain(marked.map(|pod| pod.key.clone())).collect()
    }

    fn plan(&self, view: &View, key: &WorkKey, now: &Now) -> Plan {
        if key.resource == *NODES { sync_node(view, key, now) } else { sync_pod(self, view, key, now) }
    }
}

/// Maintains what tolerations are counted from: the taints' `timeAdded`, and the record of watched time.
fn sync_node(view: &View, key: &WorkKey, now: &Now) -> Plan {
    let mut plan = Plan::none();
    let Some((object, node)) = objects::get::<Node>(view, key) else {
        return plan;
    };

    let taints = node.spec.as_ref().and_then(|spec| spec.taints.clone()).unwrap_or_default();
    let dated_taints: Vec<Taint> = taints.iter().map(|taint| with_time_added(taint, now)).collect();

    let stored = WatchedTime::from_node(&node, view);
    let mut updated = WatchedTime::new(view, now);
    let interval = watched::record_interval(view, now);
    let mut next_record_in = interval;

    for (taint, dated_taint) in taints.iter().zip(&dated_taints).filter(|(taint, _)| taint.effect == NO_EXECUTE) {
        let remaining = view.by_index(POD_NODE, key.name()).filter(|pod| !pod.meta.deleting);
        let waiting = remaining
            .filter_map(|pod| objects::decode::<Pod>(pod))
            .filter(|pod| first_toleration(pod, taint).is_some_and(|first| first.toleration_seconds.is_some()));

        for pod in waiting {
            if let (Some(timer), Some(dated_timer)) = (Timer::new(taint, &pod), Timer::new(dated_taint, &pod)) {
                updated.insert(dated_timer, stored.elapsed(&timer, now));
                next_record_in = next_record_in.min(stored.next_record_in(&timer, interval, now));
            }
        }
    }

    let record = updated.to_annotation();
    if record.is_some() {
        plan.requeue(if next_record_in.is_zero() { interval } else { next_record_in });
    }

    let is_obsolete = record.is_none() && watched::annotation(&node).is_some();
    let metadata = json!({ "annotations": { WATCHED_ANNOTATION: record } });
    if dated_taints != taints {
        plan.push(Action::patch(&object, json!({ "metadata": metadata, "spec": { "taints": dated_taints } })));
    } else if is_obsolete || next_record_in.is_zero() {
        plan.push(Action::patch(&object, json!({ "metadata": metadata })));
    }

    plan
}

/// Sets the missing `timeAdded` of a `NoExecute` taint. Resets that of a lost node if it is in the future.
fn with_time_added(taint: &Taint, now: &Now) -> Taint {
    let needs_time = match &taint.time_added {
        Some(added) => is_lost_node_taint(taint) && is_far_ahead(added, now),
        None => true,
    };

    let mut dated = taint.clone();
    if taint.effect == NO_EXECUTE && needs_time {
        dated.time_added = Some(Time(now.time));
    }

    dated
}

/// The first matching toleration applies, as upstream; without `tolerationSeconds` it never expires.
fn first_toleration<'a>(pod: &'a Pod, taint: &Taint) -> Option<&'a Toleration> {
    pod.spec.as_ref()?.tolerations.iter().flatten().find(|toleration| tolerates(toleration, taint))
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

    let context = PodContext { controller, view, now, object: &object, pod: &pod, node: &node };
    let taints = no_execute_taints(&node);
    let watched_time = WatchedTime::from_node(&node, view);
    let mut outcome = None;

    for taint in &taints {
        let Some(toleration) = first_toleration(&pod, taint) else {
            return evict(&object, &pod, now);
        };

        let elapsed = Timer::new(taint, &pod).map(|timer| watched_time.elapsed(&timer, now));
        let Some(period) = period::for_toleration(&context, taint, toleration, elapsed.unwrap_or_default()) else {
            continue;
        };
        if period.length <= elapsed.unwrap_or_default() {
            return evict(&object, &pod, now);
        }

        // Wait for `timeAdded` to be set; that change queues this pod again.
        let Some(elapsed) = elapsed else { continue };
        let left = period.length - elapsed;
        plan.requeue(period.recheck_in.map_or(left, |recheck_in| recheck_in.min(left)));

        outcome = outcome.or(period.outcome.map(|outcome| (outcome, period.length)));
    }

    if let Some((outcome, period)) = outcome {
        plan.chain(condition::show(&context, &outcome, period));
    } else if !taints.iter().any(is_lost_node_taint) {
        condition::plan_return(&context, &mut plan);
    }

    plan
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
        objects::normal_event(
            object,
            TypeMeta::POD,
            "TaintManagerEviction",
            format!("Marking for deletion Pod {name}"),
        ),
    ]);

    plan
}

#[cfg(test)]
mod tests;
