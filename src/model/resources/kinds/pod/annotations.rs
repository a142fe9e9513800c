//! Validation of the annotations that Kubernetes defines for pods (upstream `ValidatePodSpecificAnnotations`).
//!
//! Mirrors Kubernetes' `pkg/apis/core/validation/validation.go`.

use super::container::{self, PodContainer};
use super::volume::validate_local_path;
use super::{app_armor, scheduling};
use crate::kinds::check::text;
use k8s_openapi::api::core::v1::{PodSpec, SeccompProfile, Toleration};
use raftsman_apimachinery::status::Cause;
use std::collections::BTreeMap;

pub const MIRROR: &str = "kubernetes.io/config.mirror";
pub const DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";
const TOLERATIONS: &str = "scheduler.alpha.kubernetes.io/tolerations";
const POD_SECCOMP: &str = "seccomp.security.alpha.kubernetes.io/pod";
const CONTAINER_SECCOMP_PREFIX: &str = "container.seccomp.security.alpha.kubernetes.io/";

pub type Annotations = BTreeMap<String, String>;

/// Validates the annotations at `path`.
pub fn validate(annotations: &Annotations, spec: &PodSpec, path: &str) -> Vec<Cause> {
    let mut causes = app_armor::validate_annotations(annotations, spec, path);

    if let Some(value) = annotations.get(MIRROR)
        && text(&spec.node_name).is_empty()
    {
        let detail = "must set spec.nodeName if mirror pod annotation is set";
        causes.push(Cause::invalid(format!("{path}[{MIRROR}]"), value.as_str(), detail));
    }

    if let Some(cost) = annotations.get(DELETION_COST) {
        causes.extend(validate_deletion_cost(cost, &format!("{path}[{DELETION_COST}]")));
    }
    if let Some(json) = annotations.get(TOLERATIONS).filter(|json| !json.is_empty()) {
        causes.extend(validate_tolerations(json, path));
    }

    for (key, profile) in annotations {
        if key == POD_SECCOMP || key.starts_with(CONTAINER_SECCOMP_PREFIX) {
            causes.extend(validate_seccomp_profile(profile, &format!("{path}.{key}")));
        }
    }
    causes
}

fn validate_deletion_cost(cost: &str, path: &str) -> Option<Cause> {
    let is_canonical = cost == "0" || !cost.starts_with(['+', '0']);
    let is_valid = is_canonical && cost.parse::<i32>().is_ok();

    (!is_valid).then(|| Cause::invalid(path, cost, "must be a 32bit integer"))
}

fn validate_tolerations(json: &str, path: &str) -> Vec<Cause> {
    match serde_json::from_str::<Option<Vec<Toleration>>>(json) {
        Ok(tolerations) => scheduling::tolerations(tolerations.as_deref(), &format!("{path}.{TOLERATIONS}")),
        Err(error) => vec![Cause::invalid(path, TOLERATIONS, error)],
    }
}

fn validate_seccomp_profile(profile: &str, path: &str) -> Vec<Cause> {
    match profile.strip_prefix("localhost/") {
        Some(file) => validate_local_path(file, path),
        None if matches!(profile, "runtime/default" | "docker/default" | "unconfined") => Vec::new(),
        None => vec![Cause::invalid(path, profile, "must be a valid seccomp profile")],
    }
}

/// Checks that the annotations of a template or a new pod name the same profiles as the spec at `path`.
pub fn validate_profiles_match(annotations: &Annotations, spec: &PodSpec, path: &str) -> Vec<Cause> {
    let containers = container::all(spec, path);
    let mut causes = app_armor::mismatched_fields(annotations, &containers, spec);

    let pod_profile = spec.security_context.as_ref().and_then(|context| context.seccomp_profile.as_ref());
    causes.extend(mismatched_seccomp_field(annotations.get(POD_SECCOMP), pod_profile, path));

    for PodContainer { container, path, .. } in &containers {
        let annotation = annotations.get(&format!("{CONTAINER_SECCOMP_PREFIX}{}", container.name));
        let profile = container.security_context.as_ref().and_then(|context| context.seccomp_profile.as_ref());
        causes.extend(mismatched_seccomp_field(annotation, profile, path));
    }
    causes
}

fn mismatched_seccomp_field(
    annotation: Option<&String>,
    profile: Option<&SeccompProfile>,
    path: &str,
) -> Option<Cause> {
    let profile = profile?;
    let annotation = match annotation?.as_str() {
        "docker/default" => "runtime/default",
        annotation => annotation,
    };

    let field = differing_field(annotation, &profile.type_, &profile.localhost_profile)?;
    let at = format!("{path}.securityContext.seccompProfile.{field}");
    Some(Cause::forbidden(at, "seccomp profile in annotation and field must match"))
}

/// The field of a seccomp or AppArmor profile that contradicts an annotation.
pub fn differing_field(
    annotation: &str,
    profile_type: &str,
    localhost_profile: &Option<String>,
) -> Option<&'static str> {
    match (profile_type, annotation.strip_prefix("localhost/")) {
        ("Unconfined", _) => (annotation != "unconfined").then_some("type"),
        ("RuntimeDefault", _) => (annotation != "runtime/default").then_some("type"),
        ("Localhost", None) => Some("type"),
        ("Localhost", name) => (name != localhost_profile.as_deref()).then_some("localhostProfile"),
        _ => None,
    }
}
