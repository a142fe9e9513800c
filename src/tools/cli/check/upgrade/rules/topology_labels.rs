//! A node's zone and region overwrite those labels of a pod, even if its controller selects on them. The controller then
//! releases the pod and creates another, without end.

use super::Rule;
use crate::check::upgrade::report::{Entry, Problem};
use crate::check::upgrade::snapshot::Snapshot;
use crate::check::upgrade::workload::{WORKLOADS, Workload, judge_each};
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::At;
use serde_json::Value;

pub(super) const RULE: Rule = Rule { reads: &[WORKLOADS], judge };

const LABELS: [&str; 2] = ["topology.kubernetes.io/region", "topology.kubernetes.io/zone"];
const REMEDY: &str = "Create the workload again with another label key in its selector, or give its pods a nodeSelector with the label's value.";

fn judge(snapshot: &Snapshot) -> Vec<Entry> {
    judge_each(snapshot, |workload| {
        LABELS.iter().filter_map(|key| judge_label(workload, key, &snapshot.hosts.nodes)).collect()
    })
}

fn judge_label(workload: Workload<'_>, key: &str, nodes: &[Value]) -> Option<Problem> {
    let own = meta::label(workload.pod, key)?;
    let selector = workload.object.at("spec.selector");
    let is_pinned = workload.pod.at("spec.nodeSelector").get(key).is_some_and(|value| value == own);
    if is_pinned || !can_release(selector, key) {
        return None;
    }

    let mut values = nodes.iter().filter_map(|node| meta::label(node, key));
    Some(match values.find(|value| !still_selects(selector, key, value)) {
        Some(value) => Problem::finding(
            format!(
                "selects its pods by {key}={own}, which a node overwrites with {value}, so they are replaced without end"
            ),
            REMEDY,
        ),
        None => Problem::unknown(format!("selects its pods by {key}={own}, which a future node may overwrite"), REMEDY),
    })
}

/// Whether the selector depends on the label's value.
fn can_release(selector: &Value, key: &str) -> bool {
    exact_value(selector, key).is_some() || requirements(selector, key).any(|it| it.text("operator") != "Exists")
}

fn still_selects(selector: &Value, key: &str, value: &str) -> bool {
    let holds = |requirement: &Value| {
        let is_listed = requirement.list("values").iter().any(|listed| listed == value);

        match requirement.text("operator") {
            "In" => is_listed,
            "NotIn" => !is_listed,
            _ => true,
        }
    };

    exact_value(selector, key).is_none_or(|exact| exact == value) && requirements(selector, key).all(holds)
}

/// A ReplicationController's selector is a plain map.
fn exact_value<'a>(selector: &'a Value, key: &str) -> Option<&'a Value> {
    selector.get(key).or_else(|| selector.at("matchLabels").get(key))
}

fn requirements<'a>(selector: &'a Value, key: &'a str) -> impl Iterator<Item = &'a Value> {
    selector.list("matchExpressions").iter().filter(move |requirement| requirement.text("key") == key)
}
