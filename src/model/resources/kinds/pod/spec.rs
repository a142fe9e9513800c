//! Validation of the spec of a pod or pod template (upstream `ValidatePodSpec`).
//!
//! Mirrors Kubernetes' `pkg/apis/core/validation/validation.go`.

use super::{
    affinity, claims, container, env, host_names, os, resources, scheduling, security, user_namespace, volume,
};
use crate::kinds::check::{one_of, supported, text};
use k8s_openapi::api::core::v1::PodSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;

/// Validates the pod spec at `path`. `pod` is the metadata of its pod, or `None` in a template.
pub fn validate(spec: &PodSpec, pod: Option<&ObjectMeta>, path: &str) -> Vec<Cause> {
    let containers = container::all(spec, path);

    let (volumes, mut causes) = volume::validate(spec, pod, &format!("{path}.volumes"));
    causes.extend(container::validate_all(&containers, spec, &volumes, path));
    causes.extend(env::validate_file_volumes(&containers, spec));
    causes.extend(claims::validate(&containers, spec, pod, path));
    causes.extend(resources::validate_pod(spec, path));
    causes.extend(resources::validate_overhead(spec, path));

    causes.extend(security::validate_pod(spec, &format!("{path}.securityContext")));
    causes.extend(user_namespace::validate(&containers, spec, path));
    causes.extend(os::validate(&containers, spec, path));

    causes.extend(validate_lifecycle(spec, path));
    causes.extend(validate_references(spec, path));
    causes.extend(host_names::validate(spec, path));

    causes.extend(scheduling::validate(spec, path));
    if let Some(affinity) = &spec.affinity {
        causes.extend(affinity::validate(affinity, &format!("{path}.affinity")));
    }
    causes
}

fn validate_lifecycle(spec: &PodSpec, path: &str) -> Vec<Cause> {
    let mut causes = one_of(&format!("{path}.restartPolicy"), &spec.restart_policy, &["Always", "OnFailure", "Never"]);

    let policies = ["PreemptLowerPriority", "Never"];
    causes.extend(supported(&format!("{path}.preemptionPolicy"), &spec.preemption_policy, &policies));

    if let Some(deadline) = spec.active_deadline_seconds
        && !(1..=i64::from(i32::MAX)).contains(&deadline)
    {
        let detail = "must be between 1 and 2147483647, inclusive";
        causes.push(Cause::invalid(format!("{path}.activeDeadlineSeconds"), deadline, detail));
    }

    for (index, gate) in spec.readiness_gates.iter().flatten().enumerate() {
        let at = format!("{path}.readinessGates[{index}].conditionType");
        causes.extend(invalid_each(&at, &gate.condition_type, format::qualified_name(&gate.condition_type)));
    }
    causes
}

/// Validates the names of other objects.
fn validate_references(spec: &PodSpec, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    for (field, name) in [
        ("nodeName", text(&spec.node_name)),
        ("serviceAccountName", text(&spec.service_account_name)),
        ("priorityClassName", text(&spec.priority_class_name)),
    ] {
        if !name.is_empty() {
            causes.extend(invalid_each(&format!("{path}.{field}"), name, format::dns_subdomain(name)));
        }
    }

    if let Some(name) = &spec.runtime_class_name {
        let at = format!("{path}.runtimeClassName");
        causes.extend(invalid_each(&at, name, format::dns_subdomain(name)));
    }
    causes
}
