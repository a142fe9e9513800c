//! The statuses of a pod's containers.
//!
//! Mirrors Kubernetes' `pkg/apis/core/validation/validation.go`.

use crate::kinds::check::text;
use crate::kinds::pod::security::validate_id;
use crate::kinds::pod::{os, restart};
use k8s_openapi::api::core::v1::{Container, ContainerStatus, LinuxContainerUser, PodSpec, PodStatus, ResourceStatus};
use raftsman_apimachinery::status::Cause;
use std::collections::{HashMap, HashSet};

const HEALTH_VALUES: &[&str] = &["Healthy", "Unhealthy", "Unknown"];
const MAX_HEALTH_MESSAGE_LEN: usize = 1024;

/// One list of container statuses.
struct StatusList<'a> {
    field: &'static str,
    statuses: &'a [ContainerStatus],
    /// `None` for ephemeral containers, which have no resources and never restart.
    containers: Option<&'a [Container]>,
}

impl<'a> StatusList<'a> {
    fn all(status: &'a PodStatus, spec: &'a PodSpec) -> [Self; 3] {
        let list = |field, statuses: &'a Option<Vec<ContainerStatus>>, containers| Self {
            field,
            statuses: statuses.as_deref().unwrap_or_default(),
            containers,
        };
        let init_containers = spec.init_containers.as_deref().unwrap_or_default();

        [
            list("initContainerStatuses", &status.init_container_statuses, Some(init_containers)),
            list("containerStatuses", &status.container_statuses, Some(spec.containers.as_slice())),
            list("ephemeralContainerStatuses", &status.ephemeral_container_statuses, None),
        ]
    }

    fn containers_by_name(&self) -> HashMap<&'a str, &'a Container> {
        self.containers.unwrap_or_default().iter().map(|container| (container.name.as_str(), container)).collect()
    }
}

pub(super) fn validate(status: &PodStatus, spec: &PodSpec) -> Vec<Cause> {
    let mut causes = Vec::new();
    for list in StatusList::all(status, spec) {
        let containers = list.containers_by_name();

        for (index, status) in list.statuses.iter().enumerate() {
            let path = |field: &str| format!("status.{}[{index}].{field}", list.field);

            if let Some(user) = status.user.as_ref().and_then(|user| user.linux.as_ref()) {
                causes.extend(validate_user(user, spec, &path("user.linux")));
            }

            let Some(resources) = &status.allocated_resources_status else { continue };
            let at = path("allocatedResourcesStatus");
            if list.containers.is_none() {
                causes.push(Cause::forbidden(at, "must not be specified in container status"));
                continue;
            }

            let container = containers.get(status.name.as_str()).copied();
            for (index, resource) in resources.iter().enumerate() {
                causes.extend(validate_resource(resource, container, &format!("{at}[{index}]")));
            }
        }
    }
    causes
}

fn validate_user(user: &LinuxContainerUser, spec: &PodSpec, path: &str) -> Vec<Cause> {
    if os::is_windows(spec) {
        return vec![Cause::forbidden(path, "cannot be set for a windows pod")];
    }

    let mut causes = validate_id(Some(user.uid), format!("{path}.uid"));
    causes.extend(validate_id(Some(user.gid), format!("{path}.gid")));
    for (index, group) in user.supplemental_groups.iter().flatten().enumerate() {
        causes.extend(validate_id(Some(*group), format!("{path}.supplementalGroups[{index}]")));
    }
    causes
}

pub(super) fn requests(container: &Container, resource: &str) -> bool {
    let requests = container.resources.as_ref().and_then(|resources| resources.requests.as_ref());
    requests.is_some_and(|requests| requests.contains_key(resource))
}

/// Whether the container uses a resource. A claim is named `claim:NAME` or `claim:NAME/REQUEST`.
fn uses(container: &Container, resource: &str) -> bool {
    let Some(claim) = resource.strip_prefix("claim:") else { return requests(container, resource) };

    let mut claims = container.resources.iter().flat_map(|resources| resources.claims.iter().flatten());
    claims.any(|used| match text(&used.request) {
        "" => claim == used.name,
        request => claim.split_once('/') == Some((used.name.as_str(), request)),
    })
}

fn validate_resource(resource: &ResourceStatus, container: Option<&Container>, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    if container.is_some_and(|container| !uses(container, &resource.name)) {
        let detail = "must match one of the container's resource requests or claims";
        causes.push(Cause::invalid(format!("{path}.name"), resource.name.as_str(), detail));
    }

    let mut ids = HashSet::new();
    for (index, device) in resource.resources.iter().flatten().enumerate() {
        let at = format!("{path}.resources[{index}]");

        let health = text(&device.health);
        if !HEALTH_VALUES.contains(&health) {
            causes.push(Cause::not_supported(format!("{at}.health"), health, HEALTH_VALUES));
        }

        match device.message.as_ref().map(String::len) {
            Some(0) => causes.push(Cause::required(format!("{at}.message"), "must be non-empty if specified")),
            Some(length) if length > MAX_HEALTH_MESSAGE_LEN => {
                causes.push(Cause::too_long(format!("{at}.message"), MAX_HEALTH_MESSAGE_LEN));
            }
            _ => {}
        }

        if !ids.insert(&device.resource_id) {
            causes.push(Cause::duplicate(format!("{at}.resourceID"), device.resource_id.as_str()));
        }
    }
    causes
}

fn exit_code(status: &ContainerStatus) -> Option<i32> {
    Some(status.state.as_ref()?.terminated.as_ref()?.exit_code)
}

/// A terminated container stays terminated, unless its restart policy starts it again.
pub(super) fn validate_transitions(status: &PodStatus, old: &PodStatus, spec: &PodSpec) -> Vec<Cause> {
    let may_restart_all = restart::may_restart_all(spec);

    let mut causes = Vec::new();
    for (list, old_list) in StatusList::all(status, spec).iter().zip(StatusList::all(old, spec)) {
        if may_restart_all && list.containers.is_some() {
            continue;
        }

        let containers = list.containers_by_name();
        let not_terminated = list.statuses.iter().filter(|status| exit_code(status).is_none());
        let not_terminated: HashSet<&str> = not_terminated.map(|status| status.name.as_str()).collect();

        for (index, old_status) in old_list.statuses.iter().enumerate() {
            let name = old_status.name.as_str();
            let Some(code) = exit_code(old_status).filter(|_| not_terminated.contains(name)) else { continue };

            if !containers.get(name).is_some_and(|container| restart::restarts_after(container, spec, code)) {
                let at = format!("status.{}[{index}].state", list.field);
                causes.push(Cause::forbidden(at, "may not be transitioned to non-terminated state"));
            }
        }
    }
    causes
}
