//! What the runtime needs for one run of a container.

use super::security::security;
use super::{Environment, Facts, SpecError, expand, resources};
use k8s_openapi::api::core::v1::{Container, Pod};
use raftsman_runtime::border::{BlockDevice, ContainerSpec, Mount, MountPropagation, MountSource, ResolvedImage};
use std::path::PathBuf;

/// A `volumeMount` whose place on the host is known.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BoundMount {
    /// On the host.
    pub source: PathBuf,
    /// In the container.
    pub target: PathBuf,
    /// Not writable.
    pub read_only: bool,
    /// Nor is what is mounted below it (`recursiveReadOnly`).
    pub all_read_only: bool,
    /// Who sees what is mounted there later.
    pub propagation: MountPropagation,
}

/// A `volumeDevice` whose place on the host is known.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BoundDevice {
    /// On the host.
    pub source: PathBuf,
    /// In the container.
    pub target: PathBuf,
    /// Which one it is.
    pub numbers: BlockDevice,
}

/// What a container sees of its pod's volumes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Bound {
    /// As directories and files.
    pub mounts: Vec<BoundMount>,
    /// As devices.
    pub devices: Vec<BoundDevice>,
}

/// The image's reference as it is asked for: `:latest` where neither tag nor digest is given.
pub fn image_reference(container: &Container) -> String {
    with_tag(container.image.as_deref().unwrap_or_default())
}

/// The same of any reference.
pub fn with_tag(image: &str) -> String {
    let last = image.rsplit('/').next().unwrap_or_default();
    let whole = image.is_empty() || last.contains(':') || image.contains('@');
    if whole { image.to_owned() } else { format!("{image}:latest") }
}

fn mount(mount: BoundMount) -> Mount {
    let BoundMount { source, target, read_only, all_read_only, propagation } = mount;
    Mount { source: MountSource::Bind(source), target, read_only, all_read_only, propagation }
}

/// A device is a file, whose permissions say who may write. Whether it may be written at all is said of the device.
fn shown(device: BoundDevice) -> Mount {
    Mount {
        source: MountSource::Bind(device.source),
        target: device.target,
        read_only: false,
        all_read_only: false,
        propagation: MountPropagation::None,
    }
}

/// The container that an ephemeral one looks into.
fn target(pod: &Pod, container: &Container) -> Option<String> {
    let ephemeral = pod.spec.as_ref()?.ephemeral_containers.as_ref()?.iter().find(|one| one.name == container.name)?;
    ephemeral.target_container_name.clone().filter(|name| !name.is_empty())
}

/// One run of this container.
///
/// # Errors
/// What the pod asks for cannot be made.
pub fn container_spec(
    pod: &Pod,
    container: &Container,
    attempt: u32,
    image: &ResolvedImage,
    env: &Environment,
    bound: Bound,
    facts: &Facts,
) -> Result<ContainerSpec, SpecError> {
    let mut room = env.room();
    let mut filled = |what: &str, texts: Option<&Vec<String>>| -> Result<Vec<String>, SpecError> {
        let mut all = Vec::new();
        for text in texts.into_iter().flatten() {
            let text = expand(text, room, |name| env.get(name).map(str::to_owned));
            let text = text.map_err(|error| SpecError(format!("{what}: {error}")))?;
            room = room.saturating_sub(text.len());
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
        command: filled("command", container.command.as_ref())?,
        args: filled("args", container.args.as_ref())?,
        env: env.variables.clone(),
        working_dir: container.working_dir.clone().filter(|dir| !dir.is_empty()),
        devices: bound.devices.iter().map(|device| device.numbers).collect(),
        mounts: bound.mounts.into_iter().map(mount).chain(bound.devices.into_iter().map(shown)).collect(),
        limits: resources::limits(pod, container, facts.memory),
        security: security(pod, container)?,
        target: target(pod, container),
        tty: container.tty.unwrap_or(false),
        stdin: container.stdin.unwrap_or(false),
        stdin_once: container.stdin_once.unwrap_or(false),
        termination_message_from_log: container.termination_message_policy.as_deref() == Some("FallbackToLogsOnError"),
        termination_message_path: message_path.unwrap_or_else(|| "/dev/termination-log".to_owned()),
    })
}
