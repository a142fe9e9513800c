//! A container does not start if a variable in its `subPathExpr` is unset or empty.

use super::Rule;
use crate::check::upgrade::report::{Entry, Problem};
use crate::check::upgrade::snapshot::Snapshot;
use crate::check::upgrade::workload::{WORKLOADS, Workload, judge_containers};
use raftsman_apimachinery::value::At;
use serde_json::Value;

pub(super) const RULE: Rule = Rule { reads: &[WORKLOADS], judge };

const REMEDY: &str = "Give the variable a value, or write the path as `subPath`.";

enum Variable {
    Set,
    Empty,
    /// Its value is outside the pod spec.
    Unknown,
}

fn judge(snapshot: &Snapshot) -> Vec<Entry> {
    judge_containers(snapshot, |workload, container| {
        let mut problems = Vec::new();

        for name in container.list("volumeMounts").iter().flat_map(|mount| references(mount.text("subPathExpr"))) {
            let text =
                |conjunction| format!("does not start or restart {conjunction} $({name}) in its subPathExpr is empty");

            match look_up(workload, container, name) {
                Variable::Set => {}
                Variable::Empty => problems.push(Problem::finding(text("because"), REMEDY)),
                Variable::Unknown => problems.push(Problem::unknown(text("if"), REMEDY)),
            }
        }

        problems
    })
}

/// The names in `$(NAME)`. `$$` is an escaped dollar sign.
fn references(expression: &str) -> impl Iterator<Item = &str> {
    let starts = expression.split("$$").flat_map(|part| part.split("$(").skip(1));

    starts.filter_map(|rest| Some(rest.split_once(')')?.0))
}

fn look_up(workload: Workload<'_>, container: &Value, name: &str) -> Variable {
    let Some(variable) = container.list("env").iter().rfind(|variable| variable.text("name") == name) else {
        if name == "JOB_COMPLETION_INDEX" && is_indexed(workload.object) {
            return Variable::Set;
        }

        let may_be_of_service = name.ends_with("_SERVICE_HOST") || name.contains("_PORT");

        return if may_be_of_service || !container.list("envFrom").is_empty() {
            Variable::Unknown
        } else {
            Variable::Empty
        };
    };

    if variable.has("valueFrom.fieldRef") {
        look_up_field(workload, variable.text("valueFrom.fieldRef.fieldPath"))
    } else if variable.has("valueFrom.resourceFieldRef") {
        Variable::Set
    } else if variable.has("valueFrom") {
        Variable::Unknown
    } else {
        match variable.text("value") {
            "" => Variable::Empty,
            // It may expand to nothing.
            value if value.starts_with("$(") && value.ends_with(')') => Variable::Unknown,
            _ => Variable::Set,
        }
    }
}

/// The controller of an indexed Job adds the variable to its pods.
fn is_indexed(object: &Value) -> bool {
    ["spec.completionMode", "spec.jobTemplate.spec.completionMode"].iter().any(|path| object.text(path) == "Indexed")
}

/// Only a label or an annotation can be empty, as in `metadata.labels['app']`.
fn look_up_field(workload: Workload<'_>, path: &str) -> Variable {
    let Some((map, key)) = path.strip_suffix("']").and_then(|path| path.split_once("['")) else { return Variable::Set };

    match workload.pod.at(map).get(key).and_then(Value::as_str) {
        Some("") => Variable::Empty,
        Some(_) => Variable::Set,
        // Controllers, the scheduler and webhooks add to a template's metadata. The pods, once they run, are judged too.
        None if workload.is_pod() && workload.pod.has("spec.nodeName") => Variable::Empty,
        None => Variable::Unknown,
    }
}
