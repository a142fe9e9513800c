//! Validation of node and pod affinity.

use crate::kinds::template::label_selector;
use k8s_openapi::api::core::v1::{Affinity, NodeSelector, NodeSelectorTerm, PodAffinityTerm, WeightedPodAffinityTerm};
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;

pub fn validate(affinity: &Affinity, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    if let Some(node) = &affinity.node_affinity {
        let at = format!("{path}.nodeAffinity");
        if let Some(required) = &node.required_during_scheduling_ignored_during_execution {
            causes.extend(node_selector(required, &format!("{at}.requiredDuringSchedulingIgnoredDuringExecution")));
        }
        let preferred = node.preferred_during_scheduling_ignored_during_execution.iter().flatten();
        for (index, term) in preferred.enumerate() {
            let at = format!("{at}.preferredDuringSchedulingIgnoredDuringExecution[{index}]");
            causes.extend(validate_weight(term.weight, &at));
            causes.extend(validate_node_term(&term.preference, &format!("{at}.preference")));
        }
    }
    if let Some(pods) = &affinity.pod_affinity {
        let (required, preferred) = (
            &pods.required_during_scheduling_ignored_during_execution,
            &pods.preferred_during_scheduling_ignored_during_execution,
        );
        causes.extend(validate_pod_terms(required, preferred, &format!("{path}.podAffinity")));
    }
    if let Some(pods) = &affinity.pod_anti_affinity {
        let (required, preferred) = (
            &pods.required_during_scheduling_ignored_during_execution,
            &pods.preferred_during_scheduling_ignored_during_execution,
        );
        causes.extend(validate_pod_terms(required, preferred, &format!("{path}.podAntiAffinity")));
    }
    causes
}

/// Validates a node selector.
pub fn node_selector(selector: &NodeSelector, path: &str) -> Vec<Cause> {
    let at = format!("{path}.nodeSelectorTerms");
    if selector.node_selector_terms.is_empty() {
        return vec![Cause::required(at, "must have at least one node selector term")];
    }
    let terms = selector.node_selector_terms.iter().enumerate();
    terms.flat_map(|(index, term)| validate_node_term(term, &format!("{at}[{index}]"))).collect()
}

fn validate_weight(weight: i32, path: &str) -> Vec<Cause> {
    if (1..=100).contains(&weight) {
        return Vec::new();
    }
    vec![Cause::invalid(format!("{path}.weight"), weight, "must be in the range 1-100")]
}

fn validate_pod_terms(
    required: &Option<Vec<PodAffinityTerm>>,
    preferred: &Option<Vec<WeightedPodAffinityTerm>>,
    path: &str,
) -> Vec<Cause> {
    let mut causes = Vec::new();
    for (index, term) in required.iter().flatten().enumerate() {
        causes.extend(validate_pod_term(
            term,
            &format!("{path}.requiredDuringSchedulingIgnoredDuringExecution[{index}]"),
        ));
    }
    for (index, term) in preferred.iter().flatten().enumerate() {
        let at = format!("{path}.preferredDuringSchedulingIgnoredDuringExecution[{index}]");
        causes.extend(validate_weight(term.weight, &at));
        causes.extend(validate_pod_term(&term.pod_affinity_term, &format!("{at}.podAffinityTerm")));
    }
    causes
}

fn validate_pod_term(term: &PodAffinityTerm, path: &str) -> Vec<Cause> {
    let at = format!("{path}.topologyKey");
    let mut causes = if term.topology_key.is_empty() {
        vec![Cause::required(at, "can not be empty")]
    } else {
        invalid_each(&at, &term.topology_key, format::qualified_name(&term.topology_key))
    };
    for namespace in term.namespaces.iter().flatten() {
        causes.extend(invalid_each(&format!("{path}.namespaces"), namespace, format::dns_label(namespace)));
    }
    for (keys, field) in [(&term.match_label_keys, "matchLabelKeys"), (&term.mismatch_label_keys, "mismatchLabelKeys")]
    {
        let (keys, at) = (keys.as_deref().unwrap_or_default(), format!("{path}.{field}"));
        if !keys.is_empty() && term.label_selector.is_none() {
            causes.push(Cause::forbidden(&at, "must not be specified when labelSelector is not set"));
        }
        for (index, key) in keys.iter().enumerate() {
            causes.extend(invalid_each(&format!("{at}[{index}]"), key, format::qualified_name(key)));
        }
    }
    for (selector, field) in [(&term.label_selector, "labelSelector"), (&term.namespace_selector, "namespaceSelector")]
    {
        if let Some(selector) = selector {
            causes.extend(label_selector(selector, &format!("{path}.{field}")));
        }
    }
    causes
}

fn validate_node_term(term: &NodeSelectorTerm, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    for (index, requirement) in term.match_expressions.iter().flatten().enumerate() {
        let at = format!("{path}.matchExpressions[{index}]");
        let values = requirement.values.as_deref().unwrap_or(&[]);
        match requirement.operator.as_str() {
            "In" | "NotIn" if values.is_empty() => causes
                .push(Cause::required(format!("{at}.values"), "must be specified when `operator` is 'In' or 'NotIn'")),
            "Exists" | "DoesNotExist" if !values.is_empty() => causes.push(Cause::forbidden(
                format!("{at}.values"),
                "may not be specified when `operator` is 'Exists' or 'DoesNotExist'",
            )),
            "Gt" | "Lt" if values.len() != 1 => causes.push(Cause::required(
                format!("{at}.values"),
                "must be specified single value when `operator` is 'Lt' or 'Gt'",
            )),
            "In" | "NotIn" | "Exists" | "DoesNotExist" | "Gt" | "Lt" => {}
            other => causes.push(Cause::invalid(format!("{at}.operator"), other, "not a valid selector operator")),
        }
        causes.extend(invalid_each(&format!("{at}.key"), &requirement.key, format::qualified_name(&requirement.key)));
    }
    for (index, requirement) in term.match_fields.iter().flatten().enumerate() {
        let at = format!("{path}.matchFields[{index}]");
        if requirement.key != "metadata.name" {
            causes.push(Cause::invalid(
                format!("{at}.key"),
                requirement.key.as_str(),
                "not a valid field selector key",
            ));
        }
        if !matches!(requirement.operator.as_str(), "In" | "NotIn") {
            let operator = requirement.operator.as_str();
            causes.push(Cause::invalid(format!("{at}.operator"), operator, "not a valid selector operator"));
        } else if requirement.values.as_ref().is_none_or(|values| values.len() != 1) {
            let detail = "must be only one value when `operator` is 'In' or 'NotIn' for node field selector";
            causes.push(Cause::required(format!("{at}.values"), detail));
        }
    }
    causes
}
