//! Exact pod accounting: the status counters, `uncountedTerminatedPods`, and removal of tracking finalizers.
//!
//! Mirrors Kubernetes' `pkg/controller/job/job_controller.go` and `indexed_job_utils.go`.

use super::job_pods::JobPod;
use super::{PodResults, SyncContext, build, failure_policy, nonzero, saturating_i32};
use k8s_openapi::api::batch::v1::{JobCondition, JobStatus, UncountedTerminatedPods};
use raftsman_api::indexes::IndexSet;
use std::collections::{BTreeMap, BTreeSet};

/// Keeps the status small (upstream's `MaxUncountedPods`).
const MAX_UNCOUNTED_PODS: usize = 500;

fn uids(list: Option<&Vec<String>>) -> BTreeSet<String> {
    list.into_iter().flatten().cloned().collect()
}

/// The UIDs in `uncountedTerminatedPods`.
struct Uncounted {
    succeeded: BTreeSet<String>,
    failed: BTreeSet<String>,
}

impl Uncounted {
    fn of(status: &JobStatus) -> Self {
        let lists = status.uncounted_terminated_pods.as_ref();

        Self {
            succeeded: uids(lists.and_then(|lists| lists.succeeded.as_ref())),
            failed: uids(lists.and_then(|lists| lists.failed.as_ref())),
        }
    }
}

/// Whether `uncountedTerminatedPods` is empty.
pub(super) fn is_settled(status: &JobStatus) -> bool {
    let Uncounted { succeeded, failed } = Uncounted::of(status);
    succeeded.is_empty() && failed.is_empty()
}

pub(super) fn summarize(ctx: &SyncContext<'_>, members: Vec<JobPod>) -> PodResults {
    let uncounted = Uncounted::of(&ctx.status);
    let completions = ctx.completions().unwrap_or(0);
    let fresh = |listed: &BTreeSet<String>, member: &&JobPod| {
        member.tracked && !listed.contains(member.uid()) && member.is_valid(ctx)
    };

    // A pod that was recorded as failed stays failed, whatever its final phase.
    let new_succeeded = members.iter().filter(|member| fresh(&uncounted.succeeded, member) && member.has_succeeded());
    let new_succeeded = new_succeeded.filter(|member| !uncounted.failed.contains(member.uid())).count();
    let new_failed = members.iter().filter(|member| fresh(&uncounted.failed, member) && member.has_failed(ctx));
    let new_failed = new_failed.filter(|member| failure_policy::counts(ctx.spec, &member.decoded())).count();

    let counted = |count: Option<i32>| usize::try_from(count.unwrap_or(0)).unwrap_or(0);
    let mut completed = IndexSet::default();
    let mut failed_indexes = None;
    let mut succeeded = counted(ctx.status.succeeded) + uncounted.succeeded.len() + new_succeeded;

    if ctx.is_indexed() {
        let before = IndexSet::parse_lenient(ctx.status.completed_indexes.as_deref().unwrap_or(""), completions);
        let fresh = members.iter().filter(|member| member.tracked && member.is_valid(ctx) && member.has_succeeded());
        let fresh = fresh.filter(|member| !uncounted.failed.contains(member.uid()));
        completed = before.union(&IndexSet::from_indexes(fresh.filter_map(|member| member.index)));
        succeeded = completed.len();
        if let Some(limit) = ctx.spec.backoff_limit_per_index {
            let before = IndexSet::parse_lenient(ctx.status.failed_indexes.as_deref().unwrap_or(""), completions);
            let fresh = members.iter().filter(|member| member.tracked && member.is_valid(ctx));
            let fresh = fresh.filter(|member| failure_policy::fails_index(ctx, member, limit));
            let fresh = fresh.filter_map(|member| member.index).filter(|index| !completed.contains(*index));
            failed_indexes = Some(before.union(&IndexSet::from_indexes(fresh)));
        }
    }

    let failed = counted(ctx.status.failed) + uncounted.failed.len() + new_failed;
    PodResults { members, succeeded, failed, completed_indexes: completed, failed_indexes }
}

/// The last failed pod of each index that awaits a retry. It keeps its finalizer, because its replacement's failure
/// count is derived from it.
pub(super) fn pending_replacements<'a>(ctx: &SyncContext<'_>, summary: &'a PodResults) -> BTreeMap<u32, &'a JobPod> {
    let mut last: BTreeMap<u32, &JobPod> = BTreeMap::new();
    let Some(failed_indexes) = &summary.failed_indexes else {
        return last;
    };

    let active: BTreeSet<u32> =
        summary.members.iter().filter(|member| member.is_active()).filter_map(|member| member.index).collect();
    let failed =
        summary.members.iter().filter(|member| member.tracked && member.is_valid(ctx) && member.has_failed(ctx));

    for member in failed {
        let Some(index) = member.index.filter(|index| !active.contains(index)) else {
            continue;
        };
        if summary.completed_indexes.contains(index) || failed_indexes.contains(index) {
            continue;
        }
        let order = |member: &JobPod| (build::failures(&member.decoded()).total(), member.finished_at());
        if last.get(&index).is_none_or(|current| order(current) <= order(member)) {
            last.insert(index, member);
        }
    }

    last
}

/// Updates the counters, adds finished pods to `uncountedTerminatedPods`, and removes the finalizers of pods already
/// listed there.
pub(super) fn update_status(ctx: &mut SyncContext<'_>, summary: &PodResults, outcome: Option<&JobCondition>) {
    let listed = Uncounted::of(&ctx.status);
    let tracked: BTreeSet<&str> = summary.members.iter().filter(|member| member.tracked).map(JobPod::uid).collect();
    let settled = |uids: &BTreeSet<String>| uids.iter().filter(|uid| !tracked.contains(uid.as_str())).count();
    let newly_succeeded = settled(&listed.succeeded);
    let newly_failed = settled(&listed.failed);

    let kept = |uids: &BTreeSet<String>| -> Vec<String> {
        uids.iter().filter(|uid| tracked.contains(uid.as_str())).cloned().collect()
    };
    let mut uncounted_succeeded = kept(&listed.succeeded);
    let mut uncounted_failed = kept(&listed.failed);

    let counted =
        IndexSet::parse_lenient(ctx.status.completed_indexes.as_deref().unwrap_or(""), ctx.completions().unwrap_or(0));
    let pending = pending_replacements(ctx, summary);
    let fails = outcome.is_some_and(|outcome| matches!(outcome.type_.as_str(), "FailureTarget" | "Failed"));
    // The outcome must be persisted before a pod that it terminates loses its finalizer.
    let is_persisted = super::conditions::target(ctx.job.status.as_ref().unwrap_or(&JobStatus::default())).is_some();

    let mut new_completed = Vec::new();
    let mut to_untrack = Vec::new();
    for member in summary.members.iter().filter(|member| member.tracked) {
        if uncounted_succeeded.len() + uncounted_failed.len() + new_completed.len() >= MAX_UNCOUNTED_PODS {
            break;
        }

        let uid = member.uid();
        let deleting = ctx.subject.is_deleting();
        if listed.succeeded.contains(uid) || listed.failed.contains(uid) {
            to_untrack.push(member);
        } else if member.has_succeeded() {
            match member.index.filter(|_| member.is_valid(ctx)) {
                _ if !ctx.is_indexed() => uncounted_succeeded.push(uid.to_owned()),
                Some(index) if !counted.contains(index) => new_completed.push(index),
                _ => to_untrack.push(member),
            }
        } else if member.has_failed(ctx) || fails {
            let awaits_replacement =
                member.index.and_then(|index| pending.get(&index)).is_some_and(|replaced| replaced.uid() == uid);
            if awaits_replacement && outcome.is_none() && !deleting {
                continue;
            }

            let killed = outcome.is_some() && !fails && !member.summary().is_terminal();
            let counts = !killed && member.is_valid(ctx) && failure_policy::counts(ctx.spec, &member.decoded());
            if counts {
                uncounted_failed.push(uid.to_owned());
            } else {
                to_untrack.push(member);
            }
        } else if deleting || (outcome.is_some() && is_persisted) {
            to_untrack.push(member);
        }
    }
    to_untrack.into_iter().filter_map(JobPod::untrack).for_each(|untrack| ctx.plan.push(untrack));

    let status = &mut ctx.status;
    let add = |count: Option<i32>, more: usize| count.unwrap_or(0).saturating_add(saturating_i32(more));
    if ctx.spec.completion_mode.as_deref() == Some("Indexed") {
        let all = counted.union(&IndexSet::from_indexes(new_completed));
        status.succeeded = nonzero(all.len());
        status.completed_indexes = (!all.is_empty()).then(|| all.to_string());
        status.failed_indexes = summary.failed_indexes.as_ref().map(IndexSet::to_string);
    } else {
        status.succeeded = Some(add(status.succeeded, newly_succeeded)).filter(|count| *count > 0);
    }

    status.failed = Some(add(status.failed, newly_failed)).filter(|count| *count > 0);
    let list = |uids: Vec<String>| (!uids.is_empty()).then_some(uids);
    status.uncounted_terminated_pods =
        Some(UncountedTerminatedPods { succeeded: list(uncounted_succeeded), failed: list(uncounted_failed) });
}
