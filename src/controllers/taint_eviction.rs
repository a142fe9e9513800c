//! `NoExecute` taints: pods that do not tolerate them leave, those that do for a while leave then.

use crate::objects::{self, NODES, POD_NODE, PODS};
use crate::{Action, Controller, Key, Now, Plan, WorkKey, pods};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Pod, Taint, Toleration};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use raftsman_state::{Change, Object, View};
use serde_json::json;
use std::time::Duration;

const NO_EXECUTE: &str = "NoExecute";

/// Evicts by taints.
pub struct TaintEviction;

/// The `NoExecute` taints of a node.
fn taints(node: &Node) -> Vec<Taint> {
    let all = node.spec.as_ref().and_then(|spec| spec.taints.as_deref()).unwrap_or_default();
    all.iter().filter(|taint| taint.effect == NO_EXECUTE).cloned().collect()
}

/// Whether a toleration covers a taint (`v1 Toleration`).
pub fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    let is = |field: &Option<String>| field.as_deref().filter(|text| !text.is_empty()).map(str::to_owned);
    if is(&toleration.effect).is_some_and(|effect| effect != taint.effect) {
        return false;
    }
    let value = || toleration.value.as_deref().unwrap_or("") == taint.value.as_deref().unwrap_or("");
    match (is(&toleration.key), toleration.operator.as_deref()) {
        (None, operator) => operator == Some("Exists"),
        (Some(key), _) if key != taint.key => false,
        (Some(_), Some("Exists")) => true,
        (Some(_), None | Some("" | "Equal")) => value(),
        (Some(_), Some(_)) => false,
    }
}

impl Controller for TaintEviction {
    fn name(&self) -> &'static str {
        "taint-eviction-controller"
    }

    fn is_urgent(&self) -> bool {
        true
    }

    fn wants(&self, change: &Change, view: &View) -> Vec<WorkKey> {
        let key = change.key();
        if change.deleted {
            return Vec::new();
        }
        let taints_of = |node: &Object| objects::decode::<Node>(node).map(|node| taints(&node)).unwrap_or_default();
        if key.resource == *NODES {
            let now = taints_of(&change.object);
            if change.previous.as_ref().map(|node| taints_of(node)).unwrap_or_default() == now {
                return Vec::new();
            }
            let pods = view.by_index(POD_NODE, key.name()).map(|pod| pod.key.clone());
            return pods.chain([key.clone()]).collect();
        }
        // Pods change many times, and few nodes have such taints; one that gets some asks for its pods.
        let node = change.object.meta.field("spec.nodeName").filter(|node| !node.is_empty());
        let node = node.filter(|_| key.resource == *PODS && !change.object.meta.deleting);
        let node = node.and_then(|node| view.get(&Key::new(&NODES, "", node)));
        if node.is_some_and(|node| !taints_of(node).is_empty()) { vec![key.clone()] } else { Vec::new() }
    }

    fn all(&self, view: &View) -> Vec<WorkKey> {
        let nodes = view.list(&NODES, None);
        let tainted = nodes.filter(|node| objects::decode::<Node>(node).is_some_and(|node| !taints(&node).is_empty()));
        tainted
            .flat_map(|node| {
                let pods = view.by_index(POD_NODE, node.key.name()).map(|pod| pod.key.clone());
                pods.chain([node.key.clone()])
            })
            .collect()
    }

    fn plan(&self, view: &View, key: &WorkKey, now: &Now) -> Plan {
        if key.resource == *NODES { date_taints(view, key, now) } else { evict(view, key, now) }
    }
}

/// A taint without a time gets one: tolerations are counted from it, whoever leads.
fn date_taints(view: &View, key: &WorkKey, now: &Now) -> Plan {
    let mut plan = Plan::none();
    let Some((object, node)) = objects::get::<Node>(view, key) else {
        return plan;
    };
    let mut all = node.spec.as_ref().and_then(|spec| spec.taints.clone()).unwrap_or_default();
    let mut changed = false;
    for taint in all.iter_mut().filter(|taint| taint.effect == NO_EXECUTE && taint.time_added.is_none()) {
        taint.time_added = Some(Time(now.time));
        changed = true;
    }
    if changed {
        plan.push(Action::patch(&object, json!({ "spec": { "taints": all } })));
    }
    plan
}

fn evict(view: &View, key: &WorkKey, now: &Now) -> Plan {
    let mut plan = Plan::none();
    let Some((object, pod)) = objects::get::<Pod>(view, key).filter(|(object, _)| !object.meta.deleting) else {
        return plan;
    };
    let node = pods::node_name(&pod).map(|node| Key::new(&NODES, "", node));
    let Some((_, node)) = node.and_then(|node| objects::get::<Node>(view, &node)) else {
        return plan;
    };
    let tolerations = pod.spec.as_ref().and_then(|spec| spec.tolerations.as_deref()).unwrap_or_default();
    for taint in taints(&node) {
        // The first that matches counts, as upstream; one without seconds never ends.
        let first = tolerations.iter().find(|toleration| tolerates(toleration, &taint));
        let left = match first.map(|toleration| toleration.toleration_seconds) {
            None => Duration::ZERO,
            Some(None) => continue,
            Some(Some(seconds)) => {
                let tolerated = Duration::from_secs(u64::try_from(seconds).unwrap_or(0));
                // An undated taint is dated first; its change asks for this pod again.
                let Some(since) = &taint.time_added else {
                    if tolerated.is_zero() {
                        return leave(&object, &pod, now);
                    }
                    continue;
                };
                tolerated.saturating_sub(now.since(bound_at(&pod).map_or(since.0, |bound| bound.max(since.0))))
            }
        };
        if left.is_zero() {
            return leave(&object, &pod, now);
        }
        plan.requeue(left);
    }
    plan
}

/// When the pod came to its node. It gets its whole toleration on a node that was tainted before.
fn bound_at(pod: &Pod) -> Option<Timestamp> {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let scheduled = conditions.find(|condition| condition.type_ == "PodScheduled" && condition.status == "True");
    let time = scheduled.and_then(|condition| condition.last_transition_time.as_ref());
    time.or(pod.metadata.creation_timestamp.as_ref()).map(|time| time.0)
}

fn leave(object: &Object, pod: &Pod, now: &Now) -> Plan {
    let why = "Taint manager: deleting due to NoExecute taint";
    let conditions = pods::disrupted(pod, "DeletionByTaintManager", why, now.time);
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
#[path = "taint_eviction_tests.rs"]
mod tests;
