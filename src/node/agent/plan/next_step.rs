//! Decides the next step for one container: start, back off, keep running or stay exited.

use super::backoff::{BackoffKey, CRASH_RESET_PERIOD, MAX_CRASH_DELAY, crash_delay};
use super::restart::{RestartAll, restarts_after_failed_probe, should_restart};
use super::{Instance, InstanceState, PlanInput, PodWorkerState, instances};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, Pod};
use raftsman_node_objects::pod::{ContainerKind, Containers};
use raftsman_node_objects::time::saturating_add;
use std::time::Duration;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NextStep {
    /// Start this attempt now.
    Start(u32),
    /// Restart later (CrashLoopBackOff).
    BackOff {
        /// When to restart.
        at: Timestamp,
        /// Total length of the backoff.
        delay: Duration,
    },
    Running,
    /// Exited successfully and will not restart.
    Succeeded,
    /// Exited with an error and will not restart.
    Failed,
}

/// Whether an exited instance ran long enough to reset the backoff.
fn resets_backoff(run: &Instance) -> bool {
    match &run.state {
        InstanceState::Exited { started: Some(started), finished, .. } => {
            saturating_add(*started, CRASH_RESET_PERIOD) <= *finished
        }
        _ => false,
    }
}

/// Consecutive short runs, including the newest instance unless it has yet to start. Runs with another image or
/// other resources do not count, because the change may have removed the cause of the crashes.
pub(crate) fn crash_streak(state: &PodWorkerState, container: &Container, newest: &Instance) -> u32 {
    let state = state.container(&container.name);
    if state.and_then(|state| state.backoff_key.as_ref()).is_some_and(|key| *key != BackoffKey::of(container)) {
        return 0;
    }
    let before = state.map_or(0, |state| state.crash_streak);
    match newest.state {
        InstanceState::Created => before,
        _ if resets_backoff(newest) => 1,
        _ => before.saturating_add(1),
    }
}

/// The first attempt number. A pod that lost its runtime state in a reboot continues from the restart count in its
/// status.
fn first_attempt(pod: &Pod, name: &str) -> u32 {
    let status = pod.status.as_ref();
    let init = status.and_then(|status| status.init_container_statuses.as_deref()).unwrap_or_default();
    let main = status.and_then(|status| status.container_statuses.as_deref()).unwrap_or_default();
    let reported = init.iter().chain(main).find(|status| status.name == name);
    match reported {
        Some(reported) if reported.container_id.as_deref().is_some_and(|id| !id.is_empty()) => {
            u32::try_from(reported.restart_count).unwrap_or(0).saturating_add(1)
        }
        _ => 0,
    }
}

/// Whether the pod's status records an instance of this ephemeral container.
fn ephemeral_has_run(pod: &Pod, name: &str) -> bool {
    let statuses = pod.status.as_ref().and_then(|status| status.ephemeral_container_statuses.as_deref());
    statuses.unwrap_or_default().iter().any(|status| status.name == name && status.container_id.is_some())
}

/// Whether any main container has yet to run or will restart.
fn has_main_work_left(input: &PlanInput<'_>) -> bool {
    let mut mains = Containers::iter(input.pod).filter(|(kind, _)| *kind == ContainerKind::Main);
    mains.any(|(kind, container)| {
        let newest = instances(input.observed, input.state, &container.name).into_iter().next();
        newest.and_then(|run| run.exit_code()).is_none_or(|code| should_restart(input.pod, kind, container, code))
    })
}

/// The next step for a container whose newest instance is `newest`.
pub fn next_step(
    input: &PlanInput<'_>,
    kind: ContainerKind,
    container: &Container,
    newest: Option<&Instance>,
) -> NextStep {
    let Some(run) = newest else {
        if kind == ContainerKind::Ephemeral && ephemeral_has_run(input.pod, &container.name) {
            return NextStep::Succeeded;
        }
        return NextStep::Start(first_attempt(input.pod, &container.name));
    };

    let (code, finished) = match &run.state {
        InstanceState::Created => return NextStep::Start(run.attempt),
        InstanceState::Running { .. } => return NextStep::Running,
        InstanceState::Exited { code, finished, .. } => (*code, *finished),
    };

    if let Some(reset) =
        RestartAll::latest(input).filter(|reset| kind != ContainerKind::Ephemeral && reset.supersedes(run))
    {
        // If the clock goes back, an instance started before the reset time would be reset again.
        return after_back_off(input, container, run, finished, reset.at);
    }

    if input.state.container(&container.name).is_some_and(|state| state.replaced == Some(run.attempt)) {
        return NextStep::Start(run.attempt.saturating_add(1));
    }
    if kind == ContainerKind::Init && code == 0 && !input.is_in_current_sandbox(run) && has_main_work_left(input) {
        return NextStep::Start(run.attempt.saturating_add(1));
    }

    if !should_restart(input.pod, kind, container, code) && !restarts_after_failed_probe(input, container, run) {
        return if code == 0 { NextStep::Succeeded } else { NextStep::Failed };
    }

    after_back_off(input, container, run, finished, finished)
}

fn after_back_off(
    input: &PlanInput<'_>,
    container: &Container,
    run: &Instance,
    finished: Timestamp,
    earliest: Timestamp,
) -> NextStep {
    let delay = crash_delay(crash_streak(input.state, container, run)).min(MAX_CRASH_DELAY);
    let at = saturating_add(finished, delay).max(earliest);
    if at > input.now { NextStep::BackOff { at, delay } } else { NextStep::Start(run.attempt.saturating_add(1)) }
}
