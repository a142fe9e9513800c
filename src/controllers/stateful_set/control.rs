//! What to make and what to end next: in order, or all at once.

use super::members::{Member, Members};
use super::revisions::{self, Revisions};
use super::{Work, claims, identity};
use crate::plan::BURST;
use crate::share::share;
use crate::{Action, pods};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use std::time::Duration;

/// Whether the plan may go on beyond this pod.
#[derive(PartialEq)]
enum Step {
    On,
    Wait,
    /// There can be no such pod.
    Never,
}

/// Brings the pods nearer to what the set says. Scaling comes before updating.
pub(super) fn manage(work: &mut Work<'_>, revisions: &Revisions, replicas: &Members, condemned: &[Member]) {
    // Before anything that waits for a pod: a claim that the policy retains must not keep an owner that can be deleted.
    for member in replicas.values().chain(condemned) {
        if !claims::goes_with_pod(work, member.ordinal) {
            claims::own(work, member.ordinal, &member.object).into_iter().for_each(|change| work.plan.push(change));
        }
    }
    claims::release_unused(work).into_iter().for_each(|change| work.plan.push(change));
    let ordered = work.is_ordered();
    let before = work.plan.all_chains().count();
    let is_full = |work: &Work<'_>| work.plan.all_chains().count() - before >= BURST;
    if ordered {
        for ordinal in work.ordinals() {
            let step = match replicas.get(&ordinal) {
                None => make(work, revisions, ordinal),
                Some(member) => keep(work, member),
            };
            if step != Step::On || is_full(work) {
                return;
            }
        }
    } else {
        for member in replicas.values() {
            keep(work, member);
            if is_full(work) {
                return;
            }
        }
        make_missing(work, revisions, replicas);
        if is_full(work) {
            return;
        }
    }
    for member in condemned {
        if claims::goes_with_pod(work, member.ordinal) {
            claims::own(work, member.ordinal, &member.object).into_iter().for_each(|change| work.plan.push(change));
        }
    }
    let unhealthy = first_unhealthy(work, replicas, condemned);
    for member in condemned {
        let step = condemn(work, member, unhealthy);
        if is_full(work) || (ordered && step == Step::Wait) {
            return;
        }
    }
    update(work, revisions, replicas);
}

/// Makes pods of the ordinals that have none, lowest first, as many as may be made now.
fn make_missing(work: &mut Work<'_>, revisions: &Revisions, replicas: &Members) {
    let ordinals = work.ordinals();
    let missing = usize::try_from(ordinals.end - ordinals.start).unwrap_or(usize::MAX).saturating_sub(replicas.len());
    let may = pods::may_make(missing, replicas.values().map(|member| &*member.pod));
    if may == 0 && missing > 0 {
        let told = work.subject.event(false, "FailedCreate", pods::TOO_MANY_WAIT.to_owned());
        return work.plan.push(told);
    }
    let before = work.plan.gradual.len();
    // It ends with the first ones that can be made: what keeps others from that are objects that exist.
    for ordinal in ordinals.filter(|ordinal| !replicas.contains_key(ordinal)) {
        let made = work.plan.gradual.len() - before;
        if made == may || make(work, revisions, ordinal) == Step::Never {
            return;
        }
    }
}

/// The lowest ordinal that does not serve; it alone may be ended while it does not.
fn first_unhealthy(work: &Work<'_>, replicas: &Members, condemned: &[Member]) -> Option<i64> {
    let healthy = work.ordinals().zip(replicas.values());
    let healthy = healthy.take_while(|(ordinal, member)| member.ordinal == *ordinal && member.is_healthy(work)).count();
    let first = work.ordinals().nth(healthy);
    first.or_else(|| condemned.iter().rev().find(|member| !member.is_healthy(work)).map(|member| member.ordinal))
}

fn make(work: &mut Work<'_>, revisions: &Revisions, ordinal: i64) -> Step {
    let name = identity::pod_name(work, ordinal);
    let key = work.pod_key(&name);
    // A stranger has the name, or the claim of a former pod is still on its way out.
    if work.view.get(&key).is_some() || claims::are_stale(work, ordinal) {
        return Step::Wait;
    }
    let Some(object) = revisions::new_pod(work, revisions, ordinal) else {
        return Step::Never;
    };
    let mut chain = claims::missing(work, ordinal);
    chain.push(Action::Create { key, object });
    let told = format!("create Pod {name} in StatefulSet {} successful", work.subject.name());
    chain.push(work.subject.event(true, "SuccessfulCreate", told));
    work.plan.gradually(chain);
    Step::Wait
}

fn keep(work: &mut Work<'_>, member: &Member) -> Step {
    if pods::is_terminal(&member.pod) {
        if !member.is_terminating() {
            end(work, member);
        }
        return Step::Wait;
    }
    if pods::phase(&member.pod) == "Pending" && !member.is_terminating() {
        let missing = claims::missing(work, member.ordinal);
        work.plan.chain(missing);
    }
    if member.is_terminating() {
        return Step::Wait;
    }
    if let Some(patch) = identity::missing_labels(work, &member.pod, member.ordinal) {
        work.plan.push(Action::patch(&member.object, patch));
    }
    if !claims::mounted(work, &member.pod, member.ordinal) {
        let told = format!(
            "update Pod {} in StatefulSet {} failed error: it does not mount the set's claims; delete it to have it made anew",
            member.object.key.name(),
            work.subject.name()
        );
        let told = work.subject.event(false, "FailedUpdate", told);
        work.plan.push(told);
    }
    if member.is_available(work) { Step::On } else { Step::Wait }
}

fn condemn(work: &mut Work<'_>, member: &Member, first_unhealthy: Option<i64>) -> Step {
    let ordered = work.is_ordered();
    if member.is_terminating() {
        return Step::Wait;
    }
    if ordered && !member.is_available(work) && first_unhealthy != Some(member.ordinal) {
        return Step::Wait;
    }
    end(work, member);
    Step::Wait
}

fn end(work: &mut Work<'_>, member: &Member) {
    // The pod's deletion decides the fate of the claims it owns, so their owners are corrected first.
    if !claims::is_ready_for_pod_deletion(work, member.ordinal, &member.object) {
        return work.plan.requeue(Duration::ZERO);
    }
    let name = member.object.key.name();
    let told = format!("delete Pod {name} in StatefulSet {} successful", work.subject.name());
    let told = work.subject.event(true, "SuccessfulDelete", told);
    work.plan.chain(vec![Action::delete(&member.object), told]);
}

/// Ends pods of an older revision, highest ordinal first, no more at a time than may be away.
fn update(work: &mut Work<'_>, revisions: &Revisions, replicas: &Members) {
    let strategy = work.spec.update_strategy.as_ref();
    if strategy.is_some_and(|strategy| strategy.type_.as_deref() == Some("OnDelete")) {
        return;
    }
    let rolling = strategy.and_then(|strategy| strategy.rolling_update.as_ref());
    let partition = i64::from(rolling.and_then(|rolling| rolling.partition).unwrap_or(0));
    let wanted = work.ordinals().end - work.start();
    let most = may_be_away(rolling.and_then(|rolling| rolling.max_unavailable.as_ref()), wanted);
    let healthy = replicas.values().filter(|member| member.is_healthy(work)).count();
    let mut left = most - (wanted - i64::try_from(healthy).unwrap_or(i64::MAX));
    let newest = revisions.update().name();
    let above = replicas.range(work.start() + partition..).rev().map(|(_, member)| member);
    // Ordinals above the current one whose update is complete or has not begun; all others above it are in progress.
    let mut at_rest = 0;
    for member in above {
        if member.revision() == newest || member.is_terminating() {
            at_rest += i64::from(member.is_healthy(work));
            continue;
        }
        let in_progress = work.ordinals().end - 1 - member.ordinal - at_rest;
        let replace = if member.is_ready() {
            left > 0
        } else {
            // An unready pod may be left over from a broken revision, so it costs no availability. But members of a
            // quorum also turn unready while a peer restarts: those that have started are replaced in turn.
            in_progress < most || pods::phase(&member.pod) == "Pending"
        };
        if replace {
            left -= i64::from(member.is_ready());
            end(work, member);
        } else {
            at_rest += 1;
        }
    }
}

/// `maxUnavailable` as a number of pods, at least one.
fn may_be_away(most: Option<&IntOrString>, replicas: i64) -> i64 {
    most.map_or(1, |most| share(most, replicas, false)).max(1)
}
