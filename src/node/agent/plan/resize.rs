//! In-place pod resize: brings the limits of running containers in line with the pod's allocation.

use super::planner::emit_event;
use super::{EventMessage, PendingResize, Plan, PlanInput, PodAction};
use k8s_openapi::api::core::v1::{Container, PodCondition, ResourceRequirements};
use raftsman_node_objects::pod::{ContainerKind, Containers, resources};
use raftsman_runtime::interface::{ContainerPhase, ContainerStatus, Limits, PodSize, Resize};
use std::collections::BTreeMap;

/// How a container gets its allocated resources.
#[derive(Debug, Clone, PartialEq, Eq)]
enum ResizeAction {
    Unchanged,
    /// Apply these limits in place.
    Limits(Limits),
    /// Restart the container, as its `resizePolicy` requires.
    Restart,
}

fn running_instance<'a>(input: &PlanInput<'a>, name: &str) -> Option<&'a ContainerStatus> {
    let all = input.observed?.containers.iter().filter(|run| run.name == name);
    all.filter(|run| matches!(run.phase, ContainerPhase::Running { .. })).max_by_key(|run| run.attempt)
}

fn resize_action(input: &PlanInput<'_>, kind: ContainerKind, container: &Container) -> ResizeAction {
    let Some(run) = running_instance(input, &container.name).filter(|_| kind != ContainerKind::Ephemeral) else {
        return ResizeAction::Unchanged;
    };

    let current = &run.limits;
    let requested = resources::limits(input.pod, container, 0);
    // Every container has CPU shares; if none are recorded, its limits are unknown.
    if current.cpu_shares.is_none() {
        return ResizeAction::Unchanged;
    }

    let cpu_changed = (current.cpu_shares, current.cpu_quota) != (requested.cpu_shares, requested.cpu_quota);
    let request_changed = current.memory_request.is_some() && current.memory_request != requested.memory_request;
    let memory_changed = current.memory != requested.memory || request_changed;

    let needs_restart = |resource: &str| {
        let mut policies = container.resize_policy.iter().flatten();
        policies.any(|policy| policy.resource_name == resource && policy.restart_policy == "RestartContainer")
    };
    // Without a CPU request, the shares are derived and not a resize. They differ in a container that release 0.1 started,
    // which must run on.
    let has_cpu_request = resources::container_amounts(input.pod, container).cpu_request.is_some();
    let cpu_resized = cpu_changed && (has_cpu_request || current.cpu_quota != requested.cpu_quota);

    match () {
        () if !cpu_changed && !memory_changed => ResizeAction::Unchanged,
        // Stopping an init container would fail it.
        () if kind != ContainerKind::Init
            && (cpu_resized && needs_restart("cpu") || memory_changed && needs_restart("memory")) =>
        {
            ResizeAction::Restart
        }
        () => ResizeAction::Limits(Limits { oom_score_adj: current.oom_score_adj, pids: current.pids, ..requested }),
    }
}

pub(super) fn requires_restart(input: &PlanInput<'_>, kind: ContainerKind, container: &Container) -> bool {
    resize_action(input, kind, container) == ResizeAction::Restart
}

/// The limits to change in place, if any.
fn pending_resize(input: &PlanInput<'_>) -> Option<Resize> {
    let mut containers = BTreeMap::new();
    let mut any_restart = false;
    for (kind, container) in Containers::iter(input.pod) {
        match resize_action(input, kind, container) {
            ResizeAction::Unchanged => {}
            ResizeAction::Restart => any_restart = true,
            ResizeAction::Limits(limits) => {
                containers.insert(container.name.clone(), limits);
            }
        }
    }

    let current = input.observed?.spec.size();
    let resources::PodLimits { cpu_shares, cpu_quota, memory } = resources::pod_limits(input.pod);
    let requested = PodSize { cpu_shares, cpu_quota, memory };

    // Containers that have yet to restart keep their old limits, so the pod must not shrink yet.
    let pod = if any_restart { current.envelope(requested) } else { requested };
    let known = current.cpu_shares.is_some();
    (known && pod != current || !containers.is_empty()).then_some(Resize { pod, containers })
}

pub(super) fn in_progress(input: &PlanInput<'_>) -> bool {
    pending_resize(input).is_some()
        || Containers::iter(input.pod).any(|(kind, container)| requires_restart(input, kind, container))
}

/// Plans the resize and its Events.
pub(super) fn plan(input: &PlanInput<'_>, plan: &mut Plan) {
    let resizing = &input.state.resizing;
    let number = |generation: i64| u32::try_from(generation).unwrap_or(u32::MAX);
    let generation = input.pod.metadata.generation.unwrap_or(0);
    let emit_once = |plan: &mut Plan, message: EventMessage, generation: i64| {
        if !input.state.was_emitted("", &message.reason, number(generation)) {
            emit_event(plan, None, message, number(generation));
        }
    };

    if let Some(PendingResize { reason, requested, .. }) = &resizing.pending {
        emit_once(plan, EventMessage::resize_pending(*reason, requested), generation);
    }
    if let Some((generation, allocated)) = &resizing.allocated {
        emit_once(plan, EventMessage::resize_started(allocated), *generation);
        if !in_progress(input) && input.state.resize_error.is_none() {
            emit_once(plan, EventMessage::resize_completed(allocated), *generation);
        }
    }

    match (pending_resize(input), &input.state.resize_error) {
        (Some(_), Some(retry)) if retry.at > input.now => plan.wake_by(retry.at),
        (Some(resize), _) => plan.push(PodAction::Resize(resize)),
        (None, _) => {}
    }
}

/// The `PodResizePending` and `PodResizeInProgress` conditions that are true: type, reason and message.
pub(super) fn conditions(input: &PlanInput<'_>) -> Vec<(&'static str, Option<(&'static str, String)>)> {
    let mut active = Vec::new();
    if let Some(PendingResize { reason, message, .. }) = &input.state.resizing.pending {
        active.push(("PodResizePending", Some((reason.as_str(), message.clone()))));
    }
    if in_progress(input) {
        let error = input.state.resize_error.as_ref().map(|retry| ("Error", retry.message.clone()));
        active.push(("PodResizeInProgress", error));
    }
    active
}

/// The container's actual resources: the allocated ones once they are applied, until then the previous ones.
pub(super) fn actual_resources(
    input: &PlanInput<'_>,
    kind: ContainerKind,
    container: &Container,
    previous: Option<&ResourceRequirements>,
) -> ResourceRequirements {
    let allocated = container.resources.clone().unwrap_or_default();
    match previous {
        Some(previous) if resize_action(input, kind, container) != ResizeAction::Unchanged => previous.clone(),
        _ => allocated,
    }
}

/// Whether this is a resize condition. These are present only while true.
pub fn is_resize_condition(condition: &PodCondition) -> bool {
    raftsman_api::pod::RESIZE_CONDITIONS.contains(&condition.type_.as_str())
}
