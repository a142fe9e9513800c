//! In-place pod resize: the `resize` subresource.

use crate::kinds::check::{one_of, text};
use k8s_openapi::api::core::v1::{Container, Pod, PodSpec};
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

/// Replaces `object` with the old pod, keeping only the containers' new `resources` and `resizePolicy`.
pub fn keep_only_resize_changes(object: &mut Value, old: &Value) {
    let new = std::mem::replace(object, old.clone());
    for path in ["metadata.managedFields", "metadata.resourceVersion"] {
        copy(object, &new, path);
    }
    for list in ["spec.containers", "spec.initContainers"] {
        for (container, desired) in list_mut(object, list).iter_mut().zip(new.list(list)) {
            if container.text("name") == desired.text("name") {
                copy(container, desired, "resources");
                copy(container, desired, "resizePolicy");
            }
        }
    }
}

/// Validates a resize: the QoS class must not change, and only CPU and memory may.
pub fn validate(new: &Pod, old: &Pod) -> Vec<Cause> {
    let (Some(spec), Some(old_spec)) = (&new.spec, &old.spec) else { return Vec::new() };
    let mut causes = Vec::new();
    let class = |pod: &Pod| qos_class(&json!(pod.spec));
    if class(new) != class(old) {
        causes.push(Cause::invalid("spec", class(new), "Pod QOS Class may not change as a result of resizing"));
    }
    let lists = [
        ("containers", Some(&spec.containers), Some(&old_spec.containers)),
        ("initContainers", spec.init_containers.as_ref(), old_spec.init_containers.as_ref()),
    ];
    for (list, new, old) in lists {
        for (index, (new, old)) in new.into_iter().flatten().zip(old.into_iter().flatten()).enumerate() {
            causes.extend(validate_container(new, old, &format!("spec.{list}[{index}].resources")));
        }
    }
    causes
}

fn validate_container(new: &Container, old: &Container, path: &str) -> Vec<Cause> {
    let (new, old) = (new.resources.clone().unwrap_or_default(), old.resources.clone().unwrap_or_default());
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
