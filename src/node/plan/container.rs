//! The containers of a pod, told apart by the part they play.

use k8s_openapi::api::core::v1::{Container, Pod, PodSpec};

/// The part a container plays.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Runs to its end before the next one begins.
    Init,
    /// An init container with `restartPolicy: Always`: begins in its turn and goes on.
    Sidecar,
    /// One of `spec.containers`.
    Main,
    /// One of `spec.ephemeralContainers`: somebody looks into the pod. Runs once, and counts for nothing.
    Ephemeral,
}

/// Ephemeral containers stand among `spec.containers` of the pods that the agent works on, behind the others, with this
/// restart policy, which no container of the API has.
const EPHEMERAL: &str = "Ephemeral";

fn is_ephemeral(container: &Container) -> bool {
    container.restart_policy.as_deref() == Some(EPHEMERAL)
}

/// The containers that a pod was made with, but those that run before them.
pub fn mains(spec: &PodSpec) -> impl Iterator<Item = &Container> {
    spec.containers.iter().filter(|container| !is_ephemeral(container))
}

/// Prepares a pod from the API for the agent. Puts ephemeral containers among the others; what only they have stays in
/// `spec.ephemeralContainers`.
pub fn gather(pod: &mut Pod) {
    // Static pods are exempt from eviction, and any author can claim to be one.
    if let Some(source) = pod.metadata.annotations.as_mut().and_then(|all| all.get_mut("kubernetes.io/config.source")) {
        "api".clone_into(source);
    }
    let Some(spec) = &mut pod.spec else { return };
    for ephemeral in spec.ephemeral_containers.iter().flatten() {
        // It has the fields of every container, and a few less.
        let container = serde_json::to_value(ephemeral).and_then(serde_json::from_value::<Container>);
        match container {
            Ok(container) => {
                spec.containers.push(Container { restart_policy: Some(EPHEMERAL.to_owned()), ..container });
            }
            Err(error) => tracing::error!(container = ephemeral.name, %error, "an ephemeral container cannot be read"),
        }
    }
}

/// A pod's containers in the order of their start.
pub struct Containers;

impl Containers {
    /// Init containers and sidecars in order, then the others, ephemeral ones last.
    pub fn of(pod: &Pod) -> impl Iterator<Item = (Kind, &Container)> {
        let spec = pod.spec.as_ref();
        let init = spec.and_then(|spec| spec.init_containers.as_deref()).unwrap_or_default();
        let main = spec.map(|spec| spec.containers.as_slice()).unwrap_or_default();
        let init = init.iter().map(|container| match container.restart_policy.as_deref() {
            Some("Always") => (Kind::Sidecar, container),
            _ => (Kind::Init, container),
        });
        init.chain(main.iter().map(|container| match is_ephemeral(container) {
            true => (Kind::Ephemeral, container),
            false => (Kind::Main, container),
        }))
    }

    /// One of them.
    pub fn find<'a>(pod: &'a Pod, name: &str) -> Option<(Kind, &'a Container)> {
        Self::of(pod).find(|(_, container)| container.name == name)
    }
}
