//! Validation of node and pod affinity.
//!
//! Mirrors Kubernetes' `pkg/apis/core/validation/validation.go`.

use super::label_keys;
use crate::kinds::template::label_selector;
use k8s_openapi::api::core::v1::{
    Affinity, NodeAffinity, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, PodAffinityTerm,
    WeightedPodAffinityTerm,
};
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";

pub fn validate(affinity: &Affinity, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    if let Some(nodes) = &affinity.node_affinity {
        causes.extend(validate_node_affinity(nodes, &format!("{path}.nodeAffinity")));
    }

    if let Some(pods) = &affinity.pod_affinity {
        let required = &pods.required_during_scheduling_ignored_during_execution;
        let preferred = &pods.preferred_during_scheduling_ignored_during_execution;
        causes.extend(validate_pod_terms(required, preferred, &format!("{path}.podAffinity")));
    }

    if let Some(pods) = &affinity.pod_anti_affinity {
        let required = &pods.required_during_scheduling_ignored_during_execution;
        let preferred = &pods.preferred_during_scheduling_ignored_during_execution;
        causes.extend(validate_pod_terms(required, preferred, &format!("{path}.podAntiAffinity")));
    }
    causes
}

fn validate_node_affinity(affinity: &NodeAffinity, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    if let Some(required) = &affinity.required_during_scheduling_ignored_during_execution {
        causes.extend(node_selector(required, &format!("{path}.{REQUIRED}")));
    }

    // An invalid label value in a preference only gets a warning.
    for (index, term) in affinity.preferred_during_scheduling_ignored_during_execution.iter().flatten().enumerate() {
        let at = format!("{path}.{PREFERRED}[{index}]");
        causes.extend(validate_weight(term.weight, &at));
        causes.extend(validate_node_term(&term.preference, &format!("{at}.preference")));
    }
    causes
}

/// Validates a node selector.
pub fn node_selector(selector: &NodeSelector, path: &str) -> Vec<Cause> {
    let path = format!("{path}.nodeSelectorTerms");
    if selector.node_selector_terms.is_empty() {
        return vec![Cause::required(path, "must have at least one node selector term")];
    }

    let mut causes = Vec::new();
    for (index, term) in selector.node_selector_terms.iter().enumerate() {
        let at = format!("{path}[{index}]");
        causes.extend(validate_node_term(term, &at));

        for (index, requirement) in term.match_expressions.iter().flatten().enumerate() {
            causes.extend(validate_values(
                requirement,
                format::label_value,
                &format!("{at}.matchExpressions[{index}]"),
            ));
        }
    }
    causes
}

fn validate_weight(weight: i32, path: &str) -> Option<Cause> {
    (!(1..=100).contains(&weight))
        .then(|| Cause::invalid(format!("{path}.weight"), weight, "must be in the range 1-100"))
}

fn validate_pod_terms(
    required: &Option<Vec<PodAffinityTerm>>,
    preferred: &Option<Vec<WeightedPodAffinityTerm>>,
    path: &str,
) -> Vec<Cause> {
    let mut causes = Vec::new();
    for (index, term) in required.iter().flatten().enumerate() {
        causes.extend(validate_pod_term(term, &format!("{path}.{REQUIRED}[{index}]")));
    }

    for (index, term) in preferred.iter().flatten().enumerate() {
        let at = format!("{path}.{PREFERRED}[{index}]");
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

    // Upstream names this field in the singular.
    for namespace in term.namespaces.iter().flatten() {
        causes.extend(invalid_each(&format!("{path}.namespace"), namespace, format::dns_label(namespace)));
    }

    causes.extend(label_keys::validate_term(term, path));
    for (field, selector) in [("labelSelector", &term.label_selector), ("namespaceSelector", &term.namespace_selector)]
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
        causes.extend(validate_label_requirement(requirement, &format!("{path}.matchExpressions[{index}]")));
    }
    for (index, requirement) in term.match_fields.iter().flatten().enumerate() {
        causes.extend(validate_field_requirement(requirement, &format!("{path}.matchFields[{index}]")));
    }
    causes
}

fn validate_label_requirement(requirement: &NodeSelectorRequirement, path: &str) -> Vec<Cause> {
    let count = requirement.values.as_ref().map_or(0, Vec::len);
    let at = format!("{path}.values");

    let operator_cause = match requirement.operator.as_str() {
        "In" | "NotIn" if count == 0 => {
            Some(Cause::required(at, "must be specified when `operator` is 'In' or 'NotIn'"))
        }
        "Exists" | "DoesNotExist" if count > 0 => {
            Some(Cause::forbidden(at, "may not be specified when `operator` is 'Exists' or 'DoesNotExist'"))
        }
        "Gt" | "Lt" if count != 1 => {
            Some(Cause::required(at, "must be specified single value when `operator` is 'Lt' or 'Gt'"))
        }
        "In" | "NotIn" | "Exists" | "DoesNotExist" | "Gt" | "Lt" => None,
        other => Some(Cause::invalid(format!("{path}.operator"), other, "not a valid selector operator")),
    };

    let mut causes = Vec::from_iter(operator_cause);
    causes.extend(invalid_each(&format!("{path}.key"), &requirement.key, format::qualified_name(&requirement.key)));
    causes
}

fn validate_field_requirement(requirement: &NodeSelectorRequirement, path: &str) -> Vec<Cause> {
    let mut causes = if requirement.key == "metadata.name" {
        validate_values(requirement, format::dns_subdomain, path)
    } else {
        vec![Cause::invalid(format!("{path}.key"), requirement.key.as_str(), "not a valid field selector key")]
    };

    let operator = requirement.operator.as_str();
    if !matches!(operator, "In" | "NotIn") {
        causes.push(Cause::invalid(format!("{path}.operator"), operator, "not a valid selector operator"));
    } else if requirement.values.as_ref().is_none_or(|values| values.len() != 1) {
        let detail = "must be only one value when `operator` is 'In' or 'NotIn' for node field selector";
        causes.push(Cause::required(format!("{path}.values"), detail));
    }
    causes
}

fn validate_values(requirement: &NodeSelectorRequirement, check: fn(&str) -> Vec<String>, path: &str) -> Vec<Cause> {
    let values = requirement.values.iter().flatten().enumerate();
    values.flat_map(|(index, value)| invalid_each(&format!("{path}.values[{index}]"), value, check(value))).collect()
}
