//! How long a pod stays on a tainted node.
//!
//! A toleration that a user chose counts as written. The default one of 0 s only marks a pod as left to the failover rule,
//! which gives it up at once or after Kubernetes' 300 s.

use super::lookup::PodContext;
use super::{LOST_NODE_TAINTS, NO_EXECUTE, is_lost_node_taint};
use crate::fencing;
use crate::machines::is_behind_nat;
use crate::node_lifecycle::is_shutting_down;
use k8s_openapi::api::core::v1::{Pod, Taint, Toleration};
use raftsman_api::fencing::{Failover, Rules, WaitReason, has_grant};
use raftsman_reconciler::PodSummary;
use std::time::Duration;

const UNREACHABLE: &str = "node.kubernetes.io/unreachable";
/// Kubernetes' default toleration.
const KUBERNETES_TOLERATION: Duration = Duration::from_secs(300);
/// How often a pod that no other node accepts is reconsidered.
pub(super) const OTHER_NODE_RECHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Why a pod stays for longer than its toleration says.
pub(super) enum Outcome {
    Waits(WaitReason),
    Replaced,
}

pub(super) struct Period {
    /// From when the pod began to tolerate the taint until its eviction.
    pub length: Duration,
    pub outcome: Option<Outcome>,
    /// When the period may change although no object does.
    pub recheck_in: Option<Duration>,
}

/// Whether the pod has the toleration that admission adds by default, in every release.
pub(crate) fn has_default_toleration(pod: &Pod) -> bool {
    let mut tolerations = pod.spec.iter().flat_map(|spec| spec.tolerations.iter().flatten());
    tolerations.any(|toleration| toleration.key.as_deref() == Some(UNREACHABLE) && has_admission_form(toleration, 0))
}

fn has_admission_form(toleration: &Toleration, seconds: i64) -> bool {
    toleration.key.as_deref().is_some_and(|key| LOST_NODE_TAINTS.contains(&key))
        && toleration.operator.as_deref() == Some("Exists")
        && toleration.effect.as_deref() == Some(NO_EXECUTE)
        && toleration.toleration_seconds == Some(seconds)
}

/// `None` if the toleration never expires. `elapsed` is the part of the period that has passed.
pub(super) fn for_toleration(
    context: &PodContext<'_>,
    taint: &Taint,
    toleration: &Toleration,
    elapsed: Duration,
) -> Option<Period> {
    let stated = Duration::from_secs(u64::try_from(toleration.toleration_seconds?).unwrap_or(0));
    if !is_lost_node_taint(taint) {
        return Some(Period { length: stated, outcome: None, recheck_in: None });
    }

    let machines = &context.controller.machines;
    let node_name = context.node.metadata.name.as_deref().unwrap_or_default();
    // A node that announces its shutdown stops its pods itself.
    let lost_in = machines.lost_in(context.view, node_name, context.now).filter(|_| !is_shutting_down(context.node));

    // Without its agent, a running machine freezes a fenced pod, which is then no better off than on a lost one.
    let is_silent = taint.key == UNREACHABLE;
    let freeze_in =
        (is_silent && has_grant(context.pod)).then(|| machines.freeze_delay(context.node).saturating_sub(elapsed));
    let runs_for = lost_in.map(|lost_in| lost_in.min(freeze_in.unwrap_or(lost_in))).filter(|left| !left.is_zero());

    let choice = Choice::of(context, taint, toleration);
    let mut period = match choice {
        Choice::Default => by_rule(context, runs_for.is_some()),
        Choice::Setting => by_setting(context, stated),
        Choice::Own => Period { length: stated, outcome: None, recheck_in: None },
    };

    // Kubernetes taints a silent node later, and its 300 s begin only then.
    let is_kept_by_rule =
        matches!(choice, Choice::Default) && period.outcome.is_some() && fencing::rules(context.view) == Rules::Current;
    if is_silent && (runs_for.is_some() || is_kept_by_rule) {
        period.length = period.length.saturating_add(machines.extra_grace_period());
    }

    if runs_for.is_some() {
        period.recheck_in = runs_for;
    }

    // While a new leader is still probing, the pod keeps the reason that it shows.
    if matches!(period.outcome, Some(Outcome::Waits(WaitReason::MachineRunning)))
        && !machines.responds(node_name, context.now)
    {
        period.outcome = is_behind_nat(context.view, node_name).then_some(Outcome::Waits(WaitReason::BehindNat));
    }

    Some(period)
}

/// Who has decided a toleration's length.
enum Choice {
    /// Nobody.
    Default,
    /// The operator, with `timing.defaultTolerationSeconds`.
    Setting,
    /// The pod's author.
    Own,
}

impl Choice {
    /// Only a template shows that a toleration in admission's own form is the author's. A pod keeps its default of 0 s
    /// when the setting changes.
    fn of(context: &PodContext<'_>, taint: &Taint, toleration: &Toleration) -> Self {
        let choice = if has_admission_form(toleration, 0) {
            Self::Default
        } else if has_admission_form(toleration, context.controller.default_toleration_seconds) {
            Self::Setting
        } else {
            return Self::Own;
        };

        let is_own = fencing::rules(context.view) == Rules::Current && context.template_tolerates(&taint.key);
        if is_own { Self::Own } else { choice }
    }
}

fn by_rule(context: &PodContext<'_>, is_running: bool) -> Period {
    // A replaced pod is not judged again, which would reserve room for a second replacement.
    let failover = if PodSummary::of(context.object).is_replaced() {
        Failover::Replace
    } else if is_running {
        Failover::Wait(WaitReason::MachineRunning)
    } else {
        Failover::for_pod(context.pod, fencing::rules(context.view), context)
    };

    match failover {
        Failover::Evict => Period { length: Duration::ZERO, outcome: None, recheck_in: None },
        Failover::Replace => {
            Period { length: KUBERNETES_TOLERATION, outcome: Some(Outcome::Replaced), recheck_in: None }
        }
        Failover::Wait(reason) => {
            let recheck_in = (reason == WaitReason::NoOtherNode).then_some(OTHER_NODE_RECHECK_INTERVAL);
            Period { length: KUBERNETES_TOLERATION, outcome: Some(Outcome::Waits(reason)), recheck_in }
        }
    }
}

/// The setting applies to all pods, but it cannot be meant for one whose replacement could run nowhere else.
fn by_setting(context: &PodContext<'_>, stated: Duration) -> Period {
    match fencing::storage_wait(context.pod, context.view) {
        Some(reason @ WaitReason::LocalVolume(_)) => Period {
            length: stated.max(KUBERNETES_TOLERATION),
            outcome: Some(Outcome::Waits(reason)),
            recheck_in: None,
        },
        _ => Period { length: stated, outcome: None, recheck_in: None },
    }
}
