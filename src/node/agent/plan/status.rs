//! Computes the PodStatus that the agent reports, like the kubelet's `generateAPIPodStatus`.

use super::allocation::pod_resources;
use super::conditions::conditions;
use super::container_status::{ContainerSummary, container_status};
use super::phase::phase;
use super::planner::has_terminal_phase;
use super::{PlanInput, instances, resize};
use k8s_openapi::api::core::v1::{ContainerState, ContainerStateTerminated, HostIP, PodIP, PodStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use raftsman_node_objects::pod::{ContainerKind, Containers, is_terminal, resources};
use raftsman_node_objects::time::to_meta_time;

pub fn status(input: &PlanInput<'_>) -> PodStatus {
    // After an agent restart, the stored status stands in for the last computed one.
    let previous = input.state.status.as_ref().or(input.pod.status.as_ref());
    let stopped = !Containers::iter(input.pod).any(|(_, container)| {
        instances(input.observed, input.state, &container.name).iter().any(super::Instance::is_running)
    });
    let finished = input.state.terminal.is_some() || has_terminal_phase(input);
    let terminating = input.is_terminating() || finished;

    let mut summary: Vec<ContainerSummary> = Vec::new();
    for (kind, container) in Containers::iter(input.pod) {
        summary.push(container_status(input, kind, container, terminating));
    }

    // A finished pod that the runtime no longer has keeps its last terminal status.
    if finished
        && input.observed.is_none()
        && let Some(last) = last_terminal_status(input)
    {
        return last.clone();
    }

    let phase = phase(input, &summary, stopped);
    let conditions = conditions(input, &summary, phase, previous);
    let phase = reported_phase(input, phase, previous, stopped);

    let host_ips: Vec<String> = input.host_ips.iter().map(ToString::to_string).collect();
    let pod_ips = pod_ips(input, &host_ips, previous, terminating);
    let started = start_time(input, previous);

    let (reason, message) = match &input.state.terminal {
        Some((reason, message)) => (Some(reason.clone()), Some(message.clone())),
        None if finished => {
            previous.map_or((None, None), |previous| (previous.reason.clone(), previous.message.clone()))
        }
        None => (None, None),
    };

    // A rejected pod reports no container statuses, so that users see the pod's own reason.
    let show_containers = !finished || input.observed.is_some() || summary.iter().any(ContainerSummary::was_attempted);
    if stopped && raftsman_api::pod::is_terminal_phase(phase) {
        terminate_waiting_containers(&mut summary);
    }

    let (mut ephemeral, summary): (Vec<ContainerSummary>, Vec<ContainerSummary>) =
        summary.into_iter().partition(|summary| summary.kind == ContainerKind::Ephemeral);
    let (init, mut main): (Vec<ContainerSummary>, Vec<ContainerSummary>) =
        summary.into_iter().partition(|summary| summary.kind != ContainerKind::Main);
    for list in [&mut main, &mut ephemeral] {
        list.sort_by(|left, right| left.status.name.cmp(&right.status.name));
    }

    let statuses =
        |summary: Vec<ContainerSummary>| summary.into_iter().map(|summary| summary.status).collect::<Vec<_>>();
    let allocated = pod_resources(input.pod);
    // The allocated resources become the actual ones once they are applied.
    let unchanged = previous.and_then(|previous| previous.resources.as_ref()).filter(|_| resize::in_progress(input));

    PodStatus {
        allocated_resources: allocated.as_ref().and_then(|allocated| allocated.requests.clone()),
        resources: unchanged.cloned().or(allocated),
        conditions: Some(conditions),
        container_statuses: show_containers.then(|| statuses(main)),
        ephemeral_container_statuses: Some(statuses(ephemeral)).filter(|all| show_containers && !all.is_empty()),
        host_ip: host_ips.first().cloned(),
        host_ips: Some(host_ips.into_iter().map(|ip| HostIP { ip }).collect()),
        init_container_statuses: Some(statuses(init)).filter(|all| show_containers && !all.is_empty()),
        message,
        observed_generation: input.pod.metadata.generation,
        phase: Some(phase.to_owned()),
        pod_ip: pod_ips.first().map(|first| first.ip.clone()),
        pod_ips: Some(pod_ips).filter(|ips| !ips.is_empty()),
        qos_class: Some(resources::qos_name(resources::qos(input.pod)).to_owned()),
        reason,
        start_time: started,
        ..PodStatus::default()
    }
}

fn last_terminal_status<'a>(input: &PlanInput<'a>) -> Option<&'a PodStatus> {
    let reported = [input.state.status.as_ref(), input.pod.status.as_ref()];
    reported.into_iter().flatten().find(|reported| reported.container_statuses.is_some() && is_terminal(reported))
}

/// A final phase lets controllers replace the pod and the scheduler reuse its resources, so it waits for the last
/// container.
fn reported_phase<'a>(
    input: &PlanInput<'_>,
    phase: &'a str,
    previous: Option<&'a PodStatus>,
    stopped: bool,
) -> &'a str {
    match !stopped && !has_terminal_phase(input) && raftsman_api::pod::is_terminal_phase(phase) {
        true => previous
            .filter(|previous| !is_terminal(previous))
            .and_then(|previous| previous.phase.as_deref())
            .unwrap_or("Running"),
        false => phase,
    }
}

fn pod_ips(input: &PlanInput<'_>, host_ips: &[String], previous: Option<&PodStatus>, terminating: bool) -> Vec<PodIP> {
    let mut pod_ips: Vec<PodIP> = match input.observed {
        Some(_) if input.host_network() => host_ips.iter().map(|ip| PodIP { ip: ip.clone() }).collect(),
        Some(pod) => pod.addresses.iter().map(|ip| PodIP { ip: ip.to_string() }).collect(),
        None => Vec::new(),
    };
    if pod_ips.is_empty() && terminating {
        pod_ips = previous.and_then(|previous| previous.pod_ips.clone()).unwrap_or_default();
    }

    pod_ips
}

fn start_time(input: &PlanInput<'_>, previous: Option<&PodStatus>) -> Option<Time> {
    let known_start = input.pod.status.as_ref().and_then(|status| status.start_time.clone());
    let started = previous.and_then(|previous| previous.start_time.clone()).or(known_start);

    // A pod that awaits its first fencing grant has no start time, so the leader may still reassign it.
    started.or_else(|| (!input.is_frozen()).then(|| to_meta_time(input.state.first_seen)))
}

/// Reports the containers of a finished pod that were due to run as failed, like `TerminatePod` in the kubelet's
/// status_manager.go. Those that never had their turn, because an init container did not complete, keep waiting.
fn terminate_waiting_containers(summary: &mut [ContainerSummary]) {
    let is_init = |container: &ContainerSummary| matches!(container.kind, ContainerKind::Init | ContainerKind::Sidecar);
    let is_main = |container: &ContainerSummary| container.kind == ContainerKind::Main;

    let has_main_run = summary.iter().any(|container| is_main(container) && container.was_attempted());
    let last_init = summary.iter().rfind(|container| is_init(container));
    let is_initialized = has_main_run || last_init.is_none_or(ContainerSummary::is_initialized);
    let last_attempted_init = summary.iter().rposition(|container| is_init(container) && container.was_attempted());

    for (index, container) in summary.iter_mut().enumerate() {
        let was_due = match container.kind {
            ContainerKind::Init | ContainerKind::Sidecar => index <= last_attempted_init.unwrap_or(0),
            ContainerKind::Main => is_initialized,
            ContainerKind::Ephemeral => false,
        };

        if was_due && !container.is_terminated() {
            container.status.state = Some(unknown_termination());
        }
    }
}

fn unknown_termination() -> ContainerState {
    let terminated = ContainerStateTerminated {
        exit_code: 137,
        reason: Some("ContainerStatusUnknown".to_owned()),
        message: Some("The pod ended before the container could start".to_owned()),
        ..ContainerStateTerminated::default()
    };

    ContainerState { terminated: Some(terminated), ..ContainerState::default() }
}
