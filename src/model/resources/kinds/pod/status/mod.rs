//! Updates of a pod's status (upstream `ValidatePodStatusUpdate`).
//!
//! Mirrors Kubernetes' `pkg/apis/core/validation/validation.go`.

mod addresses;
mod claims;
mod containers;

pub use addresses::warnings;

use super::disabled_fields;
use crate::kinds::check::text;
use crate::kinds::ratchet::added_causes;
use crate::kinds::resource_list::round_up_to_millis;
use k8s_openapi::api::core::v1::{PodSpec, PodStatus};
use raftsman_apimachinery::cause::{immutable, invalid_each};
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, at_mut, list_mut, set_default};
use serde_json::Value;
use std::collections::{HashMap, VecDeque};

const CONTAINER_LISTS: [&str; 3] = ["initContainerStatuses", "containerStatuses", "ephemeralContainerStatuses"];

pub fn default(status: &mut Value) {
    addresses::align(status);

    round_resources(status);
    for list in CONTAINER_LISTS {
        list_mut(status, list).iter_mut().for_each(round_resources);
    }
}

fn round_resources(status: &mut Value) {
    for path in ["allocatedResources", "resources.limits", "resources.requests"] {
        round_up_to_millis(status, path);
    }
}

/// Restores the fields that an older client would clear because it does not know them.
pub fn prepare_update(pod: &mut Value, old: &Value) {
    for path in ["status.qosClass", "status.observedGeneration"] {
        set_default(pod, path, old.at(path).clone());
    }

    let Some(status) = at_mut(pod, "status") else { return };
    keep_condition_generations(status, old.at("status"));
    disabled_fields::drop_from_status(status, old.at("status"));
}

/// A type may be repeated. Its conditions are then paired in their order.
fn keep_condition_generations(status: &mut Value, old: &Value) {
    let mut generations: HashMap<&str, VecDeque<&Value>> = HashMap::new();
    for condition in old.list("conditions") {
        generations.entry(condition.text("type")).or_default().push_back(condition.at("observedGeneration"));
    }

    for condition in list_mut(status, "conditions") {
        if let Some(generation) = generations.get_mut(condition.text("type")).and_then(VecDeque::pop_front) {
            set_default(condition, "observedGeneration", generation.clone());
        }
    }
}

pub fn validate_update(status: &PodStatus, old: &PodStatus, spec: &PodSpec) -> Vec<Cause> {
    let mut causes = added_causes(status, old, |status| validate(status, spec));

    if old.qos_class.is_some() {
        causes.extend(immutable("status.qosClass", &status.qos_class, &old.qos_class));
    }

    let nominated = text(&status.nominated_node_name);
    if !text(&spec.node_name).is_empty() && !nominated.is_empty() && nominated != text(&old.nominated_node_name) {
        let detail = "may not be set on pods that are already bound to a node";
        causes.push(Cause::forbidden("status.nominatedNodeName", detail));
    }

    causes
}

/// Validates the statuses of containers, which binds only clients.
///
/// A node reports what it observes, such as an init container that runs again after a reboot, or the user ID of an image. It
/// cannot correct that, and a rejected report would also withhold the pod's phase and readiness.
pub fn validate_containers(status: &PodStatus, old: &PodStatus, spec: &PodSpec) -> Vec<Cause> {
    let mut causes = added_causes(status, old, |status| containers::validate(status, spec));
    causes.extend(containers::validate_transitions(status, old, spec));
    causes
}

/// Whether [`validate_update`] finds nothing, as far as that is known without decoding the spec and the old status.
pub fn is_trivial_update(status: &PodStatus, pod: &Value, old: &Value) -> bool {
    let nominated = pod.text("status.nominatedNodeName");
    let is_nominated = !nominated.is_empty() && nominated != old.text("status.nominatedNodeName");

    // An empty spec has no claims, so a status that names one fails here.
    !is_nominated && validate(status, &PodSpec::default()).is_empty()
}

fn validate(status: &PodStatus, spec: &PodSpec) -> Vec<Cause> {
    let mut causes = addresses::validate(status);

    let nominated = text(&status.nominated_node_name);
    if !nominated.is_empty() {
        causes.extend(invalid_each("status.nominatedNodeName", nominated, format::dns_subdomain(nominated)));
    }

    for (index, condition) in status.conditions.iter().flatten().enumerate() {
        // The capitalization is upstream's.
        for detail in format::qualified_name(&condition.type_) {
            causes.push(Cause::invalid(format!("status.conditions[{index}].Type"), condition.type_.as_str(), detail));
        }

        if let Some(generation) = condition.observed_generation.filter(|generation| *generation < 0) {
            let at = format!("status.conditions[{index}].observedGeneration");
            causes.push(Cause::invalid(at, generation, "must be a non-negative integer"));
        }
    }

    causes.extend(claims::validate(status, spec));
    causes
}
