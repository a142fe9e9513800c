//! Validation of Job spec updates.
//!
//! Mirrors Kubernetes' `pkg/apis/batch/validation/validation.go`.

use super::status::has_condition;
use super::validate::is_indexed;
use crate::kind::Subresource;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{Affinity, Container, PodSpec};
use raftsman_apimachinery::cause::immutable;
use raftsman_apimachinery::status::Cause;

pub(super) fn validate(new: &Job, old: &Job, subresource: Option<Subresource>) -> Vec<Cause> {
    let (Some(spec), Some(previous), None) = (&new.spec, &old.spec, subresource) else {
        return Vec::new();
    };
    let mut causes = Vec::new();
    // An Indexed Job may be scaled if `parallelism` and `completions` stay equal (KEP-3715).
    let elastic = is_indexed(spec) && spec.completions.is_some() && spec.completions == spec.parallelism;
    if !elastic {
        causes.extend(immutable("spec.completions", &spec.completions, &previous.completions));
    }
    causes.extend(immutable("spec.selector", &spec.selector, &previous.selector));
    causes.extend(immutable("spec.completionMode", &spec.completion_mode, &previous.completion_mode));
    causes.extend(immutable("spec.podFailurePolicy", &spec.pod_failure_policy, &previous.pod_failure_policy));
    causes.extend(immutable(
        "spec.backoffLimitPerIndex",
        &spec.backoff_limit_per_index,
        &previous.backoff_limit_per_index,
    ));
    causes.extend(immutable("spec.managedBy", &spec.managed_by, &previous.managed_by));
    causes.extend(immutable("spec.successPolicy", &spec.success_policy, &previous.success_policy));

    match (&spec.template.spec, &previous.template.spec) {
        (Some(pod), Some(old_pod)) if has_mutable_template(old) => {
            causes.extend(immutable("spec.template.spec", &reset_mutable_fields(pod, old_pod), old_pod));
        }
        _ => causes.extend(immutable("spec.template", &spec.template, &previous.template)),
    }

    causes
}

/// A suspended Job without active pods may change its template's metadata, scheduling directives and resources
/// (KEP-2926, KEP-5440).
fn has_mutable_template(job: &Job) -> bool {
    let is_suspended = job.spec.as_ref().is_some_and(|spec| spec.suspend == Some(true));
    let is_idle = job.status.as_ref().is_none_or(|status| {
        let has_stopped = status.start_time.is_none() || has_condition(status, "Suspended");
        has_stopped && status.active.unwrap_or(0) == 0
    });

    is_suspended && is_idle
}

/// Returns the new pod spec with its mutable fields reset to their old values.
fn reset_mutable_fields(new: &PodSpec, old: &PodSpec) -> PodSpec {
    let mut spec = new.clone();
    spec.node_selector.clone_from(&old.node_selector);
    spec.tolerations.clone_from(&old.tolerations);
    spec.scheduling_gates.clone_from(&old.scheduling_gates);

    let pod_affinities = |spec: &PodSpec| Affinity { node_affinity: None, ..spec.affinity.clone().unwrap_or_default() };
    if pod_affinities(new) == pod_affinities(old) {
        spec.affinity.clone_from(&old.affinity);
    }

    let old_init_containers = old.init_containers.as_deref().unwrap_or_default();
    reset_resources(spec.init_containers.as_deref_mut().unwrap_or_default(), old_init_containers);
    reset_resources(&mut spec.containers, &old.containers);

    spec
}

fn reset_resources(containers: &mut [Container], old_containers: &[Container]) {
    for (container, old) in containers.iter_mut().zip(old_containers) {
        container.resources.clone_from(&old.resources);
    }
}
