//! Classifies a pod's containers as init, sidecar, main or ephemeral.

use super::SOURCE_ANNOTATION;
use k8s_openapi::api::core::v1::{Container, Pod, PodSpec};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ContainerKind {
    /// Runs to completion before the next container starts.
    Init,
    /// An init container with `restartPolicy: Always`: starts in order and keeps running.
    Sidecar,
    /// One of `spec.containers`.
    Main,
    /// One of `spec.ephemeralContainers`, for debugging. Runs once and does not affect the pod's phase or readiness.
    Ephemeral,
}

/// The agent appends ephemeral containers to `spec.containers` and marks them with this restart policy, which the API
/// never allows.
const EPHEMERAL_RESTART_POLICY: &str = "Ephemeral";

fn is_ephemeral(container: &Container) -> bool {
    container.restart_policy.as_deref() == Some(EPHEMERAL_RESTART_POLICY)
}

/// The regular containers: neither init nor ephemeral.
pub fn main_containers(spec: &PodSpec) -> impl Iterator<Item = &Container> {
    spec.containers.iter().filter(|container| !is_ephemeral(container))
}

/// Prepares a pod from the API for the agent. Appends ephemeral containers to `spec.containers`; fields that only they
/// have remain in `spec.ephemeralContainers`.
pub fn normalize_pod(pod: &mut Pod) {
    // Static pods are exempt from eviction, and any author can claim to be one.
    if let Some(source) = pod.metadata.annotations.as_mut().and_then(|all| all.get_mut(SOURCE_ANNOTATION)) {
        "api".clone_into(source);
    }

    let Some(spec) = &mut pod.spec else { return };
    for ephemeral in spec.ephemeral_containers.iter().flatten() {
        // An EphemeralContainer has the same fields as a Container, so it converts through JSON.
        let container = serde_json::to_vec(ephemeral).and_then(|json| serde_json::from_slice::<Container>(&json));
        match container {
            Ok(container) => {
                spec.containers
                    .push(Container { restart_policy: Some(EPHEMERAL_RESTART_POLICY.to_owned()), ..container });
            }
            Err(error) => tracing::error!(container = ephemeral.name, %error, "failed to convert ephemeral container"),
        }
    }
}

/// A pod's containers in start order.
pub struct Containers;

impl Containers {
    /// Init containers and sidecars in order, then main containers, then ephemeral ones.
    pub fn iter(pod: &Pod) -> impl Iterator<Item = (ContainerKind, &Container)> {
        let spec = pod.spec.as_ref();
        let init = spec.and_then(|spec| spec.init_containers.as_deref()).unwrap_or_default();
        let main = spec.map(|spec| spec.containers.as_slice()).unwrap_or_default();
        let init = init.iter().map(|container| match container.restart_policy.as_deref() {
            Some("Always") => (ContainerKind::Sidecar, container),
            _ => (ContainerKind::Init, container),
        });
        init.chain(main.iter().map(|container| match is_ephemeral(container) {
            true => (ContainerKind::Ephemeral, container),
            false => (ContainerKind::Main, container),
        }))
    }

    pub fn find<'a>(pod: &'a Pod, name: &str) -> Option<(ContainerKind, &'a Container)> {
        Self::iter(pod).find(|(_, container)| container.name == name)
    }
}
