//! Validation of a pod's node selector, tolerations, topology spread constraints and scheduling gates.
//!
//! Mirrors Kubernetes' `pkg/apis/core/validation/validation.go`.

use super::label_keys;
use crate::kinds::check::{maybe_one_of, supported, text};
use crate::kinds::template::label_selector;
use k8s_openapi::api::core::v1::{PodSpec, Toleration, TopologySpreadConstraint};
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;
use std::collections::{HashMap, HashSet};

const TAINT_EFFECTS: &[&str] = &["NoSchedule", "PreferNoSchedule", "NoExecute"];
const UNSATISFIABLE_ACTIONS: &[&str] = &["DoNotSchedule", "ScheduleAnyway"];

pub fn validate(spec: &PodSpec, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    for (key, value) in spec.node_selector.iter().flatten() {
        let at = format!("{path}.nodeSelector");
        causes.extend(invalid_each(&at, key, format::qualified_name(key)));
        causes.extend(invalid_each(&at, value, format::label_value(value)));
    }

    causes.extend(tolerations(spec.tolerations.as_deref(), &format!("{path}.tolerations")));

    let constraints = spec.topology_spread_constraints.as_deref().unwrap_or_default();
    causes.extend(validate_constraints(constraints, &format!("{path}.topologySpreadConstraints")));

    let mut gates = HashSet::new();
    for (index, gate) in spec.scheduling_gates.iter().flatten().enumerate() {
        let at = format!("{path}.schedulingGates[{index}]");
        causes.extend(invalid_each(&at, &gate.name, format::qualified_name(&gate.name)));
        if !gates.insert(&gate.name) {
            causes.push(Cause::duplicate(at, gate.name.as_str()));
        }
    }
    causes
}

pub fn tolerations(tolerations: Option<&[Toleration]>, path: &str) -> Vec<Cause> {
    let all = tolerations.unwrap_or_default().iter().enumerate();
    all.flat_map(|(index, toleration)| validate_toleration(toleration, &format!("{path}[{index}]"))).collect()
}

fn validate_toleration(toleration: &Toleration, path: &str) -> Vec<Cause> {
    let key = text(&toleration.key);
    let operator = text(&toleration.operator);
    let value = text(&toleration.value);
    let operator_path = format!("{path}.operator");
    let effect_path = format!("{path}.effect");

    let mut causes = Vec::new();
    if !key.is_empty() {
        causes.extend(invalid_each(&format!("{path}.key"), key, format::qualified_name(key)));
    } else if operator != "Exists" {
        let detail = "operator must be Exists when `key` is empty, which means \"match all values and all keys\"";
        causes.push(Cause::invalid(&operator_path, operator, detail));
    }

    if toleration.toleration_seconds.is_some() && text(&toleration.effect) != "NoExecute" {
        let detail = "effect must be 'NoExecute' when `tolerationSeconds` is set";
        causes.push(Cause::invalid(&effect_path, text(&toleration.effect), detail));
    }

    match operator {
        "" | "Equal" => causes.extend(invalid_each(&operator_path, value, format::label_value(value))),
        "Exists" if value.is_empty() => {}
        "Exists" => {
            causes.push(Cause::invalid(operator_path, value, "value must be empty when `operator` is 'Exists'"))
        }
        other => causes.push(Cause::not_supported(operator_path, other, &["Equal", "Exists"])),
    }

    causes.extend(maybe_one_of(&effect_path, &toleration.effect, TAINT_EFFECTS));
    causes
}

fn validate_constraints(constraints: &[TopologySpreadConstraint], path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    let mut previous_indexes = HashMap::new();

    for (index, constraint) in constraints.iter().enumerate() {
        causes.extend(validate_constraint(constraint, &format!("{path}[{index}]")));

        // Upstream reports a duplicate on the earlier of the two.
        let key = &constraint.topology_key;
        let action = &constraint.when_unsatisfiable;
        if let Some(previous) = previous_indexes.insert((key, action), index) {
            let at = format!("{path}[{previous}].{{topologyKey, whenUnsatisfiable}}");
            causes.push(Cause::duplicate(at, format!("{{{key}, {action}}}")));
        }
    }
    causes
}

fn validate_constraint(constraint: &TopologySpreadConstraint, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    if constraint.max_skew <= 0 {
        causes.push(Cause::invalid(format!("{path}.maxSkew"), constraint.max_skew, "must be greater than zero"));
    }
    if constraint.topology_key.is_empty() {
        causes.push(Cause::required(format!("{path}.topologyKey"), "can not be empty"));
    }

    let action = constraint.when_unsatisfiable.as_str();
    if !UNSATISFIABLE_ACTIONS.contains(&action) {
        causes.push(Cause::not_supported(format!("{path}.whenUnsatisfiable"), action, UNSATISFIABLE_ACTIONS));
    }

    if let Some(min_domains) = constraint.min_domains {
        let at = format!("{path}.minDomains");
        if min_domains <= 0 {
            causes.push(Cause::invalid(&at, min_domains, "must be greater than zero"));
        }
        if action != "DoNotSchedule" {
            let detail = format!("can only use minDomains if whenUnsatisfiable=DoNotSchedule, not {action}");
            causes.push(Cause::invalid(at, min_domains, detail));
        }
    }

    for (field, policy) in
        [("nodeAffinityPolicy", &constraint.node_affinity_policy), ("nodeTaintsPolicy", &constraint.node_taints_policy)]
    {
        causes.extend(supported(&format!("{path}.{field}"), policy, &["Honor", "Ignore"]));
    }

    causes.extend(label_keys::validate_constraint(constraint, path));
    if let Some(selector) = &constraint.label_selector {
        causes.extend(label_selector(selector, &format!("{path}.labelSelector")));
    }
    causes
}
