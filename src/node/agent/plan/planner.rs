//! Computes the actions that are due for one pod, like the kubelet's `computePodActions`.

use super::first_sync::waits_for_sync;
use super::next_step::{NextStep, next_step};
use super::restart::{RestartAll, restart_all_time};
use super::stop::{EVICTED, grace_period, is_evicted, plan_stop, stop_all};
use super::{
    EventMessage, ImageState, Instance, Plan, PlanInput, PodAction, PodEvent, PodWorkerState, Rejection, StopCause,
    VolumeState, instances, pull_error_period, resize,
};
use crate::spec::forbidden_sysctl;
use k8s_openapi::api::core::v1::Container;
use raftsman_node_objects::pod::{ContainerKind, Containers, is_static, is_terminal};
use raftsman_node_objects::time::{duration_from_secs, saturating_add};
use std::time::Duration;

/// How long the network may be unready before an Event is emitted.
const NETWORK_NOT_READY_EVENT_DELAY: Duration = Duration::from_secs(1);

/// How long removal of a pod waits for a volume setup in progress.
const VOLUME_SETUP_WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Minimum time that a pod which ran stays Terminating. Clients that delete a pod and then get it expect to find it.
const MIN_TERMINATING_PERIOD: Duration = Duration::from_millis(250);

/// `status.reason` of a pod with a sysctl that would affect the node.
pub const SYSCTL_FORBIDDEN: &str = "SysctlForbidden";

/// Deduplication key for the removal of an old instance, which is attempted only once.
pub const CONTAINER_REMOVED_KEY: &str = "Forgotten";

/// Returns the actions that are due now for this pod, and when to plan again.
pub fn plan(input: &PlanInput<'_>) -> Plan {
    let mut plan = Plan::default();
    if input.state.removal_reported {
        return plan;
    }

    if !input.observed.is_some_and(|pod| pod.released) {
        super::fencing::plan_grant(input, &mut plan);
    }
    if input.is_frozen() && plan_frozen(input, &mut plan) {
        return plan;
    }

    if input.is_terminating() {
        plan_deletion(input, &mut plan);
    } else if input.state.terminal.is_some() || has_terminal_phase(input) {
        if stop_all(input, &mut plan, "Stopping container") {
            plan_release(input, &mut plan);
        }
    } else if input.state.termination.is_some() {
        stop_all(input, &mut plan, "Stopping container");
    } else if let Some(message) = check_active_deadline(input, &mut plan) {
        emit_event(&mut plan, None, EventMessage::deadline_exceeded(), 0);
        plan.push(PodAction::MarkTerminal { reason: "DeadlineExceeded".to_owned(), message });
    } else if let Some(Rejection { reason, message: detail }) = rejection(input).filter(|_| input.observed.is_none()) {
        emit_event(&mut plan, None, EventMessage::rejected(reason.clone(), detail.clone()), 0);
        plan.push(PodAction::MarkTerminal { reason, message: format!("Pod was rejected: {detail}") });
    } else if was_evicted_by_earlier_agent(input) {
        let message =
            "The node was low on resources, and evicted the pod while the masters were unavailable.".to_owned();
        plan.push(PodAction::MarkTerminal { reason: EVICTED.to_owned(), message });
    } else if !waits_for_sync(input) {
        plan_running(input, &mut plan);
    }

    plan
}

/// A released pod cannot run again, so it must fail unless its containers already give it a terminal phase.
fn was_evicted_by_earlier_agent(input: &PlanInput<'_>) -> bool {
    input.observed.is_some_and(|pod| pod.released) && !input.unsynced && !is_terminal(&super::status(input))
}

/// Why the node rejects this pod, if it does.
fn rejection(input: &PlanInput<'_>) -> Option<Rejection> {
    let forbidden = || {
        let message = forbidden_sysctl(input.pod)?;
        Some(Rejection { reason: SYSCTL_FORBIDDEN.to_owned(), message })
    };
    input.state.rejected.clone().or_else(forbidden)
}

/// Plans for a frozen pod with running containers: nothing is started, probed or stopped. An orphan is removed without
/// being thawed. Returns true if nothing else is to be planned.
fn plan_frozen(input: &PlanInput<'_>, plan: &mut Plan) -> bool {
    let mut names = input.observed.iter().flat_map(|pod| &pod.containers).map(|container| &container.name);
    let runs = names.any(|name| instances(input.observed, input.state, name).iter().any(Instance::is_running));
    if !runs {
        return false;
    }

    // Its volume may never have a quorum again, so a deletion does not wait beyond the grace period.
    let deadline = input.pod.metadata.deletion_timestamp.as_ref().filter(|_| input.has_only_volume_lease());
    if let Some(deadline) = deadline.filter(|deadline| deadline.0 > input.now) {
        plan.wake_by(deadline.0);
    }

    if input.orphan || deadline.is_some_and(|deadline| deadline.0 <= input.now) {
        match &input.state.removal_error {
            Some(retry) if retry.at > input.now => plan.wake_by(retry.at),
            _ => plan.push(PodAction::RemoveSandbox),
        }
    }

    true
}

/// Whether the pod's resources may be removed. Removal during volume setup would leak them, so it waits, up to a
/// timeout.
fn is_removable(input: &PlanInput<'_>, plan: &mut Plan) -> bool {
    let VolumeState::InProgress { since, .. } = &input.state.volumes else { return true };
    let deadline = saturating_add(*since, VOLUME_SETUP_WAIT_TIMEOUT);
    if deadline > input.now {
        plan.wake_by(deadline);
    }
    deadline <= input.now
}

/// Releases the resources of a stopped pod once the masters have stored its terminal phase. An evicted pod does not wait for
/// that, because the masters may need the disk space that it holds.
fn plan_release(input: &PlanInput<'_>, plan: &mut Plan) {
    // The runtime may have released the pod although a driver has yet to unmount its volumes.
    let retained = input.observed.is_some_and(|pod| !pod.released || input.state.release_error.is_some());
    // A static pod keeps its UID, and the next agent runs it again.
    let has_ended = has_terminal_phase(input) || (is_evicted(input) && !is_static(input.pod));

    if retained
        && has_ended
        && is_removable(input, plan)
        && is_retry_due(input.state.release_error.as_ref(), input, plan)
    {
        plan.push(PodAction::Release);
    }
}

/// Whether the masters have stored a terminal phase for the pod.
pub(super) fn has_terminal_phase(input: &PlanInput<'_>) -> bool {
    input.pod.status.as_ref().is_some_and(is_terminal)
}

fn check_active_deadline(input: &PlanInput<'_>, plan: &mut Plan) -> Option<String> {
    let limit = input.pod.spec.as_ref().and_then(|spec| spec.active_deadline_seconds)?;
    let reported = input.pod.status.as_ref().and_then(|status| status.start_time.as_ref()).map(|time| time.0);
    let start = reported.unwrap_or(input.state.first_seen);
    let at = saturating_add(start, duration_from_secs(limit));
    if at > input.now {
        plan.wake_by(at);
        return None;
    }
    Some("Pod was active on the node longer than the specified deadline".to_owned())
}

fn plan_deletion(input: &PlanInput<'_>, plan: &mut Plan) {
    if input.observed.is_none()
        && input.state.removal_error.is_none()
        && input.state.emitted_events.contains(&sandbox_removed_key())
    {
        match input.state.terminating_since.map(|since| saturating_add(since, MIN_TERMINATING_PERIOD)) {
            Some(shown) if shown > input.now && !input.orphan => plan.wake_by(shown),
            _ => plan.push(PodAction::ReportRemoved),
        }
        return;
    }

    if !stop_all(input, plan, "Stopping container") || !is_removable(input, plan) {
        return;
    }

    match &input.state.removal_error {
        Some(retry) if retry.at > input.now => plan.wake_by(retry.at),
        _ => plan.push(PodAction::RemoveSandbox),
    }
}

/// Key that records that this agent process has removed the pod's sandbox.
pub(crate) fn sandbox_removed_key() -> (String, String, u32) {
    (String::new(), "Removed".to_owned(), 0)
}

fn is_retry_due(retry: Option<&super::Retry>, input: &PlanInput<'_>, plan: &mut Plan) -> bool {
    match retry {
        Some(retry) if retry.at > input.now => {
            plan.wake_by(retry.at);
            false
        }
        _ => true,
    }
}

/// Plans volumes, sandbox, network and containers for a pod that should be running.
fn plan_running(input: &PlanInput<'_>, plan: &mut Plan) {
    let state = input.state;
    let retry = match &state.volumes {
        VolumeState::Failed(retry) => Some(retry),
        _ => None,
    };
    if state.volumes != VolumeState::Ready {
        if !matches!(state.volumes, VolumeState::InProgress { .. }) && is_retry_due(retry, input, plan) {
            plan.push(PodAction::SetUpVolumes);
        }
        // An adopted pod keeps running: its volumes are already mounted.
        if input.observed.is_none() {
            return;
        }
    }

    if input.observed.is_none_or(|pod| !pod.ready) {
        if !input.host_network() && !input.network_ready {
            // No Event while the agent is still starting.
            let report_at = saturating_add(state.first_seen, NETWORK_NOT_READY_EVENT_DELAY);
            if report_at > input.now {
                plan.wake_by(report_at);
            } else if !state.was_emitted("", "NetworkNotReady", 0) {
                emit_event(plan, None, EventMessage::network_not_ready(), 0);
            }
        } else if is_retry_due(state.sandbox_error.as_ref(), input, plan) {
            plan.push(PodAction::CreateSandbox);
        }
        return;
    }

    resize::plan(input, plan);

    let unattached = !state.attached && !input.host_network() && input.network_ready;
    if unattached && is_retry_due(state.network_error.as_ref(), input, plan) {
        plan.push(PodAction::AttachNetwork);
    }

    let has_network =
        input.host_network() || (state.attached && input.observed.is_some_and(|pod| !pod.addresses.is_empty()));
    plan_containers(input, plan, has_network);
}

/// Kills the instances that predate a `RestartAllContainers` restart. Returns true if none is running.
fn stop_for_restart_all(input: &PlanInput<'_>, plan: &mut Plan, reset: RestartAll) -> bool {
    let mut all_stopped = true;
    for (_, container) in Containers::iter(input.pod).filter(|(kind, _)| *kind != ContainerKind::Ephemeral) {
        let name = &container.name;
        for run in
            instances(input.observed, input.state, name).iter().filter(|run| run.is_running() && reset.supersedes(run))
        {
            let message = format!("Container {name} is killed because all containers of the pod are restarting");
            plan_stop(input, plan, name, run, Duration::ZERO, message, StopCause::Replaced);
            all_stopped = false;
        }
    }

    all_stopped
}

fn plan_containers(input: &PlanInput<'_>, plan: &mut Plan, has_network: bool) {
    let reset = RestartAll::latest(input);
    if reset.is_some_and(|reset| !stop_for_restart_all(input, plan, reset)) {
        return;
    }

    let counts = |run: &Instance| input.is_in_current_sandbox(run) && reset.is_none_or(|reset| !reset.supersedes(run));
    let mut initialized = true;
    let mut mains = 0;
    let mut finished = 0;
    let mut init_failed = false;
    let mut blocked = Containers::iter(input.pod).any(|(_, container)| {
        let known_instances = instances(input.observed, input.state, &container.name);
        known_instances.first().is_some_and(|run| is_in_post_start(input.state, &container.name, run))
    });

    let later_ran = |name: &str| {
        let after = Containers::iter(input.pod).skip_while(|(_, other)| other.name != name).skip(1);
        after
            .filter(|(kind, _)| *kind != ContainerKind::Ephemeral)
            .any(|(_, other)| instances(input.observed, input.state, &other.name).iter().any(counts))
    };

    for (kind, container) in Containers::iter(input.pod) {
        let name = &container.name;
        let known_instances = instances(input.observed, input.state, name);

        // Keep the instance that triggered `RestartAllContainers`: the restart is derived from it.
        let retained = known_instances.iter().find(|run| restart_all_time(container, run).is_some());
        for old in known_instances.iter().skip(2).filter(|run| run.id.is_some() && Some(*run) != retained) {
            if input.state.was_emitted(name, CONTAINER_REMOVED_KEY, old.attempt) {
                continue;
            }
            plan.push(PodAction::RemoveContainer { container: name.clone(), attempt: old.attempt });
        }

        let next = next_step(input, kind, container, known_instances.first());
        if kind == ContainerKind::Main {
            mains += 1;
            finished += usize::from(matches!(next, NextStep::Succeeded | NextStep::Failed));
        }
        init_failed |= kind == ContainerKind::Init && next == NextStep::Failed;

        if !initialized && kind != ContainerKind::Ephemeral {
            continue;
        }

        // Do not rerun an init container whose record was lost if later containers have run.
        let lost = kind == ContainerKind::Init && known_instances.is_empty() && later_ran(name);
        if !lost {
            plan_container(input, plan, (kind, container), known_instances.first(), &next, has_network && !blocked);
            let is_starting =
                matches!(plan.actions.last(), Some(PodAction::Start { container: starting, .. }) if starting == name);
            blocked |=
                (is_starting && has_post_start_hook(container)) || blocks_later_containers(input, kind, name, &next);
        }

        initialized = match (kind, &next) {
            _ if lost => true,
            (ContainerKind::Ephemeral, _) => initialized,
            (ContainerKind::Main, _) | (ContainerKind::Init, NextStep::Succeeded) => true,
            (ContainerKind::Init, _) => false,
            (ContainerKind::Sidecar, NextStep::Running) => {
                is_started(input, container, known_instances.first()) || later_ran(name)
            }
            (ContainerKind::Sidecar, _) => later_ran(name),
        };
    }

    if init_failed || (mains > 0 && mains == finished) {
        // The pod's work is finished, so stop the sidecars.
        plan.actions.retain(|action| !matches!(action, PodAction::Start { .. } | PodAction::EnsureImage { .. }));
        stop_all(input, plan, "Stopping container");
    }
}

/// Whether the instance's `postStart` hook has not succeeded yet. Meanwhile the kubelet starts no other container of
/// the pod and reports the instance as not started.
pub(crate) fn is_in_post_start(state: &PodWorkerState, name: &str, run: &Instance) -> bool {
    run.is_running() && state.container(name).is_some_and(|state| state.pending_post_start == Some(run.attempt))
}

/// Whether the container will start once its image is present, so later ones must wait. A container whose pull has
/// failed blocks none.
fn blocks_later_containers(input: &PlanInput<'_>, kind: ContainerKind, name: &str, next: &NextStep) -> bool {
    let image_pending = matches!(input.state.images.get(name), None | Some(ImageState::InProgress));
    kind != ContainerKind::Ephemeral
        && matches!(next, NextStep::Start(_))
        && image_pending
        && !input.state.pull_errors.contains_key(name)
}

fn has_post_start_hook(container: &Container) -> bool {
    container.lifecycle.as_ref().is_some_and(|lifecycle| lifecycle.post_start.is_some())
}

/// Whether the startup probe lets the container count as started.
pub(super) fn is_started(input: &PlanInput<'_>, container: &Container, run: Option<&Instance>) -> bool {
    let Some(run) = run.filter(|run| run.is_running() && !is_in_post_start(input.state, &container.name, run)) else {
        return false;
    };
    container.startup_probe.is_none()
        || input.state.container(&container.name).is_some_and(|state| state.started == Some(run.attempt))
}

/// Whether the instance runs a different image than the spec now names.
fn has_outdated_image(kind: ContainerKind, container: &Container, run: &Instance) -> bool {
    let requested = container.image.as_deref().unwrap_or_default();
    kind != ContainerKind::Init && !run.image.is_empty() && run.image != requested
}

fn plan_container(
    input: &PlanInput<'_>,
    plan: &mut Plan,
    (kind, container): (ContainerKind, &Container),
    run: Option<&Instance>,
    next: &NextStep,
    has_network: bool,
) {
    let name = &container.name;
    let container_state = input.state.container(name);

    match next {
        NextStep::Succeeded | NextStep::Failed => {}
        NextStep::Running => {
            let unhealthy = container_state.and_then(|container_state| container_state.unhealthy.as_ref());
            if let Some(run) = run.filter(|run| has_outdated_image(kind, container, run)) {
                let message = format!("Container {name} definition changed, will be restarted");
                plan_stop(input, plan, name, run, grace_period(input), message, StopCause::Replaced);
            } else if let Some(run) = run.filter(|_| resize::requires_restart(input, kind, container)) {
                let message = format!("Container {name} resize requires restart");
                plan_stop(input, plan, name, run, grace_period(input), message, StopCause::Replaced);
            } else if let (Some(run), Some((attempt, message, probe_grace))) = (run, unhealthy)
                && *attempt == run.attempt
            {
                let grace = probe_grace.unwrap_or_else(|| grace_period(input));
                plan_stop(input, plan, name, run, grace, message.clone(), StopCause::Unhealthy);
            }
        }
        NextStep::BackOff { at, .. } => {
            plan.wake_by(*at);
            let attempt = run.map_or(0, |run| run.attempt);
            if !input.state.was_emitted(name, "BackOff", attempt) {
                let message = EventMessage::back_off(name, &full_name(input.pod));
                emit_event(plan, Some(name), message, attempt);
            }
        }
        NextStep::Start(attempt) => plan_start(input, plan, container, *attempt, has_network),
    }
}

fn plan_start(input: &PlanInput<'_>, plan: &mut Plan, container: &Container, attempt: u32, has_network: bool) {
    let name = &container.name;

    match input.state.images.get(name) {
        Some(ImageState::InProgress) => {}
        Some(ImageState::Failed(retry)) if retry.at > input.now => {
            plan.wake_by(retry.at);
            let shown = saturating_add(retry.failed_at, pull_error_period(retry.failures));
            if shown > input.now {
                plan.wake_by(shown);
            } else if retry.reason == "ErrImagePull" && !input.state.was_emitted(name, "PullBackOff", retry.failures) {
                let message = EventMessage::pull_back_off(container.image.as_deref().unwrap_or_default());
                let event = PodEvent { container: Some(name.clone()), message };
                let key = (name.clone(), "PullBackOff".to_owned(), retry.failures);
                plan.push(PodAction::EmitEvent { event, key });
            }
        }
        Some(ImageState::Present(_)) if input.is_frozen() => {}
        Some(ImageState::Present(_)) => {
            let create_error = input.state.container(name).and_then(|state| state.create_error.as_ref());
            if has_network && input.state.volumes == VolumeState::Ready && is_retry_due(create_error, input, plan) {
                plan.push(PodAction::Start { container: name.clone(), attempt });
            }
        }
        None | Some(ImageState::Failed(_)) => plan.push(PodAction::EnsureImage { container: name.clone() }),
    }
}

pub(super) fn emit_event(plan: &mut Plan, container: Option<&str>, message: EventMessage, number: u32) {
    let key = (container.unwrap_or_default().to_owned(), message.reason.to_string(), number);
    let event = PodEvent { container: container.map(str::to_owned), message };
    plan.push(PodAction::EmitEvent { event, key });
}

/// `name_namespace(uid)`, the kubelet's format for pods in messages.
pub(super) fn full_name(pod: &k8s_openapi::api::core::v1::Pod) -> String {
    let metadata = &pod.metadata;
    let part = |part: &Option<String>| part.clone().unwrap_or_default();
    format!("{}_{}({})", part(&metadata.name), part(&metadata.namespace), part(&metadata.uid))
}
