//! The status of a Deployment.
//!
//! Mirrors Kubernetes' `pkg/controller/deployment/sync.go` and `progress.go`.

use super::conditions::{self, NEW_AVAILABLE, PROGRESSING, TIMED_OUT};
use super::{OwnedReplicaSets, SyncContext, limits};
use crate::pod_counts::saturating_i32;
use k8s_openapi::api::apps::v1::{DeploymentCondition, DeploymentStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use raftsman_reconciler::{Action, patch};
use raftsman_resources::kind::Subresource;
use std::time::Duration;

const AVAILABLE: &str = "Available";

fn non_zero(count: i64) -> Option<i32> {
    (count != 0).then_some(saturating_i32(count))
}

/// Computes the counts and `Available`; keeps the other conditions.
fn calculate(ctx: &SyncContext<'_>, all: &OwnedReplicaSets) -> DeploymentStatus {
    let old = ctx.deployment.status.clone().unwrap_or_default();
    let available = all.sum(|set| set.pods.available);
    let mut status = DeploymentStatus {
        observed_generation: ctx.deployment.metadata.generation,
        replicas: non_zero(all.sum(|set| set.pods.active)),
        updated_replicas: non_zero(all.new.as_ref().map_or(0, |new| new.pods.active)),
        ready_replicas: non_zero(all.sum(|set| set.pods.ready)),
        available_replicas: non_zero(available),
        unavailable_replicas: non_zero((all.replicas() - available).max(0)),
        terminating_replicas: Some(saturating_i32(all.sum(|set| set.pods.terminating))),
        collision_count: old.collision_count,
        conditions: old.conditions,
    };

    let (value, reason, message) = if available >= ctx.replicas() - limits::unavailable(ctx.spec) {
        ("True", "MinimumReplicasAvailable", "Deployment has minimum availability.")
    } else {
        ("False", "MinimumReplicasUnavailable", "Deployment does not have minimum availability.")
    };
    conditions::set(&mut status, AVAILABLE, value, reason, message.to_owned(), Time(ctx.now.time));
    status
}

/// Every pod is of the new template and available, and there are no others.
fn complete(ctx: &SyncContext<'_>, status: &DeploymentStatus) -> bool {
    let desired = non_zero(ctx.replicas());
    status.updated_replicas == desired
        && status.replicas == desired
        && status.available_replicas == desired
        && status.observed_generation >= ctx.deployment.metadata.generation
}

pub(super) fn is_complete(ctx: &SyncContext<'_>, all: &OwnedReplicaSets) -> bool {
    complete(ctx, &ctx.deployment.status.clone().unwrap_or_default()) && complete(ctx, &calculate(ctx, all))
}

/// Updates the counts and `Available`.
pub(super) fn sync(ctx: &mut SyncContext<'_>, all: &OwnedReplicaSets) {
    if !has_planned_write(ctx) {
        let status = calculate(ctx, all);
        write(ctx, &status);
    }
}

/// Like [`sync`], and also updates the rollout's conditions.
pub(super) fn sync_with_progress(ctx: &mut SyncContext<'_>, all: &OwnedReplicaSets) {
    if !has_planned_write(ctx) {
        let mut status = calculate(ctx, all);
        update_progress(ctx, all, &mut status);
        write(ctx, &status);
    }
}

/// Whether an earlier step of this plan writes the status. Its condition must not be overwritten.
fn has_planned_write(ctx: &SyncContext<'_>) -> bool {
    let is_status_patch =
        |action: &Action| matches!(action, Action::Patch { subresource: Some(Subresource::Status), .. });

    ctx.plan.actions().any(|action| is_status_patch(action) && *action.key() == ctx.subject.object.key)
}

/// Patches the status if it has changed, or defers that while only the counts are moving.
fn write(ctx: &mut SyncContext<'_>, status: &DeploymentStatus) {
    let Some(patch) = patch::status(&ctx.deployment.status, status) else { return };

    // Clients wait for these fields, so their changes are written immediately.
    let old = ctx.deployment.status.clone().unwrap_or_default();
    let summary = |status: &DeploymentStatus| {
        let all = [AVAILABLE, PROGRESSING].map(|kind| {
            conditions::get(status, kind).map(|condition| (condition.status.clone(), condition.reason.clone()))
        });
        (status.observed_generation, all)
    };

    match ctx.now.status_delay(complete(ctx, status) || summary(&old) != summary(status)) {
        Duration::ZERO => {
            let patch = ctx.patch_status(patch);
            ctx.plan.push(patch);
        }
        wait => ctx.plan.requeue(wait),
    }
}

fn update_progress(ctx: &mut SyncContext<'_>, all: &OwnedReplicaSets, status: &mut DeploymentStatus) {
    let time = Time(ctx.now.time);
    let old = ctx.deployment.status.clone().unwrap_or_default();
    let current = conditions::get(&old, PROGRESSING).cloned();
    if !conditions::has_deadline(ctx) {
        conditions::remove(status, PROGRESSING);
    }

    let was_complete = current.as_ref().is_some_and(|current| current.reason.as_deref() == Some(NEW_AVAILABLE));
    let settled = was_complete && status.replicas == status.updated_replicas;
    // This starts the deadline. With `Recreate`, the counts look settled again as soon as the old pods terminate.
    let returns_to_earlier_set = was_complete && !settled && all.new.is_some();

    if conditions::has_deadline(ctx) && !settled {
        let subject = match &all.new {
            Some(new) => format!("ReplicaSet \"{}\"", new.name()),
            None => format!("Deployment \"{}\"", ctx.subject.object.key.name()),
        };
        if complete(ctx, status) {
            let message = format!("{subject} has successfully progressed.");
            conditions::set(status, PROGRESSING, "True", NEW_AVAILABLE, message, time);
        } else if returns_to_earlier_set || progressed(&old, status) {
            let since = current.as_ref().filter(|current| current.status == "True");
            let since = since.and_then(|current| current.last_transition_time.clone());
            conditions::remove(status, PROGRESSING);
            status.conditions.get_or_insert_default().push(DeploymentCondition {
                type_: PROGRESSING.to_owned(),
                status: "True".to_owned(),
                reason: Some("ReplicaSetUpdated".to_owned()),
                message: Some(format!("{subject} is progressing.")),
                last_transition_time: Some(since.unwrap_or_else(|| time.clone())),
                last_update_time: Some(time),
            });
        } else {
            match time_to_deadline(ctx, current.as_ref()) {
                Some(Duration::ZERO) => {
                    let message = format!("{subject} has timed out progressing.");
                    conditions::set(status, PROGRESSING, "False", TIMED_OUT, message, time);
                }
                Some(left) => ctx.plan.requeue(left),
                None => {}
            }
        }
    }

    copy_replica_failure(all, status);
    if status.conditions.as_ref().is_some_and(Vec::is_empty) {
        status.conditions = None;
    }
}

/// Whether the rollout has made progress since the last status.
fn progressed(old: &DeploymentStatus, new: &DeploymentStatus) -> bool {
    let count = |count: Option<i32>| i64::from(count.unwrap_or(0));
    let outdated = |status: &DeploymentStatus| count(status.replicas) - count(status.updated_replicas);
    count(new.updated_replicas) > count(old.updated_replicas)
        || outdated(new) < outdated(old)
        || count(new.ready_replicas) > count(old.ready_replicas)
        || count(new.available_replicas) > count(old.available_replicas)
}

/// Time until the progress deadline; zero when it has passed, `None` if it does not run.
fn time_to_deadline(ctx: &SyncContext<'_>, current: Option<&DeploymentCondition>) -> Option<Duration> {
    let current = current?;
    if current.reason.as_deref() == Some(TIMED_OUT) {
        return Some(Duration::ZERO);
    }
    if matches!(current.reason.as_deref(), Some(NEW_AVAILABLE | "DeploymentPaused")) {
        return None;
    }
    let since = current.last_update_time.as_ref()?.0;
    let deadline = Duration::from_secs(ctx.spec.progress_deadline_seconds?.max(0).unsigned_abs().into());
    Some(deadline.saturating_sub(ctx.now.since(since)))
}

/// Copies a ReplicaSet's `ReplicaFailure` condition to the Deployment.
fn copy_replica_failure(all: &OwnedReplicaSets, status: &mut DeploymentStatus) {
    let failed = all.all().find_map(|set| {
        let status = set.typed.status.as_ref()?;
        status.conditions.iter().flatten().find(|condition| condition.type_ == "ReplicaFailure").cloned()
    });

    match failed {
        None => conditions::remove(status, "ReplicaFailure"),
        Some(failed) => {
            let same = |old: &&DeploymentCondition| old.reason == failed.reason && old.message == failed.message;
            if conditions::get(status, "ReplicaFailure").filter(same).is_none() {
                conditions::remove(status, "ReplicaFailure");
                status.conditions.get_or_insert_default().push(DeploymentCondition {
                    type_: failed.type_,
                    status: failed.status,
                    reason: failed.reason,
                    message: failed.message,
                    last_update_time: failed.last_transition_time.clone(),
                    last_transition_time: failed.last_transition_time,
                });
            }
        }
    }
}
