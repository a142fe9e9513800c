//! Plans how a pod's containers stop: their order, hooks and grace periods.

use super::{Instance, Plan, PlanInput, PodAction, StopCause, instances};
use raftsman_node_objects::pod::{ContainerKind, Containers};
use raftsman_node_objects::time::{duration_from_secs, saturating_add, until};
use std::time::Duration;

/// `status.reason` of an evicted pod.
pub const EVICTED: &str = "Evicted";

const DEFAULT_GRACE_PERIOD_SECONDS: i64 = 30;
/// The kubelet also stops evicted pods almost at once.
const EVICTION_GRACE_PERIOD: Duration = Duration::from_secs(1);
/// A sidecar gets at least this long however long the others took, unless the pod's grace period is shorter.
const MIN_SIDECAR_GRACE_PERIOD: Duration = Duration::from_secs(2);
/// A stop begins slightly after it is planned, so a deadline that is earlier by less than this is not a shorter grace
/// period.
const STOP_TOLERANCE_PERIOD: Duration = Duration::from_secs(1);

pub(super) fn is_evicted(input: &PlanInput<'_>) -> bool {
    input.state.terminal.as_ref().is_some_and(|(reason, _)| reason == EVICTED)
}

pub(super) fn grace_period(input: &PlanInput<'_>) -> Duration {
    let evicted = is_evicted(input);
    let max = input
        .state
        .termination
        .as_ref()
        .map(|termination| termination.grace)
        .or(evicted.then_some(EVICTION_GRACE_PERIOD));
    let grace = requested_grace_period(input);
    max.map_or(grace, |max| grace.min(max))
}

fn requested_grace_period(input: &PlanInput<'_>) -> Duration {
    let metadata = &input.pod.metadata;
    let requested = metadata.deletion_timestamp.as_ref().and(metadata.deletion_grace_period_seconds);
    let from_spec = input.pod.spec.as_ref().and_then(|spec| spec.termination_grace_period_seconds);
    duration_from_secs(requested.or(from_spec).unwrap_or(DEFAULT_GRACE_PERIOD_SECONDS))
}

/// Stops all running containers, sidecars last and in reverse order. Returns true if none is running.
pub(super) fn stop_all(input: &PlanInput<'_>, plan: &mut Plan, prefix: &str) -> bool {
    let mut running: Vec<(ContainerKind, String, Instance)> = Vec::new();
    for (kind, container) in Containers::iter(input.pod) {
        if let Some(run) =
            instances(input.observed, input.state, &container.name).into_iter().find(Instance::is_running)
        {
            running.push((kind, container.name.clone(), run));
        }
    }

    for status in input.observed.iter().flat_map(|pod| &pod.containers) {
        if Containers::find(input.pod, &status.name).is_none() {
            let run = instances(input.observed, input.state, &status.name).into_iter().find(Instance::is_running);
            running.extend(run.map(|run| (ContainerKind::Main, status.name.clone(), run)));
        }
    }

    if running.is_empty() {
        return true;
    }

    let only_sidecars = running.iter().all(|(kind, ..)| *kind == ContainerKind::Sidecar);
    let last = running.len() - 1;
    for (at, (kind, name, run)) in running.iter().enumerate() {
        let grace = match kind {
            ContainerKind::Sidecar if only_sidecars && at == last => remaining_grace_period(input),
            ContainerKind::Sidecar => {
                plan_pre_stop(input, plan, name, run);
                continue;
            }
            _ => grace_period(input),
        };
        plan_stop(input, plan, name, run, grace, format!("{prefix} {name}"), StopCause::PodTermination);
    }

    false
}

/// The hooks of all containers start together: only a sidecar's stop signal waits for its turn.
fn plan_pre_stop(input: &PlanInput<'_>, plan: &mut Plan, name: &str, run: &Instance) {
    let hook = Containers::find(input.pod, name).and_then(|(_, spec)| spec.lifecycle.as_ref()?.pre_stop.as_ref());
    let started = input.state.container(name).and_then(|container| container.pre_stop_started);
    let timeout = remaining_grace_period(input);

    if hook.is_some() && started != Some(run.attempt) && !timeout.is_zero() {
        plan.push(PodAction::RunPreStop { container: name.to_owned(), attempt: run.attempt, timeout });
    }
}

/// All containers share one grace period; the last sidecar still gets a minimum.
fn remaining_grace_period(input: &PlanInput<'_>) -> Duration {
    let grace = grace_period(input);
    let spent = input.state.terminating_since.map_or(Duration::ZERO, |since| until(input.now, since));
    grace.saturating_sub(spent).max(MIN_SIDECAR_GRACE_PERIOD.min(grace))
}

/// Stops an instance, unless a stop with an equal or earlier deadline is in progress.
pub(super) fn plan_stop(
    input: &PlanInput<'_>,
    plan: &mut Plan,
    name: &str,
    run: &Instance,
    grace: Duration,
    message: String,
    cause: StopCause,
) {
    let kill_at = saturating_add(input.now, grace);
    let in_progress = input.state.container(name).and_then(|container| container.stop.as_ref());
    let in_progress = in_progress.is_some_and(|stop| {
        stop.attempt == run.attempt && stop.kill_at <= saturating_add(kill_at, STOP_TOLERANCE_PERIOD)
    });

    if !in_progress {
        plan.push(PodAction::Stop { container: name.to_owned(), attempt: run.attempt, grace, message, cause });
    }
}
