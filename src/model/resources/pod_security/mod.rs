//! Pod Security Standards, selected by namespace labels (Pod Security Admission).
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/pod-security-admission/admission/admission.go`.

mod checks;
mod existing;
mod policy;
#[cfg(test)]
mod tests;

pub use checks::{Violations, violations};
pub use existing::check_existing_pods;
pub use policy::{Level, LevelVersion, Policy};

use raftsman_apimachinery::value::At;
use serde_json::Value;
use std::collections::BTreeSet;

/// Returns the pod or pod template in an object of the given resource.
pub fn extract_pod<'a>(group: &str, plural: &str, object: &'a Value) -> Option<&'a Value> {
    let path = match (group, plural) {
        ("", "pods") => return Some(object),
        ("", "podtemplates") => "template",
        ("", "replicationcontrollers")
        | ("apps", "daemonsets" | "deployments" | "replicasets" | "statefulsets")
        | ("batch", "jobs") => "spec.template",
        ("batch", "cronjobs") => "spec.jobTemplate.spec.template",
        _ => return None,
    };
    Some(object.at(path)).filter(|template| template.is_object())
}

/// Whether a pod update must be evaluated like a create, because it adds a container or changes an image.
pub fn is_significant_update(pod: &Value, old: &Value) -> bool {
    let images = |pod| checks::containers(pod).map(|container| (container.text("name"), container.text("image")));
    let old_images: BTreeSet<(&str, &str)> = images(old).collect();
    images(pod).any(|image| !old_images.contains(&image))
}
