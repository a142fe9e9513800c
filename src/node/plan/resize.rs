//! Limits of containers that run, brought to what their pod has been given since they began.

use super::container::{Containers, Kind};
use super::planner::announce;
use super::{Input, Message, Pending, Plan, PodAction};
use crate::spec::resources;
use k8s_openapi::api::core::v1::{Container, PodCondition, ResourceRequirements};
use raftsman_runtime::border::{ContainerPhase, ContainerStatus, Limits, PodSize, Resize};
use std::collections::BTreeMap;

/// How a container gets what it has been given.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Change {
    /// It has that.
    Done,
    /// By these limits, while it runs.
    Limits(Limits),
    /// With its next run (`resizePolicy`).
    Restart,
}

/// The container's run that goes on.
fn running<'a>(input: &Input<'a>, name: &str) -> Option<&'a ContainerStatus> {
    let all = input.observed?.containers.iter().filter(|run| run.name == name);
    all.filter(|run| matches!(run.phase, ContainerPhase::Running { .. })).max_by_key(|run| run.attempt)
}

fn change(input: &Input<'_>, kind: Kind, container: &Container) -> Change {
    let Some(run) = running(input, &container.name).filter(|_| kind != Kind::Ephemeral) else {
        return Change::Done;
    };
    let (now, asked) = (&run.limits, resources::limits(input.pod, container, 0));
    // Every container has shares: without them nothing is known of its limits.
    if now.cpu_shares.is_none() {
        return Change::Done;
    }
    let processor = (now.cpu_shares, now.cpu_quota) != (asked.cpu_shares, asked.cpu_quota);
    let told = now.memory_request.is_some() && now.memory_request != asked.memory_request;
    let memory = now.memory != asked.memory || told;
    let restarts = |resource: &str| {
        let mut policies = container.resize_policy.iter().flatten();
        policies.any(|policy| policy.resource_name == resource && policy.restart_policy == "RestartContainer")
    };
    match () {
        () if !processor && !memory => Change::Done,
        // An init container that is stopped has failed.
        () if kind != Kind::Init && (processor && restarts("cpu") || memory && restarts("memory")) => Change::Restart,
        () => Change::Limits(Limits { oom_score_adj: now.oom_score_adj, pids: now.pids, ..asked }),
    }
}

/// The container gets what it has been given with its next run only.
pub(super) fn restarts(input: &Input<'_>, kind: Kind, container: &Container) -> bool {
    change(input, kind, container) == Change::Restart
}

/// What is to change in place.
fn due(input: &Input<'_>) -> Option<Resize> {
    let (mut containers, mut restarts) = (BTreeMap::new(), false);
    for (kind, container) in Containers::of(input.pod) {
        match change(input, kind, container) {
            Change::Done => {}
            Change::Restart => restarts = true,
            Change::Limits(limits) => drop(containers.insert(container.name.clone(), limits)),
        }
    }
    let now = input.observed?.spec.size();
    let (cpu_shares, cpu_quota, memory) = resources::pod_limits(input.pod);
    let asked = PodSize { cpu_shares, cpu_quota, memory };
    // What is still to end has as much as before.
    let pod = if restarts { now.around(asked) } else { asked };
    let known = now.cpu_shares.is_some();
    (known && pod != now || !containers.is_empty()).then_some(Resize { pod, containers })
}

fn in_progress(input: &Input<'_>) -> bool {
    due(input).is_some() || Containers::of(input.pod).any(|(kind, container)| restarts(input, kind, container))
}

/// Gives the pod what it has been given, and tells of it.
pub(super) fn plan(input: &Input<'_>, plan: &mut Plan) {
    let resizing = &input.memory.resizing;
    let number = |generation: i64| u32::try_from(generation).unwrap_or(u32::MAX);
    let generation = input.pod.metadata.generation.unwrap_or(0);
    let once = |plan: &mut Plan, message: Message, generation: i64| {
        if !input.memory.was_announced("", &message.reason, number(generation)) {
            announce(plan, None, message, number(generation));
        }
    };
    if let Some(Pending { reason, asked, .. }) = &resizing.pending {
        once(plan, Message::resize_pending(reason, asked), generation);
    }
    if let Some((generation, given)) = &resizing.given {
        once(plan, Message::resize_started(given), *generation);
        if !in_progress(input) && input.memory.resize.is_none() {
            once(plan, Message::resize_completed(given), *generation);
        }
    }
    match (due(input), &input.memory.resize) {
        (Some(_), Some(retry)) if retry.at > input.now => plan.wake(retry.at),
        (Some(resize), _) => plan.act(PodAction::Resize(resize)),
        (None, _) => {}
    }
}

/// `PodResizePending` and `PodResizeInProgress`, as far as they hold: type, reason and message.
pub(super) fn conditions(input: &Input<'_>) -> Vec<(&'static str, Option<(&'static str, String)>)> {
    let mut holding = Vec::new();
    if let Some(Pending { reason, message, .. }) = &input.memory.resizing.pending {
        holding.push(("PodResizePending", Some((*reason, message.clone()))));
    }
    if in_progress(input) {
        let error = input.memory.resize.as_ref().map(|retry| ("Error", retry.message.clone()));
        holding.push(("PodResizeInProgress", error));
    }
    holding
}

/// What the container has: what it was given, or, until its limits follow, what it had before.
pub(super) fn resources_of(
    input: &Input<'_>,
    kind: Kind,
    container: &Container,
    before: Option<&ResourceRequirements>,
) -> ResourceRequirements {
    let given = container.resources.clone().unwrap_or_default();
    match before {
        Some(before) if change(input, kind, container) != Change::Done => before.clone(),
        _ => given,
    }
}

/// The conditions that are there only while they hold.
pub fn comes_and_goes(condition: &PodCondition) -> bool {
    raftsman_api::pod::RESIZE_CONDITIONS.contains(&condition.type_.as_str())
}
