//! A pod's `preemptionPolicy` must be that of its PriorityClass, also when a controller creates the pod.

use super::Rule;
use crate::check::upgrade::report::{Entry, Problem};
use crate::check::upgrade::snapshot::{Snapshot, Source};
use crate::check::upgrade::workload::{WORKLOADS, judge_each};
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::At;
use serde_json::Value;

pub(super) const RULE: Rule = Rule { reads: &[WORKLOADS, &[CLASSES]], judge };

const CLASSES: Source = Source::new("scheduling.k8s.io/v1", "PriorityClass", "priorityclasses");

const TEXT: &str = "its next pod is rejected: preemptionPolicy is Never, but its PriorityClass preempts";
const REMEDY: &str =
    "Remove `preemptionPolicy` from the pod spec, and name a PriorityClass with `preemptionPolicy: Never`.";

fn judge(snapshot: &Snapshot) -> Vec<Entry> {
    let classes = snapshot.list(CLASSES);

    judge_each(snapshot, |workload| {
        let refuses_to_preempt = workload.pod.text("spec.preemptionPolicy") == "Never";
        if !refuses_to_preempt
            || class_of(workload.pod, classes).is_some_and(|it| it.text("preemptionPolicy") == "Never")
        {
            return Vec::new();
        }

        match (workload.is_pod(), meta::controller(workload.object)) {
            (false, _) => vec![Problem::finding(TEXT, REMEDY)],
            // A pod has the policy also if admission copied it from a class that has since been replaced.
            (true, Some(owner)) if owner.api_version.contains('.') => vec![Problem::unknown(TEXT, REMEDY)],
            (true, _) => Vec::new(),
        }
    })
}

fn class_of<'a>(pod: &Value, classes: &'a [Value]) -> Option<&'a Value> {
    match pod.text("spec.priorityClassName") {
        "" => classes.iter().filter(|class| class.flag("globalDefault")).min_by_key(|class| class.int("value")),
        name => classes.iter().find(|class| meta::name(class) == name),
    }
}
