//! Selects a container's AppArmor profile.

use crate::plan::Rejection;
use k8s_openapi::api::core::v1::{AppArmorProfile, Container, Pod};
use raftsman_node_objects::pod::Containers;
use raftsman_runtime::interface::AppArmor;

/// The legacy annotation, followed by the container name.
const ANNOTATION_PREFIX: &str = "container.apparmor.security.beta.kubernetes.io/";

/// What a pod asks for one container.
#[derive(Debug, PartialEq, Eq)]
enum Request {
    Unset,
    Unconfined,
    Profile(AppArmor),
}

/// The profile that the pod names for a container, if any.
pub fn app_armor(pod: &Pod, container: &Container) -> Option<AppArmor> {
    match request(pod, container) {
        Request::Profile(profile) => Some(profile),
        Request::Unset | Request::Unconfined => None,
    }
}

/// A container's profile on a host with AppArmor. As with containerd, only `Unconfined` opts out of the default one.
///
/// Besides going unrestricted, an unconfined process would get the host's profile for any program of the same path.
pub fn app_armor_or_default(pod: &Pod, container: &Container) -> Option<AppArmor> {
    match request(pod, container) {
        Request::Profile(profile) => Some(profile),
        Request::Unset => Some(AppArmor::RuntimeDefault),
        Request::Unconfined => None,
    }
}

/// Precedence: the container's field, the annotation, the pod's field.
fn request(pod: &Pod, container: &Container) -> Request {
    if let Some(profile) = container.security_context.as_ref().and_then(|context| context.app_armor_profile.as_ref()) {
        return from_field(profile);
    }

    let annotated =
        pod.metadata.annotations.as_ref().and_then(|all| all.get(&format!("{ANNOTATION_PREFIX}{}", container.name)));
    let annotated = annotated.map_or("", String::as_str);
    let of_pod = pod.spec.as_ref().and_then(|spec| spec.security_context.as_ref()?.app_armor_profile.as_ref());

    match (annotated, annotated.strip_prefix("localhost/")) {
        ("runtime/default", _) => Request::Profile(AppArmor::RuntimeDefault),
        ("unconfined", _) => Request::Unconfined,
        (_, Some(name)) => Request::Profile(AppArmor::Localhost(name.to_owned())),
        _ => of_pod.map_or(Request::Unset, from_field),
    }
}

fn from_field(profile: &AppArmorProfile) -> Request {
    match profile.type_.as_str() {
        "Unconfined" => Request::Unconfined,
        "Localhost" => Request::Profile(AppArmor::Localhost(profile.localhost_profile.clone().unwrap_or_default())),
        _ => Request::Profile(AppArmor::RuntimeDefault),
    }
}

/// Returns the kubelet's rejection for a pod that cannot run on a node without AppArmor.
pub fn needs_app_armor(pod: &Pod) -> Option<Rejection> {
    Containers::iter(pod).any(|(_, container)| app_armor(pod, container).is_some()).then(|| Rejection {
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
        assert!(needs_app_armor(&pod).is_some(), "the default profile needs AppArmor too");
        let annotations = [("own", "runtime/default"), ("old", "localhost/web"), ("free", "unconfined")];
        pod.metadata.annotations =
            Some(annotations.map(|(name, value)| (format!("{ANNOTATION_PREFIX}{name}"), value.to_owned())).into());
        let profiles: Vec<_> = Containers::iter(&pod).map(|(_, container)| app_armor(&pod, container)).collect();
        assert_eq!(profiles, [None, Some(AppArmor::Localhost("web".to_owned())), None, Some(AppArmor::RuntimeDefault)]);
        assert_eq!(needs_app_armor(&pod).map(|rejection| rejection.reason).as_deref(), Some("AppArmor"));
    }

    #[test]
    fn container_without_a_profile_gets_the_default_one_but_needs_none() {
        let pod = pod(json!({"containers": [
            {"name": "plain"}, {"name": "free", "securityContext": {"appArmorProfile": {"type": "Unconfined"}}},
        ]}));

        let profiles: Vec<_> =
            Containers::iter(&pod).map(|(_, container)| app_armor_or_default(&pod, container)).collect();
        assert_eq!(profiles, [Some(AppArmor::RuntimeDefault), None]);
        assert_eq!(needs_app_armor(&pod), None);
    }
}
