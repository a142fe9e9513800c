//! No StatefulSet identity stays stuck on an unreachable node: its pod runs elsewhere before the node returns.

use super::fault_windows::may_move_pods;
use super::{Check, FaultWindows, NOT_EXERCISED};
use crate::record::{FaultSpan, PodLogLine, RunRecord};
use std::time::Duration;

/// The fencing deadline and the leader's additional wait (33.6 s), plus the start of the replacement on a loaded
/// machine.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(45);
/// The maximum age of a running pod's last line.
const MAX_LINE_AGE: Duration = Duration::from_secs(3);
/// No other fault may have ended within this time before.
const SETTLE_TIME: Duration = Duration::from_secs(20);

pub(super) struct IdentityFailover;

/// Whether the fault made exactly one node unreachable, with no other fault that may move pods.
fn is_isolated_node_outage(record: &RunRecord, span: &FaultSpan) -> bool {
    let nodes = span.targets.iter().filter(|host| host.starts_with('n')).count();
    let other = |other: &&FaultSpan| !std::ptr::eq(*other, span) && other.skipped.is_none() && may_move_pods(other);
    let overlaps = |other: &FaultSpan| {
        other.started <= span.recovered_at() && span.started <= other.recovered_at().saturating_add(SETTLE_TIME)
    };
    let is_total = span.kind != "loss" && span.kind != "duplicate" && span.kind != "delay" && span.kind != "slow-link";
    let masters = span.targets.iter().any(|host| host.starts_with('m'));
    let fits = span.skipped.is_none() && span.error.is_none() && nodes == 1 && !masters && may_move_pods(span);
    // A stopped container does not take its node down, and a CPU-starved node still sends heartbeats.
    let silent = is_total && !span.impact.slow && !span.impact.hosts.is_empty();
    fits && silent && !record.faults.iter().filter(other).any(overlaps)
}

/// The time since which the masters and the other nodes were undisturbed. Each new leader restarts the wait, and so
/// does a restarted witness.
fn quiet_since(record: &RunRecord, span: &FaultSpan) -> Duration {
    let hits_witness =
        |other: &FaultSpan| other.targets.iter().any(|host| host.starts_with('n') && !span.targets.contains(host));
    let disturbs = |other: &&FaultSpan| {
        !std::ptr::eq(*other, span) && other.skipped.is_none() && (other.impact.api || hits_witness(other))
    };
    let until = span.healed.unwrap_or(Duration::MAX);
    let during = |at: &Duration| *at > span.injected && *at < until;
    let ends =
        record.faults.iter().filter(disturbs).map(|other| other.recovered_at().saturating_add(Duration::from_secs(5)));
    let term_starts = super::leader_terms(record, Duration::MAX).into_iter().map(|term| term.from);
    ends.chain(term_starts).filter(during).max().unwrap_or(span.injected)
}

/// Whether the pod was writing on `node` at time `at`.
fn was_running_on(lines: &[PodLogLine], node: &str, at: Duration) -> bool {
    let last = lines.iter().rfind(|line| line.at <= at);
    last.is_some_and(|line| line.node == node && line.at + MAX_LINE_AGE >= at)
}

impl Check for IdentityFailover {
    fn name(&self) -> &'static str {
        "no StatefulSet pod stays stuck on an unreachable node"
    }

    fn check(&self, record: &RunRecord) -> Result<String, String> {
        let healed = record.healed.unwrap_or(Duration::MAX);
        let mut outages = 0;
        let mut failover_times = Vec::new();
        for span in record.faults.iter().filter(|span| is_isolated_node_outage(record, span)) {
            let from = quiet_since(record, span);
            let until = span.healed.unwrap_or(healed);
            if until.saturating_sub(from) < FAILOVER_TIMEOUT
                || FaultWindows::new(record).quorum_loss(from, from).is_some()
            {
                continue;
            }

            outages += 1;
            for node in span.targets.iter().filter(|host| host.starts_with('n')) {
                // A pod with a local volume cannot run elsewhere.
                let movable = record.pod_logs.iter().filter(|(name, _)| !record.node_local_identities.contains(*name));
                for (name, lines) in movable.filter(|(_, lines)| was_running_on(lines, node, span.started)) {
                    let other = lines.iter().find(|line| line.at > span.started && line.node != *node);
                    match other.filter(|line| line.at <= from + FAILOVER_TIMEOUT) {
                        Some(line) => failover_times.push(line.at.saturating_sub(from)),
                        None => {
                            let what = &span.description;
                            let from = span.started.as_secs_f64();
                            return Err(format!(
                                "{name} did not write elsewhere within {} s: {what}, {from:.1} s",
                                FAILOVER_TIMEOUT.as_secs()
                            ));
                        }
                    }
                }
            }
        }

        if failover_times.is_empty() {
            return Ok(format!("{NOT_EXERCISED}: {outages} node outages were long enough, and no pod had to move"));
        }

        let worst = failover_times.iter().max().copied().unwrap_or_default();
        Ok(format!(
            "{outages} node outages were long enough, {} pods moved, the slowest after {:.1} s",
            failover_times.len(),
            worst.as_secs_f64()
        ))
    }
}
