//! AppArmor profile annotations. They are immutable, because nodes read them at every container start
//! while Pod Security checks them only on create.
//!
//! Mirrors Kubernetes' `pkg/apis/core/validation/validation.go`.

use super::annotations::{Annotations, differing_field};
use super::container::{self, PodContainer};
use super::os;
use super::upstream_warnings::APP_ARMOR_WARNING;
use k8s_openapi::api::core::v1::{Pod, PodSpec};
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, list_mut, set_default};
use serde_json::{Value, json};
use std::collections::{BTreeMap, HashSet};

const PREFIX: &str = "container.apparmor.security.beta.kubernetes.io/";
pub(super) const MAX_PROFILE_NAME_BYTES: usize = 4095;

/// Copies each annotation of a new pod to its container's `appArmorProfile`, unless the container has a profile or inherits
/// the same one from the pod.
pub fn copy_annotations_to_fields(pod: &mut Value) {
    let mut requested = profiles_to_copy(pod);
    if requested.is_empty() {
        return;
    }

    for list in ["spec.initContainers", "spec.containers"] {
        for container in list_mut(pod, list) {
            if let Some(profile) = requested.remove(container.text("name")) {
                set_default(container, "securityContext.appArmorProfile", profile);
            }
        }
    }
}

/// Warns about the annotations that will be copied. Afterwards, a copy looks like a field that the client set.
pub fn copy_warnings(pod: &Value) -> Vec<String> {
    let requested = profiles_to_copy(pod);
    let containers = pod.list("spec.initContainers").iter().chain(pod.list("spec.containers"));

    containers
        .filter(|container| requested.contains_key(container.text("name")))
        .filter(|container| !container.has("securityContext.appArmorProfile"))
        .map(|container| format!("{}: {APP_ARMOR_WARNING}", annotation_path(container.text("name"))))
        .collect()
}

/// The annotated profiles that differ from the pod's, by container name.
fn profiles_to_copy(pod: &Value) -> BTreeMap<String, Value> {
    if pod.text("spec.os.name") == "windows" {
        return BTreeMap::new();
    }

    let annotations = pod.map("metadata.annotations").into_iter().flatten();
    annotations
        .filter_map(|(key, value)| Some((key.strip_prefix(PREFIX)?.to_owned(), profile_field(value.as_str()?)?)))
        .filter(|(_, profile)| profile != pod.at("spec.securityContext.appArmorProfile"))
        .collect()
}

/// The `appArmorProfile` for an annotation's value, if the field can hold it.
pub(super) fn profile_field(annotation: &str) -> Option<Value> {
    match annotation {
        "unconfined" => Some(json!({ "type": "Unconfined" })),
        "runtime/default" => Some(json!({ "type": "RuntimeDefault" })),
        _ => {
            let name = annotation.strip_prefix("localhost/")?;
            let is_valid = !name.is_empty() && name.trim() == name && name.len() <= MAX_PROFILE_NAME_BYTES;
            is_valid.then(|| json!({ "type": "Localhost", "localhostProfile": name }))
        }
    }
}

/// Returns the requested profiles by container name.
fn profiles(pod: &Pod) -> BTreeMap<&str, &str> {
    let all = pod.metadata.annotations.iter().flatten();
    all.filter_map(|(key, profile)| Some((key.strip_prefix(PREFIX)?, profile.as_str()))).collect()
}

fn annotation_path(container: &str) -> String {
    format!("metadata.annotations[{PREFIX}{container}]")
}

/// Validates the AppArmor annotations among those at `path`.
pub fn validate_annotations(annotations: &Annotations, spec: &PodSpec, path: &str) -> Vec<Cause> {
    if !annotations.keys().any(|key| key.starts_with(PREFIX)) {
        return Vec::new();
    }
    let containers = container::all(spec, "");
    let names: HashSet<&str> = containers.iter().map(|entry| entry.container.name.as_str()).collect();

    let mut causes = Vec::new();
    for (key, profile) in annotations {
        let Some(name) = key.strip_prefix(PREFIX) else { continue };
        let at = format!("{path}[{key}]");

        if !names.contains(name) {
            causes.push(Cause::invalid(&at, name, "container not found"));
        }
        if !matches!(profile.as_str(), "" | "runtime/default" | "unconfined") && !profile.starts_with("localhost/") {
            causes.push(Cause::invalid(at, profile.as_str(), format!("invalid AppArmor profile name: {profile:?}")));
        }
    }
    causes
}

/// Finds the containers whose own or inherited `appArmorProfile` contradicts their annotation.
pub fn mismatched_fields(annotations: &Annotations, containers: &[PodContainer<'_>], spec: &PodSpec) -> Vec<Cause> {
    if os::is_windows(spec) {
        return Vec::new();
    }
    let pod_profile = spec.security_context.as_ref().and_then(|context| context.app_armor_profile.as_ref());

    let mismatch = |PodContainer { container, path, .. }: &PodContainer<'_>| {
        let own_profile = container.security_context.as_ref().and_then(|context| context.app_armor_profile.as_ref());
        let profile = own_profile.or(pod_profile)?;
        let annotation = annotations.get(&format!("{PREFIX}{}", container.name))?;

        let field = differing_field(annotation, &profile.type_, &profile.localhost_profile)?;
        let at = format!("{path}.securityContext.appArmorProfile.{field}");
        Some(Cause::forbidden(at, "apparmor profile in annotation and field must match"))
    };
    containers.iter().filter_map(mismatch).collect()
}

pub fn validate_update(new: &Pod, old: &Pod) -> Vec<Cause> {
    let new = profiles(new);
    let old = profiles(old);
    let changed = old.iter().filter(|(name, profile)| new.get(*name) != Some(*profile));
    let changed = changed
        .map(|(name, _)| Cause::forbidden(annotation_path(name), "may not remove or update AppArmor annotations"));
    let added = new.keys().filter(|name| !old.contains_key(*name));
    changed
        .chain(added.map(|name| Cause::forbidden(annotation_path(name), "may not add AppArmor annotations")))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(name: &str, profile: &str) -> Pod {
        let annotations = BTreeMap::from([(format!("{PREFIX}{name}"), profile)]);
        let pod = json!({"metadata": {"annotations": annotations}, "spec": {"containers": [{"name": "c"}]}});
        serde_json::from_value(pod).unwrap()
    }

    #[test]
    fn annotation_needs_container_and_profile_and_is_immutable() {
        let local = pod("c", "localhost/web");
        let unconfined = pod("c", "unconfined");
        let none = Pod::default();
        let count_causes = |pod: &Pod| {
            validate_annotations(pod.metadata.annotations.as_ref().unwrap(), pod.spec.as_ref().unwrap(), "").len()
        };
        let counts = [&local, &unconfined, &pod("d", "unconfined"), &pod("c", "web")].map(count_causes);
        assert_eq!(counts, [0, 0, 1, 1]);
        let changes = [(&local, &local), (&unconfined, &local), (&none, &local), (&unconfined, &none)];
        assert_eq!(changes.map(|(new, old)| validate_update(new, old).len()), [0, 1, 1, 1]);
    }
}
