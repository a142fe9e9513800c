//! Enforces `successfulJobsHistoryLimit` and `failedJobsHistoryLimit`.

use super::{OwnedJob, SyncContext};
use crate::job::finished_condition;
use raftsman_reconciler::Action;
use raftsman_reconciler::plan::BURST;
use raftsman_reconciler::subject::Subject;

/// Deletes a Job and its pods.
pub(super) fn delete_actions(cron: &Subject, owned: &OwnedJob) -> Vec<Action> {
    let message = format!("Deleted job {}", owned.object.key.name());
    vec![Action::delete(&owned.object), cron.normal_event("SuccessfulDelete", message)]
}

/// Deletes the oldest finished Jobs beyond the limits.
pub(super) fn clean_up(ctx: &mut SyncContext<'_>, owned_jobs: &[OwnedJob]) {
    let limits = [("Complete", ctx.spec.successful_jobs_history_limit), ("Failed", ctx.spec.failed_jobs_history_limit)];
    for (condition_type, limit) in limits {
        let Some(limit) = limit else { continue };

        let finished = |owned: &&OwnedJob| {
            finished_condition(&owned.job).is_some_and(|condition| condition.type_ == condition_type)
        };
        let mut finished: Vec<&OwnedJob> = owned_jobs.iter().filter(finished).collect();
        finished.sort_by_cached_key(|owned| {
            let started = owned.job.status.as_ref().and_then(|status| status.start_time.as_ref()).map(|time| time.0);
            (started.is_none(), started, owned.object.key.name().to_owned())
        });

        let excess = finished.len().saturating_sub(usize::try_from(limit).unwrap_or(0)).min(BURST);
        for owned in finished.into_iter().take(excess).filter(|owned| !owned.object.meta.deleting) {
            ctx.plan.chain(delete_actions(&ctx.subject, owned));
        }
    }
}
