//! LimitRanger: applies container defaults and enforces the min, max and limit-to-request ratio of containers, pods and
//! PVCs.
//!
//! Mirrors Kubernetes' `plugin/pkg/admission/limitranger/admission.go`.

mod bounds;
#[cfg(test)]
mod tests;

use bounds::Subject;
use k8s_openapi::api::core::v1::LimitRangeSpec;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as ApiQuantity;
use raftsman_api::pod;
use raftsman_apimachinery::value::{At, ensure, list_mut, set};
use serde_json::Value;
use std::collections::BTreeMap;

/// Records on a pod which defaults were applied.
const LIMIT_RANGER_ANNOTATION: &str = "kubernetes.io/limit-ranger";

/// Sets the range's default requests and limits on containers that lack them.
pub fn apply_defaults(range: &LimitRangeSpec, pod: &mut Value) {
    let mut requests = BTreeMap::new();
    let mut limits = BTreeMap::new();
    for limit in range.limits.iter().filter(|limit| limit.type_ == "Container") {
        requests.extend(limit.default_request.iter().flatten());
        limits.extend(limit.default.iter().flatten());
    }

    let mut applied = Vec::new();
    for (list, container_type) in [("spec.containers", "container"), ("spec.initContainers", "init container")] {
        for container in list_mut(pod, list) {
            for (field, amounts, noun) in [("requests", &requests, "request"), ("limits", &limits, "limit")] {
                let added = add_missing(container, field, amounts);
                if !added.is_empty() {
                    applied.push(format!(
                        "{} {noun} for {container_type} {}",
                        added.join(", "),
                        container.text("name")
                    ));
                }
            }
        }
    }

    if !applied.is_empty()
        && let Some(annotations) = ensure(pod, "metadata.annotations")
    {
        annotations.insert(
            LIMIT_RANGER_ANNOTATION.to_owned(),
            format!("LimitRanger plugin set: {}", applied.join("; ")).into(),
        );
    }
}

/// Adds the resources that the container does not specify, and returns their names.
fn add_missing<'a>(container: &mut Value, field: &str, amounts: &BTreeMap<&'a String, &ApiQuantity>) -> Vec<&'a str> {
    let mut all = container.at("resources").at(field).as_object().cloned().unwrap_or_default();

    let mut added = Vec::new();
    for (name, amount) in amounts {
        if !all.contains_key(*name) {
            all.insert((*name).clone(), amount.0.as_str().into());
            added.push(name.as_str());
        }
    }

    if !added.is_empty() {
        set(container, &format!("resources.{field}"), all);
    }

    added
}

/// Returns the pod's violations of the range in upstream's wording, or `None` if there are none.
pub fn check_pod(range: &LimitRangeSpec, pod: &Value) -> Option<String> {
    let spec = pod.at("spec");
    let mut errors = Vec::new();
    for limit in &range.limits {
        match limit.type_.as_str() {
            "Container" => {
                for container in spec.list("containers").iter().chain(spec.list("initContainers")) {
                    let amounts = |field| pod::resource_list(container, field);
                    errors.extend(
                        Subject { kind: "Container", requests: amounts("requests"), limits: amounts("limits") }
                            .check(limit),
                    );
                }
            }
            "Pod" => {
                let amounts = |field| pod::pod_totals(spec, field);
                errors.extend(
                    Subject { kind: "Pod", requests: amounts("requests"), limits: amounts("limits") }.check(limit),
                );
            }
            _ => {}
        }
    }

    aggregate_errors(errors)
}

/// Like [`check_pod`] for a PVC. Only requests are checked.
pub fn check_claim(range: &LimitRangeSpec, claim: &Value) -> Option<String> {
    let kind = "PersistentVolumeClaim";
    let subject = Subject { kind, requests: pod::resource_list(claim.at("spec"), "requests"), limits: BTreeMap::new() };
    aggregate_errors(
        range
            .limits
            .iter()
            .filter(|limit| limit.type_ == kind)
            .flat_map(|limit| subject.check_requests(limit))
            .collect(),
    )
}

/// Deduplicates errors and formats them like upstream's `Aggregate`.
fn aggregate_errors(errors: Vec<String>) -> Option<String> {
    let mut unique: Vec<String> = Vec::new();
    for error in errors {
        if !unique.contains(&error) {
            unique.push(error);
        }
    }
    match unique.as_slice() {
        [] => None,
        [error] => Some(error.clone()),
        several => Some(format!("[{}]", several.join(", "))),
    }
}
