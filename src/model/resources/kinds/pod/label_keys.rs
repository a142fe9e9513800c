//! `matchLabelKeys` and `mismatchLabelKeys`, which add a pod's own labels to the selector of an affinity term or a topology
//! spread constraint.
//!
//! Mirrors these files of Kubernetes:
//! - `pkg/registry/core/pod/strategy.go`
//! - `pkg/apis/core/validation/validation.go`

use k8s_openapi::api::core::v1::{PodAffinityTerm, TopologySpreadConstraint};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, at_mut, list_mut, push};
use serde_json::{Value, json};
use std::collections::{HashMap, HashSet};

const MAX_LABEL_VALUE_LEN: usize = 63;

/// Adds the requirements that the keys stand for to the selectors of a new pod.
pub fn merge_into_selectors(pod: &mut Value) {
    if !pod.has("spec.affinity") && !pod.has("spec.topologySpreadConstraints") {
        return;
    }
    let labels = pod.at("metadata.labels").clone();

    for constraint in list_mut(pod, "spec.topologySpreadConstraints") {
        merge(constraint, &labels);
    }

    for path in ["spec.affinity.podAffinity", "spec.affinity.podAntiAffinity"] {
        let Some(affinity) = at_mut(pod, path) else { continue };

        for term in list_mut(affinity, "requiredDuringSchedulingIgnoredDuringExecution") {
            merge(term, &labels);
        }
        for weighted in list_mut(affinity, "preferredDuringSchedulingIgnoredDuringExecution") {
            if let Some(term) = at_mut(weighted, "podAffinityTerm") {
                merge(term, &labels);
            }
        }
    }
}

fn merge(term: &mut Value, labels: &Value) {
    if !term.has("labelSelector") {
        return;
    }

    for (field, operator) in [("matchLabelKeys", "In"), ("mismatchLabelKeys", "NotIn")] {
        for key in term.list(field).to_vec() {
            // Labels are validated later. A long value would be copied once for each key.
            let value = key.as_str().and_then(|key| labels.get(key)?.as_str());
            if let Some(value) = value.filter(|value| value.len() <= MAX_LABEL_VALUE_LEN) {
                let requirement = json!({ "key": key, "operator": operator, "values": [value] });
                push(term, "labelSelector.matchExpressions", requirement);
            }
        }
    }
}

pub fn validate_term(term: &PodAffinityTerm, path: &str) -> Vec<Cause> {
    let match_keys = term.match_label_keys.as_deref().unwrap_or_default();
    let mismatch_keys = term.mismatch_label_keys.as_deref().unwrap_or_default();
    let selector = term.label_selector.as_ref();

    let mut causes = validate_keys(match_keys, selector, &format!("{path}.matchLabelKeys"));
    causes.extend(validate_keys(mismatch_keys, selector, &format!("{path}.mismatchLabelKeys")));
    causes.extend(keys_in_selector(match_keys, selector, path));

    let mismatch_keys: HashSet<&String> = mismatch_keys.iter().collect();
    for (index, key) in match_keys.iter().enumerate() {
        if mismatch_keys.contains(key) {
            let detail = "exists in both matchLabelKeys and mismatchLabelKeys";
            causes.push(Cause::invalid(format!("{path}.matchLabelKeys[{index}]"), key.as_str(), detail));
        }
    }
    causes
}

pub fn validate_constraint(constraint: &TopologySpreadConstraint, path: &str) -> Vec<Cause> {
    let keys = constraint.match_label_keys.as_deref().unwrap_or_default();
    let selector = constraint.label_selector.as_ref();

    let mut causes = validate_keys(keys, selector, &format!("{path}.matchLabelKeys"));
    causes.extend(keys_in_selector(keys, selector, path));
    causes
}

fn validate_keys(keys: &[String], selector: Option<&LabelSelector>, path: &str) -> Vec<Cause> {
    if !keys.is_empty() && selector.is_none() {
        return vec![Cause::forbidden(path, "must not be specified when labelSelector is not set")];
    }

    let all = keys.iter().enumerate();
    all.flat_map(|(index, key)| invalid_each(&format!("{path}[{index}]"), key, format::qualified_name(key))).collect()
}

/// Finds the keys that the selector has twice. One requirement may have been merged into it.
fn keys_in_selector(keys: &[String], selector: Option<&LabelSelector>, path: &str) -> Vec<Cause> {
    let Some(selector) = selector.filter(|_| !keys.is_empty()) else { return Vec::new() };

    let indexes: HashMap<&String, usize> = keys.iter().zip(0..).collect();
    let mut seen: HashSet<&String> = selector.match_labels.iter().flatten().map(|(key, _)| key).collect();

    let mut causes = Vec::new();
    for requirement in selector.match_expressions.iter().flatten() {
        if !seen.insert(&requirement.key)
            && let Some(index) = indexes.get(&requirement.key)
        {
            let detail = "exists in both matchLabelKeys and labelSelector";
            causes.push(Cause::invalid(format!("{path}[{index}]"), requirement.key.as_str(), detail));
        }
    }
    causes
}
