//! A member's judgement of a copy: whether it is ready, since when, and why not.

use super::template;
use super::work::{State, Work, WorkStatus};
use crate::membership::json_of;
use raftsman_apimachinery::value::At;
use raftsman_apimachinery::{meta, time};
use raftsman_reconciler::Now;
use raftsman_reconciler::objects::PODS;
use raftsman_reconciler::ownership::dependents;
use raftsman_state::View;
use serde_json::Value;
use std::time::Duration;

pub(super) const DEADLINE_EXCEEDED: &str = "ProgressDeadlineExceeded";
pub(super) const UNSCHEDULABLE: &str = "Unschedulable";
const STARTING_REASONS: [&str; 3] = ["", "ContainerCreating", "PodInitializing"];

/// Whether a StatefulSet or DaemonSet has replaced all the pods that its strategy replaces by itself.
pub(super) fn is_updated(live: &Value, updated: i64, desired: i64) -> bool {
    let partition = live.int("spec.updateStrategy.rollingUpdate.partition").unwrap_or(0);

    live.text("spec.updateStrategy.type") == "OnDelete" || updated >= desired - partition
}

/// Records in `status` when the revision arrived, since when it is ready, and since when replicas are missing.
pub(super) fn record_times(status: &mut WorkStatus, work: &Work, live: Option<&Value>, now: &Now) {
    let timestamp = time::format_seconds(now.time);
    let desired = live.and_then(template::replicas).or(work.spec.replicas);
    let ready = status.counts.get("readyReplicas").copied().unwrap_or(0);

    if status.revision != work.spec.revision || status.revision_time.is_none() {
        status.revision.clone_from(&work.spec.revision);
        status.revision_time = Some(timestamp.clone());
        status.ready_time = None;
        status.unready_time = None;
    }

    // A crashing pod is ready for a moment after each restart, which must not complete a rollout's pause.
    if ready < work.count("readyReplicas").min(desired.unwrap_or(0)) {
        status.ready_time = None;
    }

    if desired == Some(0) {
        status.ready_revision.clear();
    } else if status.state == State::Ready {
        status.ready_revision.clone_from(&work.spec.revision);
        status.ready_time.get_or_insert_with(|| timestamp.clone());
    }

    if ready < desired.unwrap_or(0) {
        status.unready_time.get_or_insert(timestamp);
    } else {
        status.unready_time = None;
    }
}

/// Adds the reason to the status of a copy that is not ready. Returns when to look again.
pub(super) fn explain(status: &mut WorkStatus, view: &View, live: &Value, now: &Now) -> Option<Duration> {
    let rejection = meta::condition(live, "ReplicaFailure").map(describe);
    status.message = rejection.or_else(|| first_pod_problem(view, meta::uid(live))).unwrap_or_default();

    let timeout =
        meta::condition(live, "Progressing").filter(|condition| condition.text("reason") == DEADLINE_EXCEEDED)?;

    // After a rollback, the condition is still that of the failed revision until pods make progress.
    let deadline = Duration::from_secs(live.int("spec.progressDeadlineSeconds").unwrap_or(0).unsigned_abs());
    let remaining = deadline.saturating_sub(now.since(time::parse(status.revision_time.as_deref()?)?));
    if !remaining.is_zero() {
        return Some(remaining);
    }

    status.state = State::Failed;
    status.message = format!("{} {}", describe(timeout), status.message).trim_end().to_owned();
    None
}

fn describe(cause: &Value) -> String {
    match cause.text("message") {
        "" => cause.text("reason").to_owned(),
        message => format!("{}: {message}", cause.text("reason")),
    }
}

fn first_pod_problem(view: &View, uid: &str) -> Option<String> {
    let owner = view.by_uid(uid)?;
    let descendants = dependents(view, owner).flat_map(|child| dependents(view, child).chain([child]));
    let mut pods = descendants.filter(|object| object.key.resource == *PODS && !object.meta.deleting);

    pods.find_map(|pod| pod_problem(&json_of(pod)))
}

fn pod_problem(pod: &Value) -> Option<String> {
    let unscheduled = meta::condition(pod, "PodScheduled").filter(|condition| condition.text("status") == "False");

    let containers = pod.list("status.initContainerStatuses").iter().chain(pod.list("status.containerStatuses"));
    let mut waiting = containers.map(|container| container.at("state.waiting"));
    let failing = waiting.find(|state| !STARTING_REASONS.contains(&state.text("reason")));

    let is_running = pod.text("status.phase") == "Running";
    let unready = meta::condition(pod, "Ready").filter(|condition| is_running && condition.text("status") == "False");

    unscheduled.or(failing).or(unready).map(describe)
}
