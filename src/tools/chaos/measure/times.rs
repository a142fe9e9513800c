//! Recovery times after faults, measured from the record. Invariant checks bound them, and the report shows them.

use super::fault_windows::{FaultWindows, may_move_pods};
use crate::record::{FaultSpan, PodChange, Request, RunRecord, Stream};
use std::collections::BTreeMap;
use std::time::Duration;

/// Faults that remove the machine or process, so that the old leader no longer responds at the virtual IP.
const TERMINATING_FAULTS: [&str; 3] = ["kill", "host-loss", "power-cut"];
/// A fault may still have effects this long after it ended.
const SETTLE_PERIOD: Duration = Duration::from_secs(5);
/// The full effect of losing a leader is visible within this period after injection.
const LEADER_LOSS_PERIOD: Duration = Duration::from_secs(1);
/// How long the virtual IP and its clients' connections are observed.
const VIP_OBSERVATION_PERIOD: Duration = Duration::from_secs(6);
/// A slower request to the virtual IP counts as failed when failover is measured. TCP retransmits a connection attempt
/// until the address has moved, so a late failover delays requests instead of failing them.
const MAX_VIP_LATENCY: Duration = Duration::from_secs(2);
/// The full effect of losing a node is visible within this period.
const NODE_LOSS_PERIOD: Duration = Duration::from_secs(15);

/// How long an awaited event took.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// There was nothing to wait for.
    NotApplicable,
    /// It did not happen.
    Never,
    After(Duration),
}

impl Outcome {
    pub fn time(self) -> Option<Duration> {
        if let Self::After(time) = self { Some(time) } else { None }
    }

    /// Whether the event took longer than `bound`, or never happened.
    pub fn exceeds(self, bound: Duration) -> bool {
        match self {
            Self::NotApplicable => false,
            Self::Never => true,
            Self::After(time) => time > bound,
        }
    }
}

/// Whether no other fault selected by `counts` overlaps the period.
fn is_isolated(
    record: &RunRecord,
    span: &FaultSpan,
    from: Duration,
    to: Duration,
    counts: impl Fn(&FaultSpan) -> bool,
) -> bool {
    let others = record.faults.iter().filter(|other| !std::ptr::eq(*other, span) && other.skipped.is_none());
    !others
        .filter(|other| counts(other))
        .any(|other| other.started <= to && from <= other.recovered_at().saturating_add(SETTLE_PERIOD))
}

/// Whether the fault silenced the leader at once, with no other fault overlapping.
pub fn is_isolated_leader_loss(record: &RunRecord, span: &FaultSpan) -> bool {
    let masters = span.impact.hosts.iter().filter(|host| host.starts_with('m')).count();
    let is_leader_loss = span.hit_leader && span.silences && span.error.is_none() && masters == 1;
    is_leader_loss && is_isolated(record, span, span.started, span.injected + LEADER_LOSS_PERIOD * 2, |_| true)
}

/// When the next fault after `span` starts; `Duration::MAX` if there is none.
pub fn next_fault_start(record: &RunRecord, span: &FaultSpan) -> Duration {
    let later = record.faults.iter().filter(|other| other.skipped.is_none() && other.started > span.started);
    later.map(|other| other.started).min().unwrap_or(Duration::MAX)
}

/// The end of the period that shows the cost of this leader loss and of no other fault.
pub fn isolated_until(record: &RunRecord, span: &FaultSpan) -> Duration {
    let next = next_fault_start(record, span);
    (span.injected + VIP_OBSERVATION_PERIOD).min(next).min(span.healed.unwrap_or(Duration::MAX))
}

/// Requests to the virtual IP that start later than this must succeed. If the old leader is gone, that is as soon as
/// there is a new one. If it still believes that it leads, its address must first expire in the kernel: a lifetime of 2
/// s, 1 s for which confirmed leadership is valid, and the kernel's 1 s granularity.
pub fn vip_failover_bound(kind: &str) -> Duration {
    Duration::from_secs(if TERMINATING_FAULTS.contains(&kind) { 1 } else { 4 })
}

/// Time from an isolated leader loss to the start of the last failed or slow request to the virtual IP.
pub fn vip_failover(record: &RunRecord, span: &FaultSpan) -> Outcome {
    let until = isolated_until(record, span);
    let requests =
        || record.requests.iter().filter(|r| r.stream == Stream::Vip && r.at >= span.injected && r.at < until);

    // Time after `until` may be the cost of the next fault.
    let is_slow = |request: &Request| request.end().min(until) > request.at + MAX_VIP_LATENCY;
    let next_fault = next_fault_start(record, span);
    let has_failed = |request: &Request| request.error.is_some() && request.end() <= next_fault;
    let failed = requests().filter(|r| has_failed(r) || is_slow(r)).map(|r| r.at - span.injected).max();

    match requests().next() {
        Some(_) => Outcome::After(failed.unwrap_or_default()),
        None => Outcome::NotApplicable,
    }
}

/// Returns the node if the fault lost exactly one for long enough, while the masters and other nodes were healthy.
pub fn isolated_node_loss<'a>(record: &RunRecord, span: &'a FaultSpan) -> Option<&'a str> {
    let node = span.targets.iter().find(|host| host.starts_with('n'))?;
    let lost = ["host-loss", "unplug"].contains(&span.kind.as_str()) && span.targets.len() == 1 && span.error.is_none();
    let long = span.healed.is_some_and(|until| until >= span.injected + NODE_LOSS_PERIOD);
    let disturbs = |other: &FaultSpan| other.impact.api || may_move_pods(other);
    // Earlier faults have settled, so they no longer affect requests through other nodes.
    let isolated = is_isolated(record, span, span.started, span.injected + NODE_LOSS_PERIOD, disturbs);
    (lost && long && isolated).then_some(node.as_str())
}

/// The longest time without an acknowledged write around the beginning of a fault.
pub fn write_outage(record: &RunRecord, span: &FaultSpan) -> Outcome {
    let mut acknowledged: Vec<Duration> = record
        .requests
        .iter()
        .filter(|request| request.stream == Stream::Write && request.error.is_none())
        .map(Request::end)
        .filter(|at| *at >= span.started)
        .collect();
    acknowledged.sort_unstable();

    let mut last = span.started;
    let mut longest = None;
    for at in acknowledged {
        if last > span.injected + LEADER_LOSS_PERIOD {
            break;
        }
        longest = longest.max(Some(at - last));
        last = at;
    }

    match longest {
        Some(time) if last > span.injected => Outcome::After(time),
        _ => Outcome::Never,
    }
}

/// Time until an application has as many ready pods on other nodes as it had in total before the fault.
pub fn pods_replaced(record: &RunRecord, app: &str, node: &str, span: &FaultSpan) -> Outcome {
    let mut pods: BTreeMap<&str, &PodChange> = BTreeMap::new();
    // The ready count when the fault began, and whether any of those pods was on the node.
    let mut before: Option<(usize, bool)> = None;
    let mut missing = false;
    let elsewhere = |pods: &BTreeMap<&str, &PodChange>| {
        pods.values().filter(|pod| pod.ready && !pod.deleting && pod.node != node).count()
    };

    for change in record.pods.iter().filter(|pod| pod.app == app) {
        if change.at >= span.started && before.is_none() {
            let is_available = |pod: &&PodChange| pod.ready && !pod.deleting;
            before = Some((
                pods.values().copied().filter(is_available).count(),
                pods.values().copied().filter(is_available).any(|pod| pod.node == node),
            ));
        }

        match change.deleted {
            true => {
                pods.remove(change.name.as_str());
            }
            false => {
                pods.insert(&change.name, change);
            }
        }

        if let Some((before, true)) = before {
            let count = elsewhere(&pods);
            missing |= count < before;
            if missing && count >= before {
                return Outcome::After(change.at - span.started);
            }
        }
    }

    match before {
        Some((_, true)) => Outcome::Never,
        // The node had no pod of the application.
        Some((_, false)) => Outcome::NotApplicable,
        None if pods.values().any(|pod| pod.ready && pod.node == node) => Outcome::Never,
        None => Outcome::NotApplicable,
    }
}

/// Time from the fault to the start of the last failed request through another node; zero if none failed.
pub fn last_failure(record: &RunRecord, span: &FaultSpan) -> Outcome {
    let until = span.healed.unwrap_or(Duration::MAX);
    let during_fault = record.requests.iter().filter(|r| !r.stream.is_api() && r.at >= span.started && r.at < until);
    let mut elsewhere = during_fault.filter(|r| !span.impact.hosts.contains(&r.through)).peekable();
    if elsewhere.peek().is_none() {
        return Outcome::NotApplicable;
    }
    let failed = elsewhere.filter(|r| r.error.is_some()).map(|r| r.at - span.started).max();
    Outcome::After(failed.unwrap_or_default())
}

/// Time from the leader fault until the probe pod was bound to a node.
pub fn time_to_schedule(record: &RunRecord, fault_index: usize, span: &FaultSpan) -> Outcome {
    let Some(probe) = record.scheduling_probes.iter().find(|probe| probe.fault == fault_index) else {
        return Outcome::NotApplicable;
    };
    probe.bound.map_or(Outcome::Never, |bound| Outcome::After(bound.saturating_sub(span.injected)))
}

/// A period without a successful response.
#[derive(Debug, Clone, Copy, Default)]
pub struct Gap {
    pub start: Duration,
    pub length: Duration,
}

/// The longest gap that no fault excuses. `successes` has the start and end of each successful request.
pub fn unexcused_gap(
    windows: &FaultWindows<'_>,
    successes: &[(Duration, Duration)],
    excused: impl Fn(&FaultWindows<'_>, Duration) -> bool,
    end: Duration,
) -> Gap {
    const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);

    let mut longest = Gap::default();
    let mut last = successes.first().map_or(end, |first| first.0);
    let ends = successes.iter().map(|(_, ended)| *ended).filter(|ended| *ended < end).chain([end]);
    for ended in ends {
        // Shorter gaps cannot be the longest, so skip the fault lookup.
        if ended.saturating_sub(last) > longest.length {
            let mut at = last;
            let mut from = last;
            while at < ended {
                at = (at + SAMPLE_INTERVAL).min(ended);
                if excused(windows, at) {
                    from = at;
                } else if at - from > longest.length {
                    longest = Gap { start: from, length: at - from };
                }
            }
        }

        last = last.max(ended);
    }

    longest
}
