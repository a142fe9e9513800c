//! Tells static pods and their mirrors from the pods of the API.

use k8s_openapi::api::core::v1::Pod;

/// Identifies the manifest of a mirror pod.
pub const MIRROR_ANNOTATION: &str = "kubernetes.io/config.mirror";
/// Where the pod comes from: `api`, `file` or `http`.
pub const SOURCE_ANNOTATION: &str = "kubernetes.io/config.source";

/// Whether a pod comes from a manifest of this node. [`super::normalize_pod`] overwrites the annotation in pods from
/// the API.
pub fn is_static(pod: &Pod) -> bool {
    pod.metadata.annotations.as_ref().and_then(|all| all.get(SOURCE_ANNOTATION)).is_some_and(|source| source != "api")
}
