//! Deployment conditions, and the `Progressing` updates of individual rollout steps.

use super::SyncContext;
use k8s_openapi::api::apps::v1::{DeploymentCondition, DeploymentStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use raftsman_apimachinery::conditions;
use raftsman_reconciler::{Action, patch};

pub(super) const PROGRESSING: &str = "Progressing";
pub(super) const TIMED_OUT: &str = "ProgressDeadlineExceeded";
pub(super) const NEW_AVAILABLE: &str = "NewReplicaSetAvailable";
const PAUSED: &str = "DeploymentPaused";
const RESUMED: &str = "DeploymentResumed";

/// Upstream's marker for "no progress deadline".
const NO_DEADLINE: i32 = i32::MAX;

pub(super) fn has_deadline(ctx: &SyncContext<'_>) -> bool {
    ctx.spec.progress_deadline_seconds.is_some_and(|seconds| seconds != NO_DEADLINE)
}

pub(super) fn get<'a>(status: &'a DeploymentStatus, kind: &str) -> Option<&'a DeploymentCondition> {
    conditions::get(&status.conditions, kind)
}

pub(super) fn remove(status: &mut DeploymentStatus, kind: &str) {
    conditions::remove(&mut status.conditions, kind);
}

/// Sets a condition unless it already has this status and reason.
pub(super) fn set(status: &mut DeploymentStatus, kind: &str, value: &str, reason: &str, message: String, now: Time) {
    if get(status, kind).is_some_and(|old| old.status == value && old.reason.as_deref() == Some(reason)) {
        return;
    }
    let condition = DeploymentCondition {
        type_: kind.to_owned(),
        status: value.to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message),
        last_transition_time: Some(now.clone()),
        last_update_time: Some(now),
    };
    conditions::set(&mut status.conditions, condition);
}

/// A status patch that sets `Progressing`.
fn progressing(ctx: &SyncContext<'_>, value: &str, reason: &str, message: String) -> Option<Action> {
    let mut status = ctx.deployment.status.clone().unwrap_or_default();
    set(&mut status, PROGRESSING, value, reason, message, Time(ctx.now.time));
    Some(ctx.patch_status(patch::status(&ctx.deployment.status, &status)?))
}

/// Records a pause or resume, so that the progress deadline excludes the pause. Returns true if it planned a write.
pub(super) fn sync_paused(ctx: &mut SyncContext<'_>, paused: bool) -> bool {
    if !has_deadline(ctx) {
        return false;
    }

    let reason = ctx.deployment.status.as_ref().and_then(|status| get(status, PROGRESSING)?.reason.as_deref());
    let action = match reason {
        Some(TIMED_OUT) => None,
        Some(PAUSED) if !paused => progressing(ctx, "Unknown", RESUMED, "Deployment is resumed".to_owned()),
        Some(PAUSED) => None,
        _ if paused => progressing(ctx, "Unknown", PAUSED, "Deployment is paused".to_owned()),
        _ => None,
    };

    let changed = action.is_some();
    ctx.plan.chain(action.into_iter().collect());
    changed
}

/// Sets a missing `Progressing` for an existing new ReplicaSet. Returns false if the Deployment must be planned again.
pub(super) fn record_found(ctx: &mut SyncContext<'_>, set: &str) -> bool {
    let has_condition = ctx.deployment.status.as_ref().is_some_and(|status| get(status, PROGRESSING).is_some());
    if has_condition || !has_deadline(ctx) {
        return true;
    }
    let action = progressing(ctx, "True", "FoundNewReplicaSet", format!("Found new replica set \"{set}\""));
    ctx.plan.chain(action.into_iter().collect());
    false
}

/// The status patch for a newly created ReplicaSet.
pub(super) fn created(ctx: &SyncContext<'_>, set: &str) -> Option<Action> {
    has_deadline(ctx)
        .then(|| progressing(ctx, "True", "NewReplicaSetCreated", format!("Created new replica set \"{set}\"")))
        .flatten()
}

/// Reports that the API rejected the ReplicaSet of the last plan.
pub(super) fn report_create_failure(ctx: &mut SyncContext<'_>) {
    let Some(failure) = ctx.now.failure.clone().filter(|failure| failure.verb == "create") else {
        return;
    };

    let mut chain = Vec::new();
    if has_deadline(ctx) {
        chain.extend(progressing(ctx, "False", "ReplicaSetCreateError", failure.message.clone()));
    }
    chain.push(
        ctx.subject
            .warning_event("ReplicaSetCreateError", format!("Failed to create new replica set: {}", failure.message)),
    );
    ctx.plan.chain(chain);
}
