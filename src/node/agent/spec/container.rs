//! Builds the runtime spec for one attempt of a container.

use super::Environment;
use super::error::{InvalidSpec, SpecError};
use super::security::security;
use k8s_openapi::api::core::v1::{Container, Pod};
use raftsman_node_objects::pod::{DownwardInfo, expand, resources};
use raftsman_node_volumes::{BoundDevice, BoundMount};
use raftsman_runtime::interface::{ContainerSpec, Mount, MountPropagation, MountSource, ResolvedImage};

/// A container's resolved volume mounts and devices.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BoundVolumes {
    pub mounts: Vec<BoundMount>,
    pub devices: Vec<BoundDevice>,
}

/// Returns the container's image reference, with `:latest` added if it has neither tag nor digest.
pub fn image_reference(container: &Container) -> String {
    with_default_tag(container.image.as_deref().unwrap_or_default())
}

/// Adds `:latest` to a reference that has neither tag nor digest.
pub fn with_default_tag(image: &str) -> String {
    let last = image.rsplit('/').next().unwrap_or_default();
    let is_complete = image.is_empty() || last.contains(':') || image.contains('@');
    if is_complete { image.to_owned() } else { format!("{image}:latest") }
}

fn mount(mount: BoundMount) -> Mount {
    let BoundMount { source, target, read_only, recursive_read_only, propagation } = mount;
    Mount { source: MountSource::Bind(source), target, read_only, all_read_only: recursive_read_only, propagation }
}

/// Bind-mounts a device node. Write access is set on the device itself, so the mount is never read-only.
fn device_mount(device: BoundDevice) -> Mount {
    Mount {
        source: MountSource::Bind(device.source),
        target: device.target,
        read_only: false,
        all_read_only: false,
        propagation: MountPropagation::None,
    }
}

/// Returns the `targetContainerName` of an ephemeral container.
fn target_container(pod: &Pod, container: &Container) -> Option<String> {
    let ephemeral =
        pod.spec.as_ref()?.ephemeral_containers.as_ref()?.iter().find(|candidate| candidate.name == container.name)?;
    ephemeral.target_container_name.clone().filter(|name| !name.is_empty())
}

/// Builds the spec for one attempt of `container`.
///
/// # Errors
///
/// The expanded command line is too long, or the security context is invalid.
pub fn container_spec(
    pod: &Pod,
    container: &Container,
    attempt: u32,
    image: &ResolvedImage,
    env: &Environment,
    bound: BoundVolumes,
    info: &DownwardInfo,
) -> Result<ContainerSpec, SpecError> {
    let mut budget = env.remaining_bytes();
    let mut expand_all = |field: &'static str, texts: Option<&Vec<String>>| -> Result<Vec<String>, SpecError> {
        let mut all = Vec::new();
        for text in texts.into_iter().flatten() {
            let text = expand(text, budget, |name| env.get(name).map(str::to_owned));
            let text = text.map_err(|source| InvalidSpec::CommandLine { field, source })?;
            budget = budget.saturating_sub(text.len());
            all.push(text);
        }
        Ok(all)
    };

    let message_path = container.termination_message_path.clone().filter(|path| !path.is_empty());
    Ok(ContainerSpec {
        name: container.name.clone(),
        attempt,
        image_id: image.id.clone(),
        image_digest: image.digest.clone(),
        image: container.image.clone().unwrap_or_default(),
        command: expand_all("command", container.command.as_ref())?,
        args: expand_all("args", container.args.as_ref())?,
        env: env.variables.clone(),
        working_dir: container.working_dir.clone().filter(|dir| !dir.is_empty()),
        devices: bound.devices.iter().map(|device| device.numbers).collect(),
        mounts: bound.mounts.into_iter().map(mount).chain(bound.devices.into_iter().map(device_mount)).collect(),
        hooks: Default::default(),
        limits: resources::limits(pod, container, info.memory),
        security: security(pod, container)?,
        target: target_container(pod, container),
        tty: container.tty.unwrap_or(false),
        stdin: container.stdin.unwrap_or(false),
        stdin_once: container.stdin_once.unwrap_or(false),
        termination_message_from_log: container.termination_message_policy.as_deref() == Some("FallbackToLogsOnError"),
        termination_message_path: message_path.unwrap_or_else(|| "/dev/termination-log".to_owned()),
    })
}
