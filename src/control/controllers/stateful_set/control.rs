//! Creates, deletes and updates a StatefulSet's pods, in order or in parallel.
//!
//! Mirrors Kubernetes' `pkg/controller/statefulset/stateful_set_control.go`.

use super::members::{Member, Members};
use super::revisions::{self, Revisions};
use super::{SyncContext, claims, identity};
use crate::int_or_percent::{Rounding, scaled_value};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use raftsman_reconciler::plan::BURST;
use raftsman_reconciler::pod_summary::Phase;
use raftsman_reconciler::{Action, pods};
use std::time::Duration;

/// Whether the plan may go on beyond this pod.
#[derive(PartialEq)]
enum Step {
    Continue,
    Wait,
    /// The pod cannot be built.
    Abort,
}

/// Moves the pods towards the spec. Scaling takes precedence over updating.
pub(super) fn manage(ctx: &mut SyncContext<'_>, revisions: &Revisions, replicas: &Members, condemned: &[Member]) {
    // Before anything that waits for a pod: a claim that the policy retains must not keep an owner that can be deleted.
    for member in replicas.values().chain(condemned) {
        if !claims::is_deleted_with_pod(ctx, member.ordinal) {
            claims::update_owners(ctx, member.ordinal, &member.object)
                .into_iter()
                .for_each(|change| ctx.plan.push(change));
        }
    }
    claims::release_unused(ctx).into_iter().for_each(|change| ctx.plan.push(change));

    let ordered = ctx.is_ordered();
    let before = ctx.plan.all_chains().count();
    let is_full = |ctx: &SyncContext<'_>| ctx.plan.all_chains().count() - before >= BURST;
    if ordered {
        for ordinal in ctx.ordinals() {
            let step = match replicas.get(&ordinal) {
                None => create_pod(ctx, revisions, ordinal),
                Some(member) => sync_replica(ctx, member),
            };
            if step != Step::Continue || is_full(ctx) {
                return;
            }
        }
    } else {
        for member in replicas.values() {
            sync_replica(ctx, member);
            if is_full(ctx) {
                return;
            }
        }

        create_missing(ctx, revisions, replicas);
        if is_full(ctx) {
            return;
        }
    }

    for member in condemned {
        if claims::is_deleted_with_pod(ctx, member.ordinal) {
            claims::update_owners(ctx, member.ordinal, &member.object)
                .into_iter()
                .for_each(|change| ctx.plan.push(change));
        }
    }

    let unhealthy = first_unhealthy(ctx, replicas, condemned);
    for member in condemned {
        let step = sync_condemned(ctx, member, unhealthy);
        if is_full(ctx) || (ordered && step == Step::Wait) {
            return;
        }
    }

    rolling_update(ctx, revisions, replicas);
}

/// Creates the missing pods, lowest ordinal first, up to the creation limit.
fn create_missing(ctx: &mut SyncContext<'_>, revisions: &Revisions, replicas: &Members) {
    let ordinals = ctx.ordinals();
    let missing = usize::try_from(ordinals.end - ordinals.start).unwrap_or(usize::MAX).saturating_sub(replicas.len());
    let allowed = pods::creation_limit(&ctx.subject, missing, replicas.values().map(Member::pod));
    if allowed == 0 && missing > 0 {
        let event = ctx.subject.warning_event("FailedCreate", pods::TOO_MANY_UNSCHEDULED_MESSAGE.to_owned());
        return ctx.plan.push(event);
    }

    let before = ctx.plan.slow_start.len();
    // The loop is bounded: an ordinal is skipped only because of an existing object.
    for ordinal in ordinals.filter(|ordinal| !replicas.contains_key(ordinal)) {
        let created = ctx.plan.slow_start.len() - before;
        if created == allowed || create_pod(ctx, revisions, ordinal) == Step::Abort {
            return;
        }
    }
}

/// The lowest unhealthy ordinal: the only pod that may be deleted while unavailable but not terminal.
fn first_unhealthy(ctx: &SyncContext<'_>, replicas: &Members, condemned: &[Member]) -> Option<i64> {
    let healthy = ctx.ordinals().zip(replicas.values());
    let healthy = healthy.take_while(|(ordinal, member)| member.ordinal == *ordinal && member.is_healthy(ctx)).count();
    let first = ctx.ordinals().nth(healthy);
    first.or_else(|| condemned.iter().rev().find(|member| !member.is_healthy(ctx)).map(|member| member.ordinal))
}

fn create_pod(ctx: &mut SyncContext<'_>, revisions: &Revisions, ordinal: i64) -> Step {
    let name = identity::pod_name(ctx, ordinal);
    let key = ctx.pod_key(&name);
    // An unrelated pod has the name, or an earlier pod's claim is still being deleted.
    if ctx.view.get(&key).is_some() || claims::are_stale(ctx, ordinal) {
        return Step::Wait;
    }
    let Some(object) = revisions::new_pod(ctx, revisions, ordinal) else {
        return Step::Abort;
    };

    let mut chain = claims::create_missing(ctx, ordinal);
    chain.push(Action::Create { key, object });
    let message = format!("create Pod {name} in StatefulSet {} successful", ctx.subject.name());
    chain.push(ctx.subject.normal_event("SuccessfulCreate", message));
    ctx.plan.push_slow_start(chain);

    Step::Wait
}

fn sync_replica(ctx: &mut SyncContext<'_>, member: &Member) -> Step {
    if member.pod().is_terminal() {
        if !member.is_terminating() {
            delete_pod(ctx, member);
        }
        return Step::Wait;
    }

    if member.pod().phase == Phase::Pending && !member.is_terminating() {
        let missing = claims::create_missing(ctx, member.ordinal);
        ctx.plan.chain(missing);
    }
    if member.is_terminating() {
        return Step::Wait;
    }

    if let Some(patch) = identity::missing_labels(ctx, &member.object, member.ordinal) {
        ctx.plan.push(Action::patch(&member.object, patch));
    }

    if !claims::are_mounted(ctx, &member.object, member.ordinal) {
        let event = format!(
            "update Pod {} in StatefulSet {} failed error: the pod does not mount the StatefulSet's claims; delete it to have it recreated",
            member.object.key.name(),
            ctx.subject.name()
        );
        let event = ctx.subject.warning_event("FailedUpdate", event);
        ctx.plan.push(event);
    }

    if member.is_available(ctx) { Step::Continue } else { Step::Wait }
}

fn sync_condemned(ctx: &mut SyncContext<'_>, member: &Member, first_unhealthy: Option<i64>) -> Step {
    let ordered = ctx.is_ordered();
    if member.is_terminating() {
        return Step::Wait;
    }
    // A terminal pod never becomes available, so waiting for it would block the scale-down forever.
    let may_recover = !member.is_available(ctx) && !member.pod().is_terminal();
    if ordered && may_recover && first_unhealthy != Some(member.ordinal) {
        return Step::Wait;
    }
    delete_pod(ctx, member);
    Step::Wait
}

fn delete_pod(ctx: &mut SyncContext<'_>, member: &Member) {
    // The pod's deletion decides the fate of the claims it owns, so their owners are corrected first.
    if !claims::is_ready_for_pod_deletion(ctx, member.ordinal, &member.object) {
        return ctx.plan.requeue(Duration::ZERO);
    }
    let name = member.object.key.name();
    let event = format!("delete Pod {name} in StatefulSet {} successful", ctx.subject.name());
    let event = ctx.subject.normal_event("SuccessfulDelete", event);
    ctx.plan.chain(vec![Action::delete(&member.object), event]);
}

/// Deletes pods of older revisions, highest ordinal first, within `maxUnavailable`.
fn rolling_update(ctx: &mut SyncContext<'_>, revisions: &Revisions, replicas: &Members) {
    let strategy = ctx.spec.update_strategy.as_ref();
    if strategy.is_some_and(|strategy| strategy.type_.as_deref() == Some("OnDelete")) {
        return;
    }

    let rolling = strategy.and_then(|strategy| strategy.rolling_update.as_ref());
    let partition = i64::from(rolling.and_then(|rolling| rolling.partition).unwrap_or(0));
    let desired = ctx.ordinals().end - ctx.start();
    let limit = max_unavailable(rolling.and_then(|rolling| rolling.max_unavailable.as_ref()), desired);
    let healthy = replicas.values().filter(|member| member.is_healthy(ctx)).count();
    let mut budget = limit - (desired - i64::try_from(healthy).unwrap_or(i64::MAX));

    let update_revision = revisions.update().name();
    let above = replicas.range(ctx.start() + partition..).rev().map(|(_, member)| member);
    // Ordinals above the current one whose update is complete or has not begun; all others above it are in progress.
    let mut at_rest = 0;
    for member in above {
        if member.revision() == update_revision || member.is_terminating() {
            at_rest += i64::from(member.is_healthy(ctx));
            continue;
        }

        let in_progress = ctx.ordinals().end - 1 - member.ordinal - at_rest;
        let replace = if member.is_ready() {
            budget > 0
        } else {
            // An unready pod may be left over from a broken revision, so it costs no availability. But members of a
            // quorum also turn unready while a peer restarts: those that have started are replaced in turn.
            in_progress < limit || member.pod().phase == Phase::Pending
        };

        if replace {
            budget -= i64::from(member.is_ready());
            delete_pod(ctx, member);
        } else {
            at_rest += 1;
        }
    }
}

/// `maxUnavailable` as a number of pods, at least one.
fn max_unavailable(limit: Option<&IntOrString>, replicas: i64) -> i64 {
    limit.map_or(1, |limit| scaled_value(limit, replicas, Rounding::Down)).max(1)
}
