//! Selects a container's AppArmor profile.

use crate::plan::Rejection;
use k8s_openapi::api::core::v1::{AppArmorProfile, Container, Pod};
use raftsman_node_objects::pod::Containers;
use raftsman_runtime::interface::AppArmor;

/// The legacy annotation, followed by the container name.
const ANNOTATION_PREFIX: &str = "container.apparmor.security.beta.kubernetes.io/";

/// Precedence: the container's field, the annotation, the pod's field. `None` means unconfined.
pub fn app_armor(pod: &Pod, container: &Container) -> Option<AppArmor> {
    let from_field = |profile: &AppArmorProfile| match profile.type_.as_str() {
        "RuntimeDefault" => Some(AppArmor::RuntimeDefault),
        "Localhost" => Some(AppArmor::Localhost(profile.localhost_profile.clone().unwrap_or_default())),
        _ => None,
    };

    if let Some(profile) = container.security_context.as_ref().and_then(|context| context.app_armor_profile.as_ref()) {
        return from_field(profile);
    }

    let annotated =
        pod.metadata.annotations.as_ref().and_then(|all| all.get(&format!("{ANNOTATION_PREFIX}{}", container.name)));
    let annotated = annotated.map_or("", String::as_str);
    match (annotated, annotated.strip_prefix("localhost/")) {
        ("runtime/default", _) => Some(AppArmor::RuntimeDefault),
        ("unconfined", _) => None,
        (_, Some(name)) => Some(AppArmor::Localhost(name.to_owned())),
        _ => from_field(pod.spec.as_ref()?.security_context.as_ref()?.app_armor_profile.as_ref()?),
    }
}

/// Returns the kubelet's rejection for a pod that cannot run on a node without AppArmor.
pub fn needs_app_armor(pod: &Pod) -> Option<Rejection> {
    let mut profiles = Containers::iter(pod).map(|(_, container)| app_armor(pod, container));
    profiles.any(|profile| matches!(profile, Some(AppArmor::Localhost(_)))).then(|| Rejection {
        reason: "AppArmor".to_owned(),
        message: "Cannot enforce AppArmor: AppArmor is not enabled on the host".to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::fixture::pod;
    use serde_json::json;

    #[test]
    fn container_field_overrides_annotation_overrides_pod_field() {
        let mut pod = pod(json!({"securityContext": {"appArmorProfile": {"type": "RuntimeDefault"}}, "containers": [
            {"name": "own", "securityContext": {"appArmorProfile": {"type": "Unconfined"}}},
            {"name": "old"}, {"name": "free"}, {"name": "plain"},
        ]}));
        assert_eq!(needs_app_armor(&pod), None, "the default profile must not cause a rejection");
        let annotations = [("own", "runtime/default"), ("old", "localhost/web"), ("free", "unconfined")];
        pod.metadata.annotations =
            Some(annotations.map(|(name, value)| (format!("{ANNOTATION_PREFIX}{name}"), value.to_owned())).into());
        let profiles: Vec<_> = Containers::iter(&pod).map(|(_, container)| app_armor(&pod, container)).collect();
        assert_eq!(profiles, [None, Some(AppArmor::Localhost("web".to_owned())), None, Some(AppArmor::RuntimeDefault)]);
        assert_eq!(needs_app_armor(&pod).map(|rejection| rejection.reason).as_deref(), Some("AppArmor"));
    }
}
