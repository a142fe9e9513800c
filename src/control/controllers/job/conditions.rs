//! Job conditions. The outcome is persisted first (`SuccessCriteriaMet`, `FailureTarget`); `Complete` or `Failed`
//! follows when the last pod is gone (KEP-4368).

use super::{PodResults, SyncContext, failure_policy, seconds, success_policy};
use k8s_openapi::api::batch::v1::{JobCondition, JobStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use raftsman_reconciler::Now;

fn new_condition(kind: &str, value: &str, reason: &str, message: &str, now: &Now) -> JobCondition {
    JobCondition {
        type_: kind.to_owned(),
        status: value.to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message.to_owned()),
        last_probe_time: Some(Time(now.time)),
        last_transition_time: Some(Time(now.time)),
    }
}

fn get<'a>(status: &'a JobStatus, kind: &str) -> Option<&'a JobCondition> {
    raftsman_apimachinery::conditions::get(&status.conditions, kind)
}

fn true_condition<'a>(status: &'a JobStatus, kind: &str) -> Option<&'a JobCondition> {
    get(status, kind).filter(|condition| condition.status == "True")
}

pub(crate) fn is_finished(status: &JobStatus) -> bool {
    terminal(status).is_some()
}

pub(crate) fn terminal(status: &JobStatus) -> Option<&JobCondition> {
    true_condition(status, "Complete").or_else(|| true_condition(status, "Failed"))
}

/// The persisted outcome: `SuccessCriteriaMet` or `FailureTarget`.
pub(super) fn target(status: &JobStatus) -> Option<&JobCondition> {
    true_condition(status, "SuccessCriteriaMet").or_else(|| true_condition(status, "FailureTarget"))
}

/// Adds a condition, or replaces the one of the same type.
pub(super) fn add(status: &mut JobStatus, condition: JobCondition) {
    raftsman_apimachinery::conditions::set(&mut status.conditions, condition);
}

/// The `Complete` or `Failed` condition for an outcome.
pub(super) fn terminal_for(target: &JobCondition, now: &Now) -> JobCondition {
    let kind = if target.type_ == "SuccessCriteriaMet" { "Complete" } else { "Failed" };
    JobCondition {
        type_: kind.to_owned(),
        last_probe_time: Some(Time(now.time)),
        last_transition_time: Some(Time(now.time)),
        ..target.clone()
    }
}

const POD_FAILURE_POLICY: &str = "PodFailurePolicy";
const BACKOFF_LIMIT_EXCEEDED: &str = "BackoffLimitExceeded";
const DEADLINE_EXCEEDED: &str = "DeadlineExceeded";
const MAX_FAILED_INDEXES_EXCEEDED: &str = "MaxFailedIndexesExceeded";
const FAILED_INDEXES: &str = "FailedIndexes";
const REASONS: &[&str] =
    &[POD_FAILURE_POLICY, BACKOFF_LIMIT_EXCEEDED, DEADLINE_EXCEEDED, MAX_FAILED_INDEXES_EXCEEDED, FAILED_INDEXES];

/// The condition's reason as a static string for an Event.
pub(super) fn known_reason(reason: Option<&str>) -> &'static str {
    REASONS.iter().copied().find(|known| Some(*known) == reason).unwrap_or("Failed")
}

pub(super) fn completions_reached(now: &Now) -> JobCondition {
    new_condition("SuccessCriteriaMet", "True", "CompletionsReached", "Reached expected number of succeeded pods", now)
}

/// Whether enough pods have succeeded and none is active.
pub(super) fn is_complete(ctx: &SyncContext<'_>, summary: &PodResults, active: usize) -> bool {
    let enough = match ctx.completions() {
        Some(completions) => summary.succeeded >= completions as usize,
        // Without `completions`, any success is enough once the other pods have finished.
        None => summary.succeeded > 0,
    };
    enough && active == 0
}

/// The Job's outcome, if its pods, limits or deadline decide one. Requeues for the deadline.
pub(super) fn evaluate(ctx: &mut SyncContext<'_>, summary: &PodResults) -> Option<JobCondition> {
    let now = ctx.now;
    let failed = |reason: &str, message: &str| Some(new_condition("FailureTarget", "True", reason, message, now));

    let failed_pods =
        summary.members.iter().filter(|member| ctx.spec.pod_failure_policy.is_some() && member.has_failed(ctx));
    for member in failed_pods {
        if let failure_policy::PolicyAction::FailJob(message) = failure_policy::evaluate(ctx.spec, &member.decoded()) {
            return failed(POD_FAILURE_POLICY, &message);
        }
    }

    let limit = usize::try_from(ctx.spec.backoff_limit.unwrap_or(6)).unwrap_or(0);
    if summary.failed > limit || too_many_restarts(ctx, summary, limit) {
        return failed(BACKOFF_LIMIT_EXCEEDED, "Job has reached the specified backoff limit");
    }

    if let (Some(deadline), Some(start), false) =
        (ctx.spec.active_deadline_seconds, &ctx.status.start_time, ctx.is_suspended())
    {
        let left = seconds(deadline).saturating_sub(now.since(start.0));
        if left.is_zero() {
            return failed(DEADLINE_EXCEEDED, "Job was active longer than specified deadline");
        }
        ctx.plan.requeue(left);
    }

    if let Some(failed_indexes) = &summary.failed_indexes {
        let max = ctx.spec.max_failed_indexes.and_then(|max| usize::try_from(max).ok());
        if max.is_some_and(|max| failed_indexes.len() > max) {
            return failed(
                MAX_FAILED_INDEXES_EXCEEDED,
                "Job has exceeded the specified maximal number of failed indexes",
            );
        }
        let all = failed_indexes.len() + summary.completed_indexes.len();
        if !failed_indexes.is_empty() && all >= ctx.completions().unwrap_or(0) as usize {
            return failed(FAILED_INDEXES, "Job has failed indexes");
        }
    }

    let met = success_policy::matching_rule(ctx.spec, &summary.completed_indexes).filter(|_| ctx.is_indexed())?;
    Some(new_condition("SuccessCriteriaMet", "True", "SuccessPolicy", &met, now))
}

/// With `restartPolicy: OnFailure` restarts of containers count as failures.
fn too_many_restarts(ctx: &SyncContext<'_>, summary: &PodResults, limit: usize) -> bool {
    let policy = ctx.spec.template.spec.as_ref().and_then(|spec| spec.restart_policy.as_deref());
    if policy != Some("OnFailure") {
        return false;
    }
    let running = summary.members.iter().map(|member| member.summary()).filter(|pod| !pod.is_terminal());
    let restarts: usize = running.map(|pod| pod.total_restarts as usize).sum();
    if limit == 0 { restarts > 0 } else { restarts >= limit }
}

/// Updates the `Suspended` condition. Suspending clears the start time, so the deadline counts from the resume.
pub(super) fn sync_suspended(ctx: &mut SyncContext<'_>) {
    let suspended = ctx.is_suspended();
    let before = get(&ctx.status, "Suspended").map(|condition| condition.status == "True");
    if before.unwrap_or(false) == suspended {
        return;
    }

    let (value, reason, message) =
        if suspended { ("True", "JobSuspended", "Job suspended") } else { ("False", "JobResumed", "Job resumed") };
    let condition = new_condition("Suspended", value, reason, message, ctx.now);
    add(&mut ctx.status, condition);

    let event = ctx.subject.normal_event(if suspended { "Suspended" } else { "Resumed" }, message.to_owned());
    ctx.plan.push(event);
    ctx.status.start_time = (!suspended).then_some(Time(ctx.now.time));
}
