//! Container validation.
//!
//! Mirrors Kubernetes' `pkg/apis/core/validation/validation.go`.

use super::volume::Volumes;
use super::{env, mount, probe, resize, resources, restart, security};
use crate::kinds::check::{self, maybe_one_of, one_of, text};
use k8s_openapi::api::core::v1::{Container, EphemeralContainer, PodSpec};
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;
use std::borrow::Cow;
use std::collections::HashSet;

pub(super) const PULL_POLICIES: &[&str] = &["Always", "Never", "IfNotPresent"];

const NOT_EPHEMERAL: &str = "cannot be set for an Ephemeral Container";

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Regular,
    /// An init container that runs to completion.
    Init,
    /// An init container that keeps running.
    Sidecar,
    Ephemeral,
}

/// A container of any of a pod's three lists, with its field path.
pub struct PodContainer<'a> {
    pub container: Cow<'a, Container>,
    pub role: Role,
    pub path: String,
}

/// Returns the containers of the spec at `path`, in the order in which a repeated name counts as the duplicate.
pub fn all<'a>(spec: &'a PodSpec, path: &str) -> Vec<PodContainer<'a>> {
    let mut containers = Vec::new();
    for (index, container) in spec.containers.iter().enumerate() {
        let path = format!("{path}.containers[{index}]");
        containers.push(PodContainer { container: Cow::Borrowed(container), role: Role::Regular, path });
    }

    for (index, container) in spec.init_containers.iter().flatten().enumerate() {
        let path = format!("{path}.initContainers[{index}]");
        let role = if text(&container.restart_policy) == "Always" { Role::Sidecar } else { Role::Init };
        containers.push(PodContainer { container: Cow::Borrowed(container), role, path });
    }

    for (index, container) in spec.ephemeral_containers.iter().flatten().enumerate() {
        let path = format!("{path}.ephemeralContainers[{index}]");
        let container = Cow::Owned(common_fields(container.clone()));
        containers.push(PodContainer { container, role: Role::Ephemeral, path });
    }
    containers
}

fn common_fields(ephemeral: EphemeralContainer) -> Container {
    Container {
        args: ephemeral.args,
        command: ephemeral.command,
        env: ephemeral.env,
        env_from: ephemeral.env_from,
        image: ephemeral.image,
        image_pull_policy: ephemeral.image_pull_policy,
        lifecycle: ephemeral.lifecycle,
        liveness_probe: ephemeral.liveness_probe,
        name: ephemeral.name,
        ports: ephemeral.ports,
        readiness_probe: ephemeral.readiness_probe,
        resize_policy: ephemeral.resize_policy,
        resources: ephemeral.resources,
        restart_policy: ephemeral.restart_policy,
        restart_policy_rules: ephemeral.restart_policy_rules,
        security_context: ephemeral.security_context,
        startup_probe: ephemeral.startup_probe,
        stdin: ephemeral.stdin,
        stdin_once: ephemeral.stdin_once,
        termination_message_path: ephemeral.termination_message_path,
        termination_message_policy: ephemeral.termination_message_policy,
        tty: ephemeral.tty,
        volume_devices: ephemeral.volume_devices,
        volume_mounts: ephemeral.volume_mounts,
        working_dir: ephemeral.working_dir,
    }
}

/// Validates the containers of the spec at `path`.
pub fn validate_all(containers: &[PodContainer<'_>], spec: &PodSpec, volumes: &Volumes<'_>, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    if spec.containers.is_empty() {
        causes.push(Cause::required(format!("{path}.containers"), ""));
    }

    let mut names = HashSet::new();
    for PodContainer { container, role, path } in containers {
        causes.extend(validate_common(container, path, spec, volumes));
        causes.extend(validate_for_role(container, *role, path, spec));

        if !container.name.is_empty() && !names.insert(&container.name) {
            causes.push(Cause::duplicate(format!("{path}.name"), container.name.as_str()));
        }
    }

    causes.extend(validate_host_ports(spec, path));
    causes.extend(validate_targets(spec, path));
    causes
}

/// Applies only to pods. A template may have a blank image, which a webhook or a trigger replaces.
pub fn validate_image_padding(spec: &PodSpec) -> Vec<Cause> {
    let init_containers = spec.init_containers.as_deref().unwrap_or_default();

    let mut causes = Vec::new();
    for (list, containers) in [("containers", spec.containers.as_slice()), ("initContainers", init_containers)] {
        for (index, container) in containers.iter().enumerate() {
            causes.extend(padded_image(container, &format!("spec.{list}[{index}]")));
        }
    }
    causes
}

fn padded_image(container: &Container, path: &str) -> Option<Cause> {
    let image = text(&container.image);
    let detail = "must not have leading or trailing whitespace";
    (image.trim() != image).then(|| Cause::invalid(format!("{path}.image"), image, detail))
}

fn validate_common(container: &Container, path: &str, spec: &PodSpec, volumes: &Volumes<'_>) -> Vec<Cause> {
    let mut causes = check::label(&format!("{path}.name"), &container.name);
    if text(&container.image).is_empty() {
        causes.push(Cause::required(format!("{path}.image"), ""));
    }

    let at = format!("{path}.terminationMessagePolicy");
    causes.extend(one_of(&at, &container.termination_message_policy, &["File", "FallbackToLogsOnError"]));
    causes.extend(maybe_one_of(&format!("{path}.imagePullPolicy"), &container.image_pull_policy, PULL_POLICIES));

    causes.extend(validate_ports(container, path));
    causes.extend(env::validate(container, path));
    causes.extend(mount::validate_mounts(container, path, volumes));
    causes.extend(mount::validate_devices(container, path, volumes));
    causes.extend(resize::validate_policies(container, path, spec));

    if let Some(requirements) = &container.resources {
        causes.extend(resources::validate(requirements, &format!("{path}.resources")));
    }
    if let Some(context) = &container.security_context {
        causes.extend(security::validate(context, spec, &format!("{path}.securityContext")));
    }
    causes
}

fn validate_for_role(container: &Container, role: Role, path: &str, spec: &PodSpec) -> Vec<Cause> {
    match role {
        Role::Regular | Role::Sidecar => {
            let mut causes = probe::validate_all(container, path, spec.termination_grace_period_seconds);
            causes.extend(restart::validate(container, path));
            causes
        }
        Role::Init => validate_init(container, path),
        Role::Ephemeral => validate_ephemeral(container, path),
    }
}

fn forbid_probes_and_hooks(container: &Container, path: &str, detail: &str) -> Vec<Cause> {
    let fields = [
        ("lifecycle", container.lifecycle.is_some()),
        ("livenessProbe", container.liveness_probe.is_some()),
        ("readinessProbe", container.readiness_probe.is_some()),
        ("startupProbe", container.startup_probe.is_some()),
    ];
    check::forbid_set(path, &fields, detail)
}

fn validate_init(container: &Container, path: &str) -> Vec<Cause> {
    let detail = "may not be set for init containers without restartPolicy=Always";
    let mut causes = forbid_probes_and_hooks(container, path, detail);
    causes.extend(restart::validate_init(container, path));

    for (index, policy) in container.resize_policy.iter().flatten().enumerate() {
        if policy.restart_policy == "RestartContainer" {
            let at = format!("{path}.resizePolicy[{index}].restartPolicy");
            let detail = "must not be set to 'RestartContainer' for non-sidecar initContainers";
            causes.push(Cause::invalid(at, "RestartContainer", detail));
        }
    }
    causes
}

fn validate_ephemeral(container: &Container, path: &str) -> Vec<Cause> {
    let mut causes = forbid_probes_and_hooks(container, path, NOT_EPHEMERAL);
    causes.extend(padded_image(container, path));

    let fields = [
        ("ports", container.ports.is_some()),
        ("resources", container.resources.as_ref().is_some_and(|resources| *resources != Default::default())),
        ("resizePolicy", container.resize_policy.is_some()),
        ("restartPolicy", container.restart_policy.is_some()),
        ("restartPolicyRules", container.restart_policy_rules.is_some()),
    ];
    causes.extend(check::forbid_set(path, &fields, NOT_EPHEMERAL));

    for (index, mount) in container.volume_mounts.iter().flatten().enumerate() {
        let fields = [("subPath", mount.sub_path.is_some()), ("subPathExpr", mount.sub_path_expr.is_some())];
        causes.extend(check::forbid_set(&format!("{path}.volumeMounts[{index}]"), &fields, NOT_EPHEMERAL));
    }
    causes
}

/// Validates the containers that ephemeral containers attach to.
fn validate_targets(spec: &PodSpec, path: &str) -> Vec<Cause> {
    let Some(ephemeral_containers) = &spec.ephemeral_containers else { return Vec::new() };

    let others = spec.init_containers.iter().flatten().chain(&spec.containers);
    let names: HashSet<&str> = others.map(|container| container.name.as_str()).collect();

    let mut causes = Vec::new();
    for (index, container) in ephemeral_containers.iter().enumerate() {
        let target = text(&container.target_container_name);
        if !target.is_empty() && !names.contains(target) {
            causes.push(Cause::not_found(format!("{path}.ephemeralContainers[{index}].targetContainerName"), target));
        }
    }
    causes
}

fn validate_ports(container: &Container, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    let mut names = HashSet::new();

    for (index, port) in container.ports.iter().flatten().enumerate() {
        let at = format!("{path}.ports[{index}]");

        let name = text(&port.name);
        if !name.is_empty() {
            causes.extend(invalid_each(&format!("{at}.name"), name, format::port_name(name)));
            if !names.insert(name) {
                causes.push(Cause::duplicate(format!("{at}.name"), name));
            }
        }

        if port.container_port == 0 {
            causes.push(Cause::required(format!("{at}.containerPort"), ""));
        } else {
            causes.extend(check::port(&format!("{at}.containerPort"), port.container_port));
        }
        if let Some(host_port) = port.host_port.filter(|number| *number != 0) {
            causes.extend(check::port(&format!("{at}.hostPort"), host_port));
        }

        causes.extend(one_of(&format!("{at}.protocol"), &port.protocol, &["TCP", "UDP", "SCTP"]));
    }
    causes
}

fn validate_host_ports(spec: &PodSpec, path: &str) -> Vec<Cause> {
    let mut causes = duplicate_host_ports(&spec.containers, &format!("{path}.containers"));

    // Init containers run one at a time. Upstream checks each as a list of its own, so it always reports index 0.
    for container in spec.init_containers.iter().flatten() {
        causes.extend(duplicate_host_ports(std::slice::from_ref(container), &format!("{path}.initContainers")));
    }

    if spec.host_network != Some(true) {
        return causes;
    }
    for (container_index, container) in spec.containers.iter().enumerate() {
        for (index, port) in container.ports.iter().flatten().enumerate() {
            if let Some(host_port) = port.host_port.filter(|number| ![0, port.container_port].contains(number)) {
                let at = format!("{path}.containers[{container_index}].ports[{index}].hostPort");
                causes.push(Cause::invalid(at, host_port, "must match `containerPort` when `hostNetwork` is true"));
            }
        }
    }
    causes
}

fn duplicate_host_ports(containers: &[Container], path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    let mut seen = HashSet::new();

    for (container_index, container) in containers.iter().enumerate() {
        for (index, port) in container.ports.iter().flatten().enumerate() {
            let Some(host_port) = port.host_port.filter(|number| *number != 0) else { continue };

            let address = format!("{}/{}/{host_port}", text(&port.protocol), text(&port.host_ip));
            if !seen.insert(address.clone()) {
                causes.push(Cause::duplicate(format!("{path}[{container_index}].ports[{index}].hostPort"), address));
            }
        }
    }
    causes
}
