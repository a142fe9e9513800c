//! In-place pod resize: the `resize` subresource (upstream `ValidatePodResize`).
//!
//! Mirrors Kubernetes' `pkg/apis/core/validation/validation.go`.

use super::os;
use super::update::WHOLE_POD;
use crate::kinds::check::{one_of, text};
use crate::kinds::resource_list::ResourceList;
use k8s_openapi::api::core::v1::{Container, PodSpec, ResourceRequirements};
use raftsman_api::pod::qos_class;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, copy, list_mut};
use serde_json::{Value, json};
use std::collections::HashSet;

const RESIZABLE_RESOURCES: [&str; 2] = ["cpu", "memory"];
const ONLY_CPU_AND_MEMORY: &str = "only cpu and memory resources are mutable";

/// Validates a container's `resizePolicy`. Upstream reports all but duplicates on the list.
pub fn validate_policies(container: &Container, path: &str, spec: &PodSpec) -> Vec<Cause> {
    let mut causes = Vec::new();
    let mut seen = HashSet::new();

    for (index, policy) in container.resize_policy.iter().flatten().enumerate() {
        let at = format!("{path}.resizePolicy");
        if !seen.insert(&policy.resource_name) {
            causes.push(Cause::duplicate(format!("{at}[{index}]"), policy.resource_name.as_str()));
        }

        causes.extend(one_of(&at, &Some(policy.resource_name.clone()), &RESIZABLE_RESOURCES));
        causes.extend(one_of(&at, &Some(policy.restart_policy.clone()), &["NotRequired", "RestartContainer"]));

        if policy.restart_policy == "RestartContainer" && text(&spec.restart_policy) == "Never" {
            let detail = "must be 'NotRequired' when pod `restartPolicy` is 'Never'";
            causes.push(Cause::invalid(at, "RestartContainer", detail));
        }
    }
    causes
}

/// Replaces `object` with the old pod, keeping only the new `resources` and `resizePolicy`. A list of other containers
/// is kept too, so that [`validate`] rejects it.
pub fn keep_only_resize_changes(object: &mut Value, old: &Value) {
    let new = std::mem::replace(object, old.clone());
    for path in ["metadata.managedFields", "metadata.resourceVersion", "spec.resources"] {
        copy(object, &new, path);
    }

    for list in ["spec.containers", "spec.initContainers"] {
        let desired = new.list(list);
        let old_names = old.list(list).iter().map(|container| container.text("name"));
        if desired.iter().map(|container| container.text("name")).ne(old_names) {
            copy(object, &new, list);
            continue;
        }

        for (container, desired) in list_mut(object, list).iter_mut().zip(desired) {
            copy(container, desired, "resources");
            copy(container, desired, "resizePolicy");
        }
    }
}

/// Validates a resize: the QoS class must not change, and only CPU and memory may.
pub fn validate(spec: &PodSpec, old_spec: &PodSpec) -> Vec<Cause> {
    if os::is_windows(old_spec) {
        return vec![Cause::forbidden(WHOLE_POD, "windows pods cannot be resized")];
    }

    let mut causes = Vec::new();
    let class = qos_class(&json!(spec));
    if class != qos_class(&json!(old_spec)) {
        causes.push(Cause::invalid("spec", class, "Pod QOS Class may not change as a result of resizing"));
    }
    causes.extend(validate_pod_level(spec, old_spec));

    let init_containers = spec.init_containers.as_deref().unwrap_or_default();
    let old_init_containers = old_spec.init_containers.as_deref().unwrap_or_default();

    let mut order_causes = validate_order(&spec.containers, &old_spec.containers, "containers");
    order_causes.extend(validate_order(init_containers, old_init_containers, "initContainers"));
    if !order_causes.is_empty() {
        return [causes, order_causes].concat();
    }

    for (index, (container, old)) in spec.containers.iter().zip(&old_spec.containers).enumerate() {
        causes.extend(removed_resources(&container.resources, &old.resources, &format!("spec.containers[{index}]")));
        if has_immutable_change(container, old) {
            causes.push(Cause::forbidden("spec", ONLY_CPU_AND_MEMORY));
        }
    }

    for (index, (container, old)) in init_containers.iter().zip(old_init_containers).enumerate() {
        causes.extend(validate_init_container(container, old, &format!("spec.initContainers[{index}]")));
    }
    causes
}

fn validate_pod_level(spec: &PodSpec, old_spec: &PodSpec) -> Vec<Cause> {
    if spec.resources.is_none() && old_spec.resources.is_some() {
        return vec![Cause::forbidden("spec.resources", "pod-level resources cannot be removed")];
    }

    let mut causes = removed_resources(&spec.resources, &old_spec.resources, "spec");
    if immutable_part(&spec.resources) != immutable_part(&old_spec.resources) {
        causes.push(Cause::forbidden("spec", ONLY_CPU_AND_MEMORY));
    }
    causes
}

fn validate_order(containers: &[Container], old: &[Container], list: &str) -> Vec<Cause> {
    if containers.len() != old.len() {
        return vec![Cause::forbidden(format!("spec.{list}"), format!("{list} may not be added or removed on resize"))];
    }

    let mut causes = Vec::new();
    for (index, (container, old)) in containers.iter().zip(old).enumerate() {
        if container.name != old.name {
            let detail = format!("{list} may not be renamed or reordered on resize");
            causes.push(Cause::forbidden(format!("spec.{list}[{index}].name"), detail));
        }
    }
    causes
}

fn validate_init_container(container: &Container, old: &Container, path: &str) -> Vec<Cause> {
    let mut causes = removed_resources(&container.resources, &old.resources, path);
    if has_immutable_change(container, old) {
        causes.push(Cause::forbidden(path, ONLY_CPU_AND_MEMORY));
    }

    let is_sidecar = text(&container.restart_policy) == "Always";
    let needs_restart =
        container.resize_policy.iter().flatten().any(|policy| policy.restart_policy == "RestartContainer");
    if container != old && !is_sidecar && needs_restart {
        let detail = "non-sidecar init containers with a resize policy of RestartContainer cannot be resized";
        causes.push(Cause::forbidden(path, detail));
    }
    causes
}

fn has_immutable_change(container: &Container, old: &Container) -> bool {
    container.resize_policy != old.resize_policy
        || immutable_part(&container.resources) != immutable_part(&old.resources)
}

fn immutable_part(resources: &Option<ResourceRequirements>) -> ResourceRequirements {
    let mut resources = resources.clone().unwrap_or_default();
    for list in [&mut resources.limits, &mut resources.requests] {
        list.get_or_insert_default().retain(|name, _| !RESIZABLE_RESOURCES.contains(&name.as_str()));
    }
    resources
}

/// `path` is that of the container or the pod spec.
fn removed_resources(new: &Option<ResourceRequirements>, old: &Option<ResourceRequirements>, path: &str) -> Vec<Cause> {
    let new = new.clone().unwrap_or_default();
    let old = old.clone().unwrap_or_default();

    let mut causes = Vec::new();
    for (field, new, old) in [("limits", new.limits, old.limits), ("requests", new.requests, old.requests)] {
        let new: ResourceList = new.unwrap_or_default();
        if old.iter().flatten().any(|(name, _)| !new.contains_key(name)) {
            let detail = format!("resource {field} cannot be removed");
            causes.push(Cause::forbidden(format!("{path}.resources.{field}"), detail));
        }
    }
    causes
}
