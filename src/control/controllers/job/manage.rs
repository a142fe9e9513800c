//! Creates and deletes a Job's pods (upstream's `manageJob`).

use super::job_pods::JobPod;
use super::{PodResults, SyncContext, backoff, build, tracking};
use k8s_openapi::api::batch::v1::JobCondition;
use raftsman_api::indexes::IndexSet;
use raftsman_reconciler::plan::BURST;
use raftsman_reconciler::pod_summary::Phase;
use raftsman_reconciler::{Action, pods};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// Deletes the active pods of a Job whose outcome is decided. After a failure they stay tracked until counted; after a
/// success they are not counted.
pub(super) fn delete_active(ctx: &mut SyncContext<'_>, summary: &PodResults, outcome: &JobCondition) {
    for member in summary.members.iter().filter(|member| member.is_active()).take(BURST) {
        let chain = if outcome.type_ == "SuccessCriteriaMet" {
            delete_uncounted(ctx, member)
        } else {
            pods::delete_actions(&ctx.subject, &member.object)
        };
        ctx.plan.chain(chain);
    }
}

/// Removes a pod's finalizer and deletes it, so that it is not counted.
fn delete_uncounted(ctx: &SyncContext<'_>, member: &JobPod) -> Vec<Action> {
    let untrack = member.tracked.then(|| member.untrack()).flatten();
    untrack.into_iter().chain(pods::delete_actions(&ctx.subject, &member.object)).collect()
}

/// Creates or deletes pods to approach the desired number. Returns the new active count.
pub(super) fn manage(ctx: &mut SyncContext<'_>, summary: &PodResults, active: usize) -> usize {
    let running: Vec<&JobPod> = summary.members.iter().filter(|member| member.is_active()).collect();
    if ctx.is_suspended() {
        for member in running.iter().take(BURST) {
            let chain = delete_uncounted(ctx, member);
            ctx.plan.chain(chain);
        }
        return active;
    }

    let parallelism = usize::try_from(ctx.spec.parallelism.unwrap_or(1)).unwrap_or(0);
    let desired = match ctx.completions() {
        None if summary.succeeded > 0 => active,
        None => parallelism,
        Some(completions) => (completions as usize).saturating_sub(summary.succeeded).min(parallelism),
    };
    let excess = excess(ctx, &running, active.saturating_sub(desired));
    if !excess.is_empty() {
        for member in excess.iter().take(BURST) {
            let chain = delete_uncounted(ctx, member);
            ctx.plan.chain(chain);
        }
        return active;
    }

    let terminating = if ctx.replaces_only_failed() {
        summary.members.iter().filter(|member| member.is_terminating()).count()
    } else {
        0
    };
    let missing = desired.saturating_sub(active + terminating);
    let allowed = pods::creation_limit(&ctx.subject, missing, running.iter().map(|member| member.summary()));
    if missing > 0 && allowed == 0 {
        let event = ctx.subject.warning_event("FailedCreate", pods::TOO_MANY_UNSCHEDULED_MESSAGE.to_owned());
        ctx.plan.push(event);
    }

    let missing = allowed;
    active + if missing > 0 { create_missing(ctx, summary, missing) } else { 0 }
}

/// Creates up to `missing` pods, as far as backoff allows. Returns how many.
fn create_missing(ctx: &mut SyncContext<'_>, summary: &PodResults, missing: usize) -> usize {
    let per_index = ctx.spec.backoff_limit_per_index.is_some();
    if !per_index {
        let left = backoff::remaining_for_job(ctx, summary);
        if !left.is_zero() {
            ctx.plan.requeue(left);
            return 0;
        }
    }

    if !ctx.is_indexed() {
        (0..missing).for_each(|salt| create(ctx, None, None, salt as u64));
        return missing;
    }

    let replaced = tracking::pending_replacements(ctx, summary);
    let mut created = 0;
    let occupied = occupied_indexes(ctx, summary);
    for (salt, index) in occupied.missing(ctx.completions().unwrap_or(0)).take(missing).enumerate() {
        let replaced = replaced.get(&index).copied();
        if let Some(replaced) = replaced
            && let Some(last) = replaced.finished_at()
        {
            let failures = u32::try_from(build::failures(&replaced.decoded()).total()).unwrap_or(0).saturating_add(1);
            let left = backoff::remaining(failures, last, ctx.now.time);
            if !left.is_zero() {
                ctx.plan.requeue(left);
                continue;
            }
        }

        create(ctx, Some(index), replaced, salt as u64);
        created += 1;
    }

    created
}

/// Indexes that are completed, failed or in progress.
fn occupied_indexes(ctx: &SyncContext<'_>, summary: &PodResults) -> IndexSet {
    let only_failed = ctx.replaces_only_failed();
    let busy = summary.members.iter().filter(|member| member.is_active() || (only_failed && member.is_terminating()));
    let occupied = summary.completed_indexes.union(&IndexSet::from_indexes(busy.filter_map(|member| member.index)));
    summary.failed_indexes.as_ref().map_or_else(|| occupied.clone(), |failed_indexes| occupied.union(failed_indexes))
}

fn create(ctx: &mut SyncContext<'_>, index: Option<u32>, replaced: Option<&JobPod>, salt: u64) {
    let prefix = build::prefix(ctx, index);
    let Some(key) = pods::free_key(ctx.view, ctx.now, ctx.subject.namespace(), &prefix, salt) else {
        return;
    };
    let pod = build::pod(ctx, key.name(), index, replaced);
    ctx.plan.push_slow_start(pods::create_actions(&ctx.subject, key, &pod));
}

/// The pods to delete: in an Indexed Job those with an invalid or duplicate index, then the lowest ranked, up to
/// `min_count` in total.
fn excess<'a>(ctx: &SyncContext<'_>, running: &[&'a JobPod], min_count: usize) -> Vec<&'a JobPod> {
    if min_count == 0 && !ctx.is_indexed() {
        return Vec::new();
    }

    let mut ranked: Vec<&JobPod> = running.to_vec();
    ranked.sort_by_cached_key(|member| keep_priority(member));

    let mut to_delete = Vec::new();
    if ctx.is_indexed() {
        let mut best: BTreeMap<u32, &JobPod> = BTreeMap::new();
        for member in &ranked {
            match member.index.filter(|_| member.is_valid(ctx)) {
                // Pods are in ascending rank, so the earlier duplicate is deleted.
                Some(index) => to_delete.extend(best.insert(index, member)),
                None => to_delete.push(member),
            }
        }
        let uids: BTreeSet<&str> = to_delete.iter().map(|member| member.uid()).collect();
        ranked.retain(|member| !uids.contains(member.uid()));
    }

    let more = min_count.saturating_sub(to_delete.len());
    to_delete.extend(ranked.into_iter().take(more));
    to_delete
}

/// Lower for pods in earlier phases, ready for a shorter time, or with more restarts.
fn keep_priority(member: &JobPod) -> impl Ord + use<> {
    let pod = member.summary();
    let phase = match pod.phase {
        Phase::Running => 2,
        Phase::Pending => 0,
        _ => 1,
    };
    let health = (pod.ready, Reverse(pod.ready_since), Reverse(pod.max_restarts), Reverse(pod.created));
    (pod.bound, phase, health, member.object.meta.uid.clone())
}
