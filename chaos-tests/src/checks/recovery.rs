//! Recovery time bounds after isolated faults.

use super::times::{
    Outcome, is_isolated_leader_loss, isolated_node_loss, last_failure, pods_replaced, time_to_schedule, vip_failover,
    vip_failover_bound, write_outage,
};
use super::{Check, NOT_EXERCISED};
use crate::record::{FaultSpan, RunRecord};
use crate::schedule::IsolatedFault;
use std::time::Duration;

/// The longest time without an acknowledged write after a leader failure.
const MAX_WRITE_OUTAGE: Duration = Duration::from_secs(1);
/// The longest time after a leader failure until a new ReplicaSet's pod is created and scheduled.
const MAX_SCHEDULING_DELAY: Duration = Duration::from_secs(1);
/// The longest time until a lost node's pods run elsewhere and are removed from all Services.
const MAX_NODE_RECOVERY_TIME: Duration = Duration::from_secs(10);

/// Writes resume.
pub(super) struct WriteRecovery;
/// The scheduler and controllers resume.
pub(super) struct SchedulingRecovery;
/// The virtual IP moves.
pub(super) struct VipFailover;
/// Pods of lost nodes are replaced.
pub(super) struct NodeRecovery;

/// A time limit for recovery from a fault.
struct RecoveryBound {
    /// The event being timed.
    event: &'static str,
    /// The latest time after the fault at which it may happen.
    bound: Duration,
    /// The explanation to give if nothing was measured.
    missing_reason: &'static str,
}

impl RecoveryBound {
    /// Checks that the worst time is within the bound. `required` is an isolated fault in the schedule, which must
    /// yield a measurement.
    fn check<'a>(
        &self,
        all: impl Iterator<Item = (&'a FaultSpan, Outcome)>,
        required: Option<&IsolatedFault>,
    ) -> Result<String, String> {
        let mut seen = false;
        let mut count = 0;
        let mut worst = Duration::ZERO;
        for (span, outcome) in all {
            if outcome.exceeds(self.bound) {
                let after = |time: Duration| format!("after {:.2} s", time.as_secs_f64());
                let took = outcome.time().map_or("never".to_owned(), after);
                return Err(format!(
                    "{}, {:.1} s: {} {took}",
                    span.description,
                    span.started.as_secs_f64(),
                    self.event
                ));
            }

            seen = true;
            count += usize::from(outcome != Outcome::NotApplicable);
            worst = worst.max(outcome.time().unwrap_or_default());
        }

        match required {
            Some(loss) if count == 0 => {
                let reason = if seen { self.missing_reason } else { "no isolated fault of this kind was recorded" };
                let kind = &loss.kind;
                let at = loss.at.as_secs_f64();
                Err(format!(
                    "{kind}, {at:.1} s: scheduled as an isolated fault, but nothing was measured after it: {reason}"
                ))
            }
            _ if count == 0 => Ok(NOT_EXERCISED.to_owned()),
            _ => Ok(format!("{count} times, the worst {:.2} s", worst.as_secs_f64())),
        }
    }
}

/// A check's name states its limit, so the evidence must say if that was extended.
fn mention_slack(evidence: String, slack: Duration) -> String {
    if slack.is_zero() || evidence == NOT_EXERCISED {
        return evidence;
    }

    format!("{evidence}, with the limit extended by {} s", slack.as_secs())
}

/// Joins the labelled evidence of a check's two parts.
fn join_evidence(parts: [(&str, String); 2]) -> String {
    if parts.iter().all(|(_, evidence)| evidence == NOT_EXERCISED) {
        return NOT_EXERCISED.to_owned();
    }
    parts.map(|(label, evidence)| format!("{label}: {evidence}")).join("; ")
}

pub(super) fn leader_losses(record: &RunRecord) -> impl Iterator<Item = (usize, &FaultSpan)> {
    record.faults.iter().enumerate().filter(|(_, span)| span.skipped.is_none() && is_isolated_leader_loss(record, span))
}

/// An isolated leader failure in the schedule, which must yield a measurement.
fn required_leader_loss(record: &RunRecord) -> Option<&IsolatedFault> {
    record.isolated_faults.iter().find(|loss| loss.leader)
}

impl Check for WriteRecovery {
    fn name(&self) -> &'static str {
        "an isolated leader failure stops writes for at most 1 s"
    }

    fn check(&self, record: &RunRecord) -> Result<String, String> {
        let bound_check = RecoveryBound {
            event: "the next acknowledged write",
            bound: MAX_WRITE_OUTAGE + record.slack,
            missing_reason: "no write was sent",
        };
        let outages = leader_losses(record).map(|(_, span)| (span, write_outage(record, span)));
        let evidence = bound_check.check(outages, required_leader_loss(record))?;

        Ok(mention_slack(evidence, record.slack))
    }
}

impl Check for SchedulingRecovery {
    fn name(&self) -> &'static str {
        "scheduler and controllers resume within 1 s of an isolated leader failure"
    }

    fn check(&self, record: &RunRecord) -> Result<String, String> {
        let bound_check = RecoveryBound {
            event: "a new pod was scheduled",
            bound: MAX_SCHEDULING_DELAY + record.slack,
            missing_reason: "no pod was requested",
        };
        let delays = leader_losses(record).map(|(at, span)| (span, time_to_schedule(record, at, span)));
        let evidence = bound_check.check(delays, required_leader_loss(record))?;

        Ok(mention_slack(evidence, record.slack))
    }
}

impl Check for VipFailover {
    fn name(&self) -> &'static str {
        "the virtual IP fails over within 1 s of a dead leader, 4 s of a stopped or partitioned one"
    }

    fn check(&self, record: &RunRecord) -> Result<String, String> {
        let check_bound = |bound: Duration| {
            let leader_losses =
                leader_losses(record).map(|(_, span)| span).filter(move |span| vip_failover_bound(&span.kind) == bound);
            let required =
                record.isolated_faults.iter().find(|loss| loss.leader && vip_failover_bound(&loss.kind) == bound);

            let bound_check = RecoveryBound {
                event: "a request through the virtual IP still failed or was slow",
                bound: bound + record.slack,
                missing_reason: "no request was sent",
            };
            bound_check.check(leader_losses.map(|span| (span, vip_failover(record, span))), required)
        };

        let dead = check_bound(Duration::from_secs(1))?;
        let silent = check_bound(Duration::from_secs(4))?;

        Ok(mention_slack(join_evidence([("dead", dead), ("stopped or partitioned", silent)]), record.slack))
    }
}

impl Check for NodeRecovery {
    fn name(&self) -> &'static str {
        "after an isolated node loss, its pods are replaced and out of every Service within 10 s"
    }

    fn check(&self, record: &RunRecord) -> Result<String, String> {
        let lost = || record.faults.iter().filter_map(|span| Some((span, isolated_node_loss(record, span)?)));
        let required = record.isolated_faults.iter().find(|loss| !loss.leader);

        let pods = RecoveryBound {
            event: "its pods were replaced",
            bound: MAX_NODE_RECOVERY_TIME + record.slack,
            missing_reason: "the node had no pods",
        };
        let pods = pods.check(lost().map(|(span, node)| (span, pods_replaced(record, "web", node, span))), required)?;

        let failed = RecoveryBound {
            event: "a request through another node still failed",
            bound: MAX_NODE_RECOVERY_TIME + record.slack,
            missing_reason: "no request was sent",
        };
        let failed = failed.check(lost().map(|(span, _)| (span, last_failure(record, span))), required)?;

        Ok(mention_slack(join_evidence([("pods", pods), ("failed requests", failed)]), record.slack))
    }
}
