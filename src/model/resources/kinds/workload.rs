//! Selectors, status counts and warnings of the kinds that run pods from a template.
//!
//! Mirrors Kubernetes' `pkg/apis/apps/validation/validation.go`.

use crate::kind::Subresource;
use crate::kinds::ratchet::added_causes;
use crate::kinds::template::{required_selector, template_warnings, validate_template};
use k8s_openapi::api::core::v1::PodTemplateSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::At;
use serde_json::{Value, json};

/// Pairs of status counts: the first counts a subset of the second's pods.
pub type CountLimits = [(&'static str, &'static str)];

/// The limits of a ReplicaSet and a ReplicationController.
pub const REPLICA_LIMITS: &CountLimits = &[
    ("fullyLabeledReplicas", "replicas"),
    ("readyReplicas", "replicas"),
    ("availableReplicas", "replicas"),
    ("availableReplicas", "readyReplicas"),
];

/// Validates `spec.selector`, and `spec.template` unless the selector is malformed.
pub fn validate_selected_template(selector: &LabelSelector, template: &PodTemplateSpec, kind: &str) -> Vec<Cause> {
    let (parsed, mut causes) = required_selector(selector);

    match parsed {
        Some(parsed) => causes.extend(validate_template(template, Some(&parsed), kind)),
        None => causes.push(Cause::invalid("spec.selector", json!(selector), "invalid label selector")),
    }

    causes
}

/// Validates the counts in a client's write to the status. raftsman's controllers are exempt: a hub sums and scales the
/// counts of its member clusters.
pub fn validate_counts(
    object: &Value,
    old: &Value,
    subresource: Option<Subresource>,
    limits: &CountLimits,
) -> Vec<Cause> {
    if subresource != Some(Subresource::Status) {
        return Vec::new();
    }

    let status = object.at("status");
    let old_status = old.at("status");
    let mut causes = added_causes(status, old_status, |status| exceeded_limits(status, limits));

    // `None` is less than any count, so a count cannot be removed either.
    let collisions = status.int("collisionCount");
    if collisions < old_status.int("collisionCount") {
        causes.push(Cause::invalid("status.collisionCount", collisions.unwrap_or(0), "cannot be decremented"));
    }

    causes
}

fn exceeded_limits(status: &Value, limits: &CountLimits) -> Vec<Cause> {
    let mut causes = Vec::new();

    for (field, limit_field) in limits {
        let count = status.int(field).unwrap_or(0);
        let limit = status.int(limit_field).unwrap_or(0);

        if count > limit {
            let detail = format!("cannot be greater than status.{limit_field}, which is {limit}");
            causes.push(Cause::invalid(format!("status.{field}"), count, detail));
        }
    }

    causes
}

/// Whether an update has incremented the generation. Only then are a template's warnings repeated, because other writers
/// may not know the template.
pub fn has_new_generation(object: &Value, old: &Value) -> bool {
    meta::generation(object) != meta::generation(old)
}

/// The warnings for `spec.template` in an update.
pub fn template_update_warnings(object: &Value, old: &Value) -> Vec<String> {
    if has_new_generation(object, old) { template_warnings(object) } else { Vec::new() }
}
