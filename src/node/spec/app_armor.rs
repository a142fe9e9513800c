//! Which AppArmor profile a container asks for.

use crate::plan::{Containers, Rejection};
use k8s_openapi::api::core::v1::{AppArmorProfile, Container, Pod};
use raftsman_runtime::border::AppArmor;

/// With a container's name behind it: how a profile was asked for before there was a field.
const ANNOTATION: &str = "container.apparmor.security.beta.kubernetes.io/";

/// By the container's own field, else by the annotation, else by the pod's field. `None`: unconfined.
pub fn app_armor(pod: &Pod, container: &Container) -> Option<AppArmor> {
    let of_field = |profile: &AppArmorProfile| match profile.type_.as_str() {
        "RuntimeDefault" => Some(AppArmor::RuntimeDefault),
        "Localhost" => Some(AppArmor::Localhost(profile.localhost_profile.clone().unwrap_or_default())),
        _ => None,
    };
    if let Some(own) = container.security_context.as_ref().and_then(|context| context.app_armor_profile.as_ref()) {
        return of_field(own);
    }
    let annotated =
        pod.metadata.annotations.as_ref().and_then(|all| all.get(&format!("{ANNOTATION}{}", container.name)));
    let annotated = annotated.map_or("", String::as_str);
    match (annotated, annotated.strip_prefix("localhost/")) {
        ("runtime/default", _) => Some(AppArmor::RuntimeDefault),
        ("unconfined", _) => None,
        (_, Some(name)) => Some(AppArmor::Localhost(name.to_owned())),
        _ => of_field(pod.spec.as_ref()?.security_context.as_ref()?.app_armor_profile.as_ref()?),
    }
}

/// Why a node without AppArmor does not take the pod, in the kubelet's words.
pub fn needs_app_armor(pod: &Pod) -> Option<Rejection> {
    let mut asked = Containers::of(pod).map(|(_, container)| app_armor(pod, container));
    asked.any(|profile| matches!(profile, Some(AppArmor::Localhost(_)))).then(|| Rejection {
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
    fn the_containers_field_comes_before_the_annotation_and_that_before_the_pods() {
        let mut pod = pod(json!({"securityContext": {"appArmorProfile": {"type": "RuntimeDefault"}}, "containers": [
            {"name": "own", "securityContext": {"appArmorProfile": {"type": "Unconfined"}}},
            {"name": "old"}, {"name": "free"}, {"name": "plain"},
        ]}));
        assert_eq!(needs_app_armor(&pod), None, "the default profile is no reason to refuse a pod");
        let annotations = [("own", "runtime/default"), ("old", "localhost/web"), ("free", "unconfined")];
        pod.metadata.annotations =
            Some(annotations.map(|(name, value)| (format!("{ANNOTATION}{name}"), value.to_owned())).into());
        let asked: Vec<_> = Containers::of(&pod).map(|(_, container)| app_armor(&pod, container)).collect();
        assert_eq!(asked, [None, Some(AppArmor::Localhost("web".to_owned())), None, Some(AppArmor::RuntimeDefault)]);
        assert_eq!(needs_app_armor(&pod).map(|rejection| rejection.reason).as_deref(), Some("AppArmor"));
    }
}
