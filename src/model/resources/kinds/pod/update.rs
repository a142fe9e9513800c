//! Validation of pod updates (upstream `ValidatePodUpdate`).
//!
//! Mirrors Kubernetes' `pkg/apis/core/validation/validation.go`.

use super::{annotations, gates, resize, status};
use crate::kind::Subresource;
use k8s_openapi::api::core::v1::{Container, Pod, PodSpec, PodStatus, Toleration};
use raftsman_api::fencing;
use raftsman_apimachinery::status::Cause;
use serde_json::Value;
use std::collections::{BTreeSet, HashMap, HashSet};

/// The field path that upstream reports for an error of the whole pod.
pub(super) const WHOLE_POD: &str = "[]";

const DEADLINE_PATH: &str = "spec.activeDeadlineSeconds";
const IMMUTABLE_SPEC_MESSAGE: &str = "pod updates may not change fields other than `spec.containers[*].image`,`spec.initContainers[*].image`,`spec.activeDeadlineSeconds`,`spec.tolerations` (only additions to existing tolerations),`spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative)";

pub fn validate(new: &Pod, old: &Pod, subresource: Option<Subresource>) -> Vec<Cause> {
    let (Some(spec), Some(old_spec)) = (&new.spec, &old.spec) else {
        return Vec::new();
    };
    let is_mirror = annotation(old, annotations::MIRROR).is_some();

    let mut causes = match subresource {
        None => validate_spec_update(spec, old_spec),
        Some(Subresource::EphemeralContainers) if is_mirror => {
            vec![Cause::forbidden(WHOLE_POD, "static pods do not support ephemeral containers")]
        }
        Some(Subresource::EphemeralContainers) => validate_ephemeral_update(spec, old_spec),
        Some(Subresource::Resize) if is_mirror => vec![Cause::forbidden(WHOLE_POD, "static pods cannot be resized")],
        Some(Subresource::Resize) => resize::validate(spec, old_spec),
        Some(Subresource::Status) => {
            let empty = PodStatus::default();
            status::validate_update(new.status.as_ref().unwrap_or(&empty), old.status.as_ref().unwrap_or(&empty), spec)
        }
        _ => Vec::new(),
    };

    // Nodes and admission have already acted on these. Status updates can change annotations too.
    for key in [fencing::ANNOTATION, annotations::MIRROR] {
        if annotation(new, key) != annotation(old, key) {
            let detail = "annotation is immutable after the pod is created";
            causes.push(Cause::forbidden(format!("metadata.annotations[{key}]"), detail));
        }
    }
    causes
}

fn annotation<'a>(pod: &'a Pod, key: &str) -> Option<&'a String> {
    pod.metadata.annotations.as_ref()?.get(key)
}

/// Ephemeral containers may be added, but not changed or removed.
fn validate_ephemeral_update(spec: &PodSpec, old_spec: &PodSpec) -> Vec<Cause> {
    let containers = spec.ephemeral_containers.iter().flatten();
    let containers: HashMap<_, _> = containers.map(|container| (&container.name, container)).collect();

    let mut causes = Vec::new();
    for old in old_spec.ephemeral_containers.iter().flatten() {
        let change = match containers.get(&old.name) {
            None => "removed",
            Some(new) if *new != old => "changed",
            Some(_) => continue,
        };

        let detail = format!("existing ephemeral containers {:?} may not be {change}\n", old.name);
        causes.push(Cause::forbidden("spec.ephemeralContainers", detail));
    }
    causes
}

fn validate_spec_update(spec: &PodSpec, old_spec: &PodSpec) -> Vec<Cause> {
    // As upstream, these errors hide all others.
    if let Some(cause) = added_or_removed_containers(spec, old_spec).or_else(|| extended_deadline(spec, old_spec)) {
        return vec![cause];
    }

    let mut causes = Vec::new();
    if spec.active_deadline_seconds.is_none() && old_spec.active_deadline_seconds.is_some() {
        causes.push(Cause::invalid(DEADLINE_PATH, Value::Null, "must not update from a positive integer to nil value"));
    }
    causes.extend(changed_tolerations(spec, old_spec));
    causes.extend(added_scheduling_gates(spec, old_spec));

    let mut reverted = revert_mutable_fields(spec, old_spec);
    if old_spec.scheduling_gates.as_ref().is_some_and(|names| !names.is_empty()) {
        causes.extend(gates::validate_node_selection(spec, old_spec));
        gates::reset_node_selection(&mut reverted, old_spec);
    }

    if reverted != *old_spec {
        let detail = format!("{IMMUTABLE_SPEC_MESSAGE}: {}", describe_changes(&reverted, old_spec));
        causes.push(Cause::forbidden("spec", detail));
    }
    causes
}

fn added_or_removed_containers(spec: &PodSpec, old_spec: &PodSpec) -> Option<Cause> {
    let count_init_containers = |spec: &PodSpec| spec.init_containers.as_ref().map_or(0, Vec::len);

    let path = if spec.containers.len() != old_spec.containers.len() {
        "spec.containers"
    } else if count_init_containers(spec) != count_init_containers(old_spec) {
        "spec.initContainers"
    } else {
        return None;
    };
    Some(Cause::forbidden(path, "pod updates may not add or remove containers"))
}

fn extended_deadline(spec: &PodSpec, old_spec: &PodSpec) -> Option<Cause> {
    let seconds = spec.active_deadline_seconds?;
    let limit = old_spec.active_deadline_seconds.unwrap_or(i32::MAX.into());

    let detail = format!("must be between 0 and {limit}, inclusive: a deadline cannot be extended");
    (!(0..=limit).contains(&seconds)).then(|| Cause::invalid(DEADLINE_PATH, seconds, detail))
}

/// Tolerations may only be added; an existing one may change only its `tolerationSeconds`.
fn changed_tolerations(spec: &PodSpec, old_spec: &PodSpec) -> Option<Cause> {
    fn identity(toleration: &Toleration) -> [&Option<String>; 4] {
        [&toleration.key, &toleration.effect, &toleration.operator, &toleration.value]
    }

    let tolerations: HashSet<_> = spec.tolerations.iter().flatten().map(identity).collect();
    let is_changed = old_spec.tolerations.iter().flatten().any(|old| !tolerations.contains(&identity(old)));

    let detail = "existing toleration can not be modified except its tolerationSeconds";
    is_changed.then(|| Cause::forbidden("spec.tolerations", detail))
}

fn added_scheduling_gates(spec: &PodSpec, old_spec: &PodSpec) -> Vec<Cause> {
    let gates = spec.scheduling_gates.as_deref().unwrap_or_default();
    let mut known: HashSet<&String> = old_spec.scheduling_gates.iter().flatten().map(|gate| &gate.name).collect();

    // Upstream reports a repeated name at its last index.
    let mut causes = Vec::new();
    for (index, gate) in gates.iter().enumerate().rev() {
        if known.insert(&gate.name) {
            let detail = format!("only deletion is allowed, but found new scheduling gate '{}'", gate.name);
            causes.push(Cause::forbidden(format!("spec.schedulingGates[{index}].name"), detail));
        }
    }
    causes
}

fn revert_mutable_fields(spec: &PodSpec, old_spec: &PodSpec) -> PodSpec {
    let mut reverted = spec.clone();
    reverted.active_deadline_seconds = old_spec.active_deadline_seconds;
    reverted.tolerations.clone_from(&old_spec.tolerations);
    reverted.scheduling_gates.clone_from(&old_spec.scheduling_gates);

    revert_images(&mut reverted.containers, &old_spec.containers);
    if let (Some(containers), Some(old)) = (&mut reverted.init_containers, &old_spec.init_containers) {
        revert_images(containers, old);
    }

    let old_grace_period = old_spec.termination_grace_period_seconds;
    if old_grace_period.is_some_and(i64::is_negative) && spec.termination_grace_period_seconds == Some(1) {
        reverted.termination_grace_period_seconds = old_grace_period;
    }
    reverted
}

fn revert_images(containers: &mut [Container], old: &[Container]) {
    for (container, old) in containers.iter_mut().zip(old) {
        container.image.clone_from(&old.image);
    }
}

/// Lists the spec fields that differ, for the error message.
fn describe_changes(new: &PodSpec, old: &PodSpec) -> String {
    let new = serde_json::to_value(new).unwrap_or_default();
    let old = serde_json::to_value(old).unwrap_or_default();

    let fields: BTreeSet<&String> =
        new.as_object().into_iter().chain(old.as_object()).flat_map(|map| map.keys()).collect();
    let changed = fields.into_iter().filter(|field| new.get(*field) != old.get(*field));
    let changed: Vec<String> = changed.map(|field| format!("spec.{field}")).collect();

    format!("changed {}", changed.join(", "))
}
