//! Computes a container's entry in `status.containerStatuses`.

use super::next_step::{NextStep, next_step};
use super::planner::{full_name, is_in_post_start, is_started};
use super::replacement::keeps_readiness;
use super::restart::RestartAll;
use super::{ImageState, Instance, InstanceState, PlanInput, VolumeState, instances, pull_error_period, resize};
use k8s_openapi::api::core::v1::{
    Container, ContainerState, ContainerStateRunning, ContainerStateTerminated, ContainerStateWaiting, ContainerStatus,
    ContainerUser, LinuxContainerUser, Pod, ResourceRequirements, VolumeMount, VolumeMountStatus,
};
use raftsman_node_objects::pod::{ContainerKind, Containers};
use raftsman_node_objects::time::{saturating_add, to_meta_time};
use raftsman_node_volumes::is_recursive_read_only;

/// Size limit of all termination messages of a pod. Its containers get equal shares.
const MAX_POD_MESSAGE_BYTES: usize = 12 * 1024;

fn container_id(run: &Instance) -> Option<String> {
    run.id.as_ref().map(|id| format!("raftsman://{id}"))
}

fn user(run: &Instance) -> Option<ContainerUser> {
    let user = run.user.as_ref()?;
    let groups: Vec<i64> = user.groups.iter().copied().map(i64::from).collect();
    let supplemental_groups = Some(groups).filter(|groups| !groups.is_empty());
    Some(ContainerUser {
        linux: Some(LinuxContainerUser { uid: user.uid.into(), gid: user.gid.into(), supplemental_groups }),
    })
}

fn volume_mount(mount: &VolumeMount) -> VolumeMountStatus {
    let read_only = mount.read_only.filter(|read_only| *read_only);
    let recursion = if is_recursive_read_only(mount) { "Enabled" } else { "Disabled" };

    VolumeMountStatus {
        name: mount.name.clone(),
        mount_path: mount.mount_path.clone(),
        read_only,
        recursive_read_only: read_only.map(|_| recursion.to_owned()),
        ..VolumeMountStatus::default()
    }
}

/// The beginning of a termination message that fits a container's share.
fn truncate_message(pod: &Pod, message: &str) -> String {
    let share = MAX_POD_MESSAGE_BYTES / Containers::iter(pod).count().max(1);
    let characters = message.char_indices().take_while(|(start, character)| start + character.len_utf8() <= share);

    characters.map(|(_, character)| character).collect()
}

fn terminated(pod: &Pod, run: &Instance) -> Option<ContainerState> {
    let InstanceState::Exited { started, finished, code, signal, reason, message } = &run.state else {
        return None;
    };
    Some(ContainerState {
        terminated: Some(ContainerStateTerminated {
            container_id: container_id(run),
            exit_code: *code,
            finished_at: Some(to_meta_time(*finished)),
            message: (!message.is_empty()).then(|| truncate_message(pod, message)),
            reason: Some((*reason).to_owned()),
            signal: signal.filter(|signal| *signal != 0),
            started_at: started.map(to_meta_time),
        }),
        ..ContainerState::default()
    })
}

fn waiting(reason: &str, message: Option<String>) -> ContainerState {
    ContainerState {
        waiting: Some(ContainerStateWaiting { reason: Some(reason.to_owned()), message }),
        ..ContainerState::default()
    }
}

/// The Waiting state of a container that is due to start but has not.
fn waiting_to_start(input: &PlanInput<'_>, container: &Container) -> ContainerState {
    if let Some(ImageState::Failed(retry)) = input.state.images.get(&container.name) {
        let shows_error = saturating_add(retry.failed_at, pull_error_period(retry.failures)) > input.now;
        if retry.reason == "ErrImagePull" && !shows_error {
            let image = container.image.as_deref().unwrap_or_default();
            let text = format!("Back-off pulling image \"{image}\": ErrImagePull: {}", retry.message);
            return waiting("ImagePullBackOff", Some(text));
        }
        return waiting(&retry.reason, Some(retry.message.clone()));
    }

    if let Some(retry) = input.state.container(&container.name).and_then(|state| state.create_error.as_ref()) {
        return waiting(&retry.reason, Some(retry.message.clone()));
    }

    not_started(input)
}

/// The Waiting state of a container whose newest instance, `run`, has exited. `None` if it is reported as Terminated.
fn waiting_to_restart(
    input: &PlanInput<'_>,
    kind: ContainerKind,
    container: &Container,
    run: &Instance,
    next: &NextStep,
    terminating: bool,
) -> Option<ContainerState> {
    match next {
        NextStep::BackOff { delay, .. } if !terminating => {
            let name = &container.name;
            let pod = full_name(input.pod);
            let delay = format_go_duration(delay.as_secs());

            let text = format!("back-off {delay} restarting failed container={name} pod={pod}");
            Some(waiting("CrashLoopBackOff", Some(text)))
        }
        NextStep::Start(_) if !terminating && is_start_blocked(input, container) => {
            Some(waiting_to_start(input, container))
        }
        NextStep::Start(_)
            if kind != ContainerKind::Ephemeral
                && RestartAll::latest(input).is_some_and(|reset| reset.supersedes(run)) =>
        {
            let text = "The container is removed because RestartAllContainers in place";
            Some(waiting("RestartingAllContainers", Some(text.to_owned())))
        }
        _ => None,
    }
}

/// The kubelet's Waiting reason for a container that has not started. In a pod with init containers, all containers
/// show `PodInitializing`.
fn not_started(input: &PlanInput<'_>) -> ContainerState {
    let init = input.pod.spec.as_ref().and_then(|spec| spec.init_containers.as_deref()).unwrap_or_default();
    waiting(if init.is_empty() { "ContainerCreating" } else { "PodInitializing" }, None)
}

/// A container's status together with its kind and next step.
pub(super) struct ContainerSummary {
    pub kind: ContainerKind,
    pub next: NextStep,
    pub status: ContainerStatus,
}

impl ContainerSummary {
    /// Whether an init container has completed or a sidecar has started.
    pub fn is_initialized(&self) -> bool {
        match self.kind {
            ContainerKind::Init => self.next == NextStep::Succeeded,
            ContainerKind::Sidecar => self.status.started == Some(true),
            ContainerKind::Main | ContainerKind::Ephemeral => true,
        }
    }

    /// Whether the container has run, or has failed to start.
    pub fn was_attempted(&self) -> bool {
        self.status.container_id.is_some() || self.is_terminated()
    }

    pub fn is_terminated(&self) -> bool {
        self.status.state.as_ref().is_some_and(|state| state.terminated.is_some())
    }
}

/// Computes one container's status. `terminating`: the container will not run again.
pub(super) fn container_status(
    input: &PlanInput<'_>,
    kind: ContainerKind,
    container: &Container,
    terminating: bool,
) -> ContainerSummary {
    let name = &container.name;
    let known = instances(input.observed, input.state, name);
    let newest = known.first();
    let next = next_step(input, kind, container, newest);
    let mut last = known.get(1);

    // Until its `postStart` hook finishes, the container is reported as it was before this instance.
    let in_post_start = newest.is_some_and(|run| is_in_post_start(input.state, name, run));
    let state = match newest {
        Some(_) if in_post_start => not_started(input),
        Some(run) if run.is_running() => {
            let InstanceState::Running { since } = run.state else {
                return unknown(kind, next, container);
            };
            let running = Some(ContainerStateRunning { started_at: Some(to_meta_time(since)) });
            ContainerState { running, ..ContainerState::default() }
        }
        Some(run) if run.exit_code().is_some() => {
            match waiting_to_restart(input, kind, container, run, &next, terminating) {
                Some(state) => {
                    last = newest;
                    state
                }
                None => terminated(input.pod, run).unwrap_or_default(),
            }
        }
        _ if terminating && input.state.terminal.is_none() && newest.is_none() => not_started(input),
        _ => waiting_to_start(input, container),
    };

    let newest_running = newest.filter(|run| run.is_running());
    let started = is_started(input, container, newest);
    let ready = match kind {
        ContainerKind::Init => next == NextStep::Succeeded,
        ContainerKind::Ephemeral => false,
        _ => newest_running.is_some() && started && is_ready(input, container, newest_running),
    };

    // Report the newest instance's ID or, while that instance is not shown yet, the previous one's.
    let shown = newest.filter(|_| !in_post_start).or(last);
    let image = shown
        .and_then(|run| input.state.container(name)?.images.get(&run.attempt).cloned())
        .or_else(|| container.image.clone());

    let resources = (kind != ContainerKind::Ephemeral)
        .then(|| resize::actual_resources(input, kind, container, last_reported_resources(input, name)));
    let volume_mounts: Vec<_> = container.volume_mounts.iter().flatten().map(volume_mount).collect();

    let status = ContainerStatus {
        allocated_resources: container.resources.as_ref().and_then(|resources| resources.requests.clone()),
        resources,
        container_id: shown.and_then(container_id),
        image: image.unwrap_or_default(),
        image_id: shown.and_then(|run| run.image_id.clone()).unwrap_or_default(),
        last_state: last.and_then(|run| terminated(input.pod, run)),
        name: name.clone(),
        ready,
        restart_count: shown.map_or(0, |run| i32::try_from(run.attempt).unwrap_or(i32::MAX)),
        started: match kind {
            ContainerKind::Init => Some(newest_running.is_some()),
            ContainerKind::Sidecar | ContainerKind::Main => Some(started),
            ContainerKind::Ephemeral => None,
        },
        state: Some(state),
        user: shown.and_then(user),
        volume_mounts: Some(volume_mounts).filter(|mounts| !mounts.is_empty()),
        ..ContainerStatus::default()
    };

    ContainerSummary { kind, next, status }
}

/// The resources last reported in the container's status.
fn last_reported_resources<'a>(input: &PlanInput<'a>, name: &str) -> Option<&'a ResourceRequirements> {
    let reported = input.state.status.as_ref().or(input.pod.status.as_ref())?;
    let mut all = reported.init_container_statuses.iter().chain(&reported.container_statuses).flatten();
    all.find(|status| status.name == name)?.resources.as_ref()
}

/// An exited container is reported as Terminated unless something blocks its restart.
fn is_start_blocked(input: &PlanInput<'_>, container: &Container) -> bool {
    matches!(input.state.images.get(&container.name), Some(ImageState::Failed(_)))
        || input.state.container(&container.name).is_some_and(|state| state.create_error.is_some())
        || matches!(input.state.volumes, VolumeState::Failed(_) | VolumeState::InProgress { last: Some(_), .. })
}

fn is_ready(input: &PlanInput<'_>, container: &Container, run: Option<&Instance>) -> bool {
    // A container whose process is gone counts as running until its exit is recorded. After a machine crash, that
    // requires a new supervisor.
    let mut recorded = input.observed.iter().flat_map(|pod| &pod.containers);
    let is_gone =
        recorded.any(|instance| instance.pid.is_none() && run.is_some_and(|run| run.id.as_ref() == Some(&instance.id)));
    if is_gone && !run.is_some_and(|run| keeps_readiness(input, &container.name, run.attempt)) {
        return false;
    }

    if container.readiness_probe.is_none() {
        return true;
    }

    let probe_result = input.state.container(&container.name).and_then(|state| state.ready);
    probe_result.is_some_and(|(attempt, ready)| ready && run.is_some_and(|run| run.attempt == attempt))
}

fn unknown(kind: ContainerKind, next: NextStep, container: &Container) -> ContainerSummary {
    let status = ContainerStatus { name: container.name.clone(), ..ContainerStatus::default() };
    ContainerSummary { kind, next, status }
}

/// Formats a duration as Go does: `10s`, `2m40s`, `5m0s`.
fn format_go_duration(seconds: u64) -> String {
    if seconds < 60 { format!("{seconds}s") } else { format!("{}m{}s", seconds / 60, seconds % 60) }
}
