//! In-place pod resize: the `resize` subresource.

use super::update::MIRROR_ANNOTATION;
use crate::kinds::check::{one_of, text};
use k8s_openapi::api::core::v1::{Container, Pod, PodSpec, ResourceRequirements};
use raftsman_api::pod::qos_class;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, copy, list_mut};
use serde_json::{Value, json};
use std::collections::HashSet;

const RESIZABLE_RESOURCES: [&str; 2] = ["cpu", "memory"];

/// Validates a container's `resizePolicy`.
pub fn validate_policies(container: &Container, path: &str, spec: &PodSpec) -> Vec<Cause> {
    let (mut causes, mut seen) = (Vec::new(), HashSet::new());
    for (index, policy) in container.resize_policy.iter().flatten().enumerate() {
        let at = format!("{path}.resizePolicy[{index}]");
        let (resource, restart) = (&policy.resource_name, &policy.restart_policy);
        if !seen.insert(resource) {
            causes.push(Cause::duplicate(&at, resource.as_str()));
        }
        causes.extend(one_of(&format!("{at}.resourceName"), &Some(resource.clone()), &RESIZABLE_RESOURCES));
        let at = format!("{at}.restartPolicy");
        causes.extend(one_of(&at, &Some(restart.clone()), &["NotRequired", "RestartContainer"]));
        if restart == "RestartContainer" && text(&spec.restart_policy) == "Never" {
            causes.push(Cause::invalid(at, restart.as_str(), "must be 'NotRequired' when `restartPolicy` is 'Never'"));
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
        let (desired, current) = (new.list(list), old.list(list));
        if desired.iter().map(|one| one.text("name")).ne(current.iter().map(|one| one.text("name"))) {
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
pub fn validate(new: &Pod, old: &Pod) -> Vec<Cause> {
    let (Some(spec), Some(old_spec)) = (&new.spec, &old.spec) else { return Vec::new() };
    if old.metadata.annotations.iter().any(|all| all.contains_key(MIRROR_ANNOTATION)) {
        return vec![Cause::forbidden("spec", "static pods cannot be resized")];
    }
    let mut causes = Vec::new();
    let class = |pod: &Pod| qos_class(&json!(pod.spec));
    if class(new) != class(old) {
        causes.push(Cause::invalid("spec", class(new), "Pod QOS Class may not change as a result of resizing"));
    }
    causes.extend(validate_resources(spec.resources.as_ref(), old_spec.resources.as_ref(), "spec.resources"));
    causes.extend(validate_containers(&spec.containers, &old_spec.containers, "containers"));
    let (init, old_init) = (spec.init_containers.as_deref(), old_spec.init_containers.as_deref());
    causes.extend(validate_containers(init.unwrap_or_default(), old_init.unwrap_or_default(), "initContainers"));
    causes
}

fn validate_containers(new: &[Container], old: &[Container], list: &str) -> Vec<Cause> {
    if new.len() != old.len() {
        let detail = format!("{list} may not be added or removed on resize");
        return vec![Cause::forbidden(format!("spec.{list}"), detail)];
    }
    let mut causes = Vec::new();
    for (index, (new, old)) in new.iter().zip(old).enumerate() {
        if new.name == old.name {
            let path = format!("spec.{list}[{index}].resources");
            causes.extend(validate_resources(new.resources.as_ref(), old.resources.as_ref(), &path));
        } else {
            let detail = format!("{list} may not be renamed or reordered on resize");
            causes.push(Cause::forbidden(format!("spec.{list}[{index}].name"), detail));
        }
    }
    causes
}

fn validate_resources(
    new: Option<&ResourceRequirements>,
    old: Option<&ResourceRequirements>,
    path: &str,
) -> Vec<Cause> {
    let (new, old) = (new.cloned().unwrap_or_default(), old.cloned().unwrap_or_default());
    let mut causes = Vec::new();
    if new.claims.iter().flatten().ne(old.claims.iter().flatten()) {
        causes.push(Cause::forbidden("spec", "only cpu and memory resources are mutable"));
    }
    for (field, new, old) in [("limits", &new.limits, &old.limits), ("requests", &new.requests, &old.requests)] {
        let (new, old) = (new.clone().unwrap_or_default(), old.clone().unwrap_or_default());
        if old.keys().any(|name| RESIZABLE_RESOURCES.contains(&name.as_str()) && !new.contains_key(name)) {
            causes.push(Cause::forbidden(format!("{path}.{field}"), format!("resource {field} cannot be removed")));
        }
        let is_immutable = |name: &&String| !RESIZABLE_RESOURCES.contains(&name.as_str());
        if new.keys().chain(old.keys()).filter(is_immutable).any(|name| new.get(name) != old.get(name)) {
            causes.push(Cause::forbidden("spec", "only cpu and memory resources are mutable"));
        }
    }
    causes
}
