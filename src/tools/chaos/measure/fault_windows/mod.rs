//! Fault windows: the periods in which a fault excuses failed requests.

use super::leader_terms::{LeaderTerm, leader_terms};
use crate::record::{FaultSpan, Request, RunRecord, Stream};
use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

/// After a fault begins or ends, unaffected masters must respond again within this period.
pub const API_SETTLE_PERIOD: Duration = Duration::from_secs(5);
/// The same for pods on unaffected nodes: a node is declared lost after a few seconds, and its endpoints are then
/// removed from every Service.
pub const POD_SETTLE_PERIOD: Duration = Duration::from_secs(15);

/// A node whose agent is silent for longer may be declared lost.
pub const NODE_SILENCE_TIMEOUT: Duration = Duration::from_secs(5);

/// The pods of a silent agent stay ready for this long, if their machine responds.
const SILENT_AGENT_GRACE_PERIOD: Duration = Duration::from_secs(50);

/// A leader whose disk hangs keeps leading for this long, and then gives up leadership and the virtual IP.
const DISK_STALL_TIMEOUT: Duration = Duration::from_secs(5);

/// A leader whose storage fails must be seen to have a successor within this time.
const STORAGE_FAILOVER_TIME: Duration = Duration::from_secs(2);

/// A fault that was never healed counts as ended this long after its injection, so that it does not excuse the rest of
/// the run. Longer than any generated fault lasts.
const MAX_UNHEALED_DURATION: Duration = Duration::from_secs(120);

/// An address moves at most once for each of the three nodes, and a stream has about one request in flight.
const MAX_RESETS_PER_ROLLING_RESTART: usize = 3;

/// The faults of a run, and the periods in which each excuses failures.
pub struct FaultWindows<'a> {
    spans: Vec<&'a FaultSpan>,
    requests: &'a [Request],
    masters: usize,
    terms: Vec<LeaderTerm>,
    /// [`API_SETTLE_PERIOD`] and the run's slack.
    api_settle_period: Duration,
}

fn recovered_at(span: &FaultSpan) -> Duration {
    match span.healed {
        Some(_) => span.recovered_at(),
        None => span.injected.saturating_add(MAX_UNHEALED_DURATION),
    }
}

/// Whether the fault may cause pods to be evicted or restarted.
pub fn may_move_pods(span: &FaultSpan) -> bool {
    span.impact.pods || (span.impact.silent && recovered_at(span).saturating_sub(span.started) >= NODE_SILENCE_TIMEOUT)
}

/// Whether the host's disk may have lost or rejected writes.
pub fn breaks_disk(span: &FaultSpan, host: &str) -> bool {
    let breaks = span.kind == "power-cut" || span.kind.ends_with("-disk");
    breaks && span.skipped.is_none() && span.targets.contains(host)
}

fn overlaps(at: Duration, until: Duration, from: Duration, to: Duration) -> bool {
    from <= until && at <= to
}

impl<'a> FaultWindows<'a> {
    pub fn new(record: &'a RunRecord) -> Self {
        let spans = record.faults.iter().filter(|span| span.skipped.is_none()).collect();
        Self {
            spans,
            requests: &record.requests,
            masters: record.masters,
            terms: leader_terms(record, Duration::MAX),
            api_settle_period: API_SETTLE_PERIOD + record.slack,
        }
    }

    /// The fault that excuses a failed request.
    pub fn excusing_fault(&self, request: &Request) -> Option<&'a FaultSpan> {
        let at = request.at;
        let until = request.end();
        if request.stream.is_api() {
            return self.api_fault(request.stream, &request.through, at, until);
        }
        if request.stream.uses_load_balancer() {
            return self
                .pod_fault("", at, until)
                .or_else(|| self.announcer_fault(at, until))
                .or_else(|| self.announcer_restart(request));
        }

        // A user's application may depend on anything, the API included, for as long as a fault lasts.
        if request.stream == Stream::Probe
            && let Some(active) = self.faults().find(|span| overlaps(at, until, span.started, recovered_at(span)))
        {
            return Some(active);
        }

        let through = &request.through;
        let client_pod_fault = || self.client_pod_fault(through, at, until).filter(|_| request.stream.is_from_pods());
        self.pod_fault(through, at, until)
            .or_else(client_pod_fault)
            .or_else(|| self.stale_rules_fault(through, at, until))
    }

    /// A degraded node may keep announcing an address; a silent one loses it after a short time.
    fn announcer_fault(&self, at: Duration, until: Duration) -> Option<&'a FaultSpan> {
        let after = |from: Duration, to: Duration| overlaps(at, until, from, to.saturating_add(POD_SETTLE_PERIOD));
        self.faults().filter(|span| span.impact.pods || span.impact.silent).find(|span| match span.silences {
            true => {
                after(span.started, span.injected) || after(span.healed.unwrap_or(Duration::MAX), recovered_at(span))
            }
            false => after(span.started, recovered_at(span)),
        })
    }

    /// An agent that is slow to restart loses its addresses, which resets their open connections.
    fn announcer_restart(&self, request: &Request) -> Option<&'a FaultSpan> {
        let is_reset_during = |request: &Request, span: &FaultSpan| {
            request.error.as_ref().is_some_and(|error| error.io_kind == Some(io::ErrorKind::ConnectionReset))
                && overlaps(request.at, request.end(), span.started, recovered_at(span))
        };
        self.faults().filter(|span| span.kind == "rolling-restart" && is_reset_during(request, span)).find(|span| {
            let resets = self.requests.iter().filter(|r| r.stream == request.stream && is_reset_during(r, span));
            resets.count() <= MAX_RESETS_PER_ROLLING_RESTART
        })
    }

    /// The client pod itself may have been hit.
    fn client_pod_fault(&self, through: &str, at: Duration, until: Duration) -> Option<&'a FaultSpan> {
        let hit = |span: &FaultSpan| span.impact.pods && span.targets.contains(through);
        self.faults().find(|span| {
            hit(span) && overlaps(at, until, span.started, recovered_at(span).saturating_add(POD_SETTLE_PERIOD))
        })
    }

    /// The node's agent, which programs the Service rules, was down for so long that pods may have moved meanwhile.
    fn stale_rules_fault(&self, through: &str, at: Duration, until: Duration) -> Option<&'a FaultSpan> {
        let hit = |span: &FaultSpan| span.impact.silent && may_move_pods(span) && span.impact.hosts.contains(through);
        let from = |span: &FaultSpan| span.started + NODE_SILENCE_TIMEOUT;
        self.faults().find(|span| {
            hit(span) && overlaps(at, until, from(span), recovered_at(span).saturating_add(POD_SETTLE_PERIOD))
        })
    }

    fn faults(&self) -> impl Iterator<Item = &'a FaultSpan> + '_ {
        self.spans.iter().copied()
    }

    fn api_fault(&self, stream: Stream, through: &str, at: Duration, until: Duration) -> Option<&'a FaultSpan> {
        // Only the leader serves the virtual IP, so faults on other masters are irrelevant to it. A member that joins
        // and leaves may have become leader.
        let is_relevant =
            |span: &FaultSpan| !stream.uses_vip() || span.impact.hosts.is_empty() || self.hit_leader(span);

        let direct = self.faults().filter(|span| is_relevant(span)).find(|span| {
            let hit = span.impact.hosts.contains(through);
            let during_fault =
                overlaps(at, until, span.started, recovered_at(span).saturating_add(self.api_settle_period));

            let settling =
                |from: Duration, to: Duration| overlaps(at, until, from, to.saturating_add(self.api_settle_period));
            // A restarted master may start an election just before it reports ready.
            let ready = span.ready.map_or(Duration::MAX, |ready| ready.saturating_sub(API_SETTLE_PERIOD));
            let healed = span.healed.unwrap_or(Duration::MAX);
            let is_stalled_leader = span.kind == "hung-disk" && self.hit_leader(span);
            let detection = if is_stalled_leader { DISK_STALL_TIMEOUT } else { Duration::ZERO };
            let near_transition = settling(span.started, span.injected.saturating_add(detection))
                || settling(healed, healed)
                || settling(ready.max(healed), recovered_at(span))
                || self
                    .full_disk_failover(span)
                    .is_some_and(|failover| settling(failover.saturating_sub(STORAGE_FAILOVER_TIME), failover));

            (hit && during_fault)
                || (span.impact.api && (near_transition || (span.impact.slow && self.hit_leader(span) && during_fault)))
        });

        direct.or_else(|| self.quorum_loss(at, until))
    }

    /// When a leader with a full disk was replaced. It keeps working until a write needs more space, which can be at
    /// any time during the fault. It then exits, so only its last term counts.
    fn full_disk_failover(&self, span: &FaultSpan) -> Option<Duration> {
        if span.kind != "full-disk" {
            return None;
        }

        let is_target = |term: &LeaderTerm| span.impact.hosts.contains(&term.leader);
        let fault_period = span.started..=recovered_at(span);

        self.terms
            .windows(2)
            .filter(|pair| is_target(&pair[0]) && !is_target(&pair[1]))
            .map(|pair| pair[1].from)
            .rfind(|failover| fault_period.contains(failover))
    }

    /// Returns one of the responsible faults if so many masters were hit at once that quorum was lost.
    pub fn quorum_loss(&self, at: Duration, until: Duration) -> Option<&'a FaultSpan> {
        let active = |span: &&'a FaultSpan| {
            span.impact.api
                && overlaps(at, until, span.started, recovered_at(span).saturating_add(self.api_settle_period))
        };
        let hosts = self.faults().filter(active).flat_map(|span| &span.impact.hosts);
        let hit: BTreeSet<&String> = hosts.filter(|host| host.starts_with('m')).collect();
        if hit.len() * 2 >= self.masters.max(1) { self.faults().find(active) } else { None }
    }

    /// Whether one of the affected hosts was the leader during the fault.
    pub fn hit_leader(&self, span: &FaultSpan) -> bool {
        let overlapping = |term: &&LeaderTerm| term.from <= recovered_at(span) && span.started <= term.until;
        span.hit_leader || self.terms.iter().filter(overlapping).any(|term| span.impact.hosts.contains(&term.leader))
    }

    fn pod_fault(&self, through: &str, at: Duration, until: Duration) -> Option<&'a FaultSpan> {
        self.faults().filter(|span| span.started <= until).find(|span| {
            let hit = span.impact.hosts.contains(through) && span.impact.pods;
            let end = recovered_at(span);
            (hit && overlaps(at, until, span.started, end.saturating_add(POD_SETTLE_PERIOD)))
                || (span.impact.pods
                    && (overlaps(at, until, span.started, self.settled_at(span, self.noticeable_at(span)))
                        || overlaps(at, until, end, self.settled_at(span, end))))
        })
    }

    /// When the masters can first know of a fault. Only its agent reports a container's, so they may have to wait for it.
    fn noticeable_at(&self, own: &FaultSpan) -> Duration {
        let reported_by = own.injected.saturating_add(POD_SETTLE_PERIOD);
        let hides_it = |span: &&FaultSpan| {
            own.impact.hosts.is_empty()
                && span.impact.silent
                && !span.targets.is_disjoint(&own.targets)
                && overlaps(span.started, recovered_at(span), own.started, reported_by)
        };
        let end = |span: &FaultSpan| recovered_at(span).min(span.injected.saturating_add(SILENT_AGENT_GRACE_PERIOD));

        self.faults().filter(hides_it).map(end).fold(own.injected, Duration::max)
    }

    /// When the masters must have reacted to a change at `from`. This is later if they were disrupted in the meantime.
    fn settled_at(&self, own: &FaultSpan, from: Duration) -> Duration {
        let mut end = from.saturating_add(POD_SETTLE_PERIOD);

        // Each disruption restarts the grace period, and those that begin within it extend it again.
        for span in self.faults().filter(|span| span.impact.api && !std::ptr::eq(*span, own)) {
            for moment in [span.injected, recovered_at(span)] {
                if from <= moment && moment <= end {
                    end = moment.saturating_add(POD_SETTLE_PERIOD);
                }
            }
        }

        // Without quorum the masters can neither withdraw an endpoint nor record a restart. The leader that they elect
        // afterwards may be lost too.
        while let Some(moment) =
            self.next_recovery_without_quorum(end).or_else(|| self.late_leader_loss(own, from, end))
        {
            end = moment.saturating_add(POD_SETTLE_PERIOD);
        }

        end
    }

    /// The last loss of a leader between `from` and `end` whose grace period lasts beyond `end`.
    fn late_leader_loss(&self, own: &FaultSpan, from: Duration, end: Duration) -> Option<Duration> {
        let is_late = |at: Duration| from <= at && at <= end && end < at.saturating_add(POD_SETTLE_PERIOD);
        self.faults()
            .filter(|span| span.impact.api && span.hit_leader && is_late(span.injected) && !std::ptr::eq(*span, own))
            .map(|span| span.injected)
            .max()
    }

    /// If a majority of the masters is down at `at`, when the first of their faults ends.
    fn next_recovery_without_quorum(&self, at: Duration) -> Option<Duration> {
        let is_active =
            |span: &&FaultSpan| span.impact.api && !span.impact.slow && span.started <= at && at < recovered_at(span);
        let hosts = self.faults().filter(is_active).flat_map(|span| &span.impact.hosts);
        let down: BTreeSet<&String> = hosts.filter(|host| host.starts_with('m')).collect();
        if down.len() * 2 < self.masters.max(1) {
            return None;
        }
        self.faults().filter(is_active).filter(|span| !span.impact.hosts.is_empty()).map(recovered_at).min()
    }

    /// A fault that may have removed pods at that time.
    pub fn pod_disruption(&self, at: Duration) -> Option<&'a FaultSpan> {
        let disturbs = |span: &&FaultSpan| {
            may_move_pods(span) && overlaps(at, at, span.started, recovered_at(span).saturating_add(POD_SETTLE_PERIOD))
        };
        self.faults().find(disturbs)
    }

    /// A fault that may have evicted or restarted a pod on this node at that time.
    pub fn pod_disruption_on(
        &self,
        node: &str,
        at: Duration,
        extra_delay: impl Fn(&FaultSpan) -> Duration,
    ) -> Option<&'a FaultSpan> {
        let on_node = |span: &FaultSpan| span.targets.is_empty() || span.targets.contains(node);
        let end = |span: &FaultSpan| self.settled_at(span, recovered_at(span)).saturating_add(extra_delay(span));
        self.faults().find(|span| may_move_pods(span) && on_node(span) && overlaps(at, at, span.started, end(span)))
    }
}

#[cfg(test)]
mod tests;
