//! Kubernetes' validation applies to what controllers, operators and nodes create from stored objects.

use super::Rule;
use crate::check::upgrade::report::{Entry, Problem};
use crate::check::upgrade::snapshot::{Snapshot, Source};
use crate::check::upgrade::workload::{WORKLOADS, Workload, is_static, judge_each};
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::At;
use raftsman_resources::dependents::{rejections, template_path};
use serde_json::Value;

pub(super) const RULE: Rule = Rule { reads: &[WORKLOADS, &[CLAIM_TEMPLATES]], judge };

const CLAIM_TEMPLATES: Source = Source::new("resource.k8s.io/v1", "ResourceClaimTemplate", "resourceclaimtemplates");

const CORRECT: &str =
    "Correct the field in the manifest and apply it, which rolls the workload out. Its pods run on meanwhile.";
const RECREATE: &str =
    "Correct the field in the manifest, and create the object again, because its spec cannot change.";
const CORRECT_FILE: &str = "Correct the field in the static pod's file on its node.";
const FINISH_ROLLOUT: &str = "Finish the rollout, so that no pod is created from the previous template.";
const CORRECT_SOURCE: &str = "Correct the operator or the webhook that sets the field, if it still does.";

fn judge(snapshot: &Snapshot) -> Vec<Entry> {
    let mut entries = judge_each(snapshot, judge_workload);

    for template in snapshot.list(CLAIM_TEMPLATES) {
        entries.extend(invalid_fields(template).map(|text| Problem::finding(text, RECREATE).of(template)));
    }

    entries
}

fn judge_workload(workload: Workload<'_>) -> Vec<Problem> {
    let object = workload.object;

    let problem: fn(String) -> Problem = match (object.text("kind"), workload.owner) {
        ("Pod", _) if is_static(object) => |text| Problem::finding(text, CORRECT_FILE),
        // Nothing creates it again, and a stored pod is not validated when a container restarts.
        ("Pod", _) if meta::controller(object).is_none() => return Vec::new(),
        ("Pod", Some(owner)) if is_partitioned(owner) => |text| Problem::finding(text, FINISH_ROLLOUT),
        ("Pod", _) => |text| Problem::unknown(text, CORRECT_SOURCE),
        ("ReplicaSet", Some(_)) => |text| Problem::finding(text, FINISH_ROLLOUT),
        ("Job", _) => |text| Problem::finding(text, RECREATE),
        _ => |text| Problem::finding(text, CORRECT),
    };

    invalid_fields(object).map(problem).collect()
}

/// A StatefulSet recreates the pods below its partition from their own revision.
fn is_partitioned(owner: &Value) -> bool {
    owner.int("spec.updateStrategy.rollingUpdate.partition").is_some_and(|partition| partition > 0)
}

/// A field of a pod template is named by its path in the pod, which is the same for a workload and all that it creates.
fn invalid_fields(object: &Value) -> impl Iterator<Item = String> {
    let prefix = template_path(object).map(|path| format!("{path}.")).unwrap_or_default();

    rejections(object).into_iter().map(move |rejection| match rejection.field.strip_prefix(&prefix) {
        Some(field) if rejection.kind != "ResourceClaim" => {
            format!("its next pod is rejected: {field}: {}", rejection.message)
        }
        _ => format!("its next {} is rejected: {}: {}", rejection.kind, rejection.field, rejection.message),
    })
}
