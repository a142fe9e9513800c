//! Pods with scheduling gates. Until the last gate is removed, a queue manager may restrict the nodes of such a pod.
//!
//! Mirrors Kubernetes' `pkg/apis/core/validation/validation.go`.

use k8s_openapi::api::core::v1::{NodeAffinity, NodeSelectorRequirement, NodeSelectorTerm, PodSpec};
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, set};
use serde_json::{Value, json};

const TERMS_PATH: &str = "spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms";

/// Marks a new pod as gated, whichever scheduler it has.
pub fn set_gated_condition(pod: &mut Value) {
    if pod.list("spec.schedulingGates").is_empty() {
        return;
    }

    let condition = json!({
        "type": "PodScheduled", "status": "False", "reason": "SchedulingGated",
        "message": "Scheduling is blocked due to non-empty scheduling gates",
        "lastTransitionTime": pod.at("metadata.creationTimestamp"),
    });
    set(pod, "status.conditions", vec![condition]);
}

/// Checks that the node selector and the required node affinity have only additions.
pub fn validate_node_selection(spec: &PodSpec, old_spec: &PodSpec) -> Vec<Cause> {
    let mut causes = Vec::new();

    let selector = spec.node_selector.clone().unwrap_or_default();
    if old_spec.node_selector.iter().flatten().any(|(key, value)| selector.get(key) != Some(value)) {
        let detail = "only additions to spec.nodeSelector are allowed (no mutations or deletions)";
        causes.push(Cause::invalid("spec.nodeSelector", json!(selector), detail));
    }

    // Terms are alternatives, so another one would allow more nodes.
    let terms = required_terms(spec);
    let old_terms = required_terms(old_spec);
    if !old_terms.is_empty() && terms.len() != old_terms.len() {
        let detail = "no additions/deletions to non-empty NodeSelectorTerms list are allowed";
        causes.push(Cause::invalid(TERMS_PATH, json!(terms), detail));
        return causes;
    }

    for (index, (term, old_term)) in terms.iter().zip(old_terms).enumerate() {
        if !has_only_additions(term, old_term) {
            let detail = "only additions are allowed (no mutations or deletions)";
            causes.push(Cause::invalid(format!("{TERMS_PATH}[{index}]"), json!(term), detail));
        }
    }
    causes
}

/// Undoes the changes that [`validate_node_selection`] checks.
pub fn reset_node_selection(spec: &mut PodSpec, old_spec: &PodSpec) {
    spec.node_selector.clone_from(&old_spec.node_selector);
    if node_affinity(spec) == node_affinity(old_spec) {
        return;
    }

    let mut affinity = spec.affinity.clone().unwrap_or_default();
    affinity.node_affinity = node_affinity(old_spec).cloned();
    if affinity == old_spec.affinity.clone().unwrap_or_default() {
        spec.affinity.clone_from(&old_spec.affinity);
    }
}

fn node_affinity(spec: &PodSpec) -> Option<&NodeAffinity> {
    spec.affinity.as_ref()?.node_affinity.as_ref()
}

fn required_terms(spec: &PodSpec) -> &[NodeSelectorTerm] {
    let required =
        node_affinity(spec).and_then(|node| node.required_during_scheduling_ignored_during_execution.as_ref());
    required.map(|selector| selector.node_selector_terms.as_slice()).unwrap_or_default()
}

fn requirements(term: &NodeSelectorTerm) -> [&[NodeSelectorRequirement]; 2] {
    [term.match_expressions.as_deref().unwrap_or_default(), term.match_fields.as_deref().unwrap_or_default()]
}

fn has_only_additions(term: &NodeSelectorTerm, old_term: &NodeSelectorTerm) -> bool {
    let lists = requirements(term);
    let old_lists = requirements(old_term);

    // An empty term matches no node, so its first requirement would allow more.
    if old_lists.iter().all(|list| list.is_empty()) {
        return lists == old_lists;
    }
    lists.into_iter().zip(old_lists).all(|(list, old_list)| list.starts_with(old_list))
}
