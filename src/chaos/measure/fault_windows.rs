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
        Self { spans, requests: &record.requests, masters: record.masters, terms: leader_terms(record, Duration::MAX) }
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
            let during_fault = overlaps(at, until, span.started, recovered_at(span).saturating_add(API_SETTLE_PERIOD));

            let settling =
                |from: Duration, to: Duration| overlaps(at, until, from, to.saturating_add(API_SETTLE_PERIOD));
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
            span.impact.api && overlaps(at, until, span.started, recovered_at(span).saturating_add(API_SETTLE_PERIOD))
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
                    && (overlaps(at, until, span.started, self.settled_at(span, span.injected))
                        || overlaps(at, until, end, self.settled_at(span, end))))
        })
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
mod tests {
    use super::*;
    use crate::record::{FaultImpact, LeaderSample, RequestError};

    fn seconds(n: u64) -> Duration {
        Duration::from_secs(n)
    }

    fn span(host: &str, injected: u64, until: u64) -> FaultSpan {
        let api = host.starts_with('m');
        let pods = host.starts_with('n');
        let targets: BTreeSet<String> = [host.to_owned()].into();
        let impact = FaultImpact { hosts: targets.clone(), api, pods, ..FaultImpact::default() };
        let started = seconds(injected);
        let injected = seconds(injected);

        FaultSpan {
            started,
            injected,
            healed: Some(seconds(until)),
            impact,
            targets,
            description: host.to_owned(),
            ..FaultSpan::default()
        }
    }

    fn excused(faults: Vec<FaultSpan>, stream: Stream, through: &str, at: u64) -> Option<String> {
        let sample = |at, leader: &str, term| LeaderSample {
            at: seconds(at),
            reporter: "m3".to_owned(),
            leader: Some(leader.to_owned()),
            term,
        };

        let leader_samples = vec![sample(0, "m1", 1), sample(200, "m2", 2)];
        let record = RunRecord { faults, masters: 3, leader_samples, ..RunRecord::default() };

        let error = Some(RequestError::from_message("no"));
        let through = through.to_owned();
        let at = seconds(at);
        let duration = seconds(1);
        let request = Request { stream, through, keep_alive_client: None, at, duration, error };

        FaultWindows::new(&record).excusing_fault(&request).map(|span| span.description.clone())
    }

    #[test]
    fn target_master_is_excused_throughout_and_others_briefly() {
        let at = |through, at| excused(vec![span("m1", 100, 140)], Stream::Write, through, at);
        assert_eq!(at("m1", 120).as_deref(), Some("m1"));
        assert_eq!(at("m2", 102).as_deref(), Some("m1"));
        assert_eq!(at("m2", 120), None, "long after the failover");
        assert_eq!(at("m2", 98), None, "before");
        assert_eq!(at("m2", 142).as_deref(), Some("m1"), "when it comes back");
        assert_eq!(at("m1", 160), None);
    }

    #[test]
    fn quorum_loss_excuses_remaining_master() {
        let two = vec![span("m1", 100, 140), span("m2", 110, 150)];
        assert!(excused(two.clone(), Stream::Write, "m3", 130).is_some());
        assert!(excused(two, Stream::Write, "m3", 170).is_none());
    }

    #[test]
    fn restarted_host_is_excused_until_ready() {
        let restarted = FaultSpan { ready: Some(seconds(155)), ..span("m1", 100, 140) };
        let at = |through, at| excused(vec![restarted.clone()], Stream::Write, through, at).is_some();
        assert!(at("m1", 150) && at("m1", 158) && !at("m1", 162));
        assert!(
            at("m2", 142) && !at("m2", 147) && at("m2", 153) && !at("m2", 161),
            "other masters are excused only briefly"
        );
        assert!(excused(vec![span("m1", 100, 140)], Stream::Write, "m1", 150).is_none());
    }

    #[test]
    fn slow_leader_excuses_others_but_slow_follower_does_not() {
        let slow = |host, from, until| {
            let mut span = span(host, from, until);
            span.impact.slow = true;
            vec![span]
        };

        assert!(excused(slow("m1", 100, 140), Stream::Write, "m2", 120).is_some());
        assert!(excused(slow("m3", 100, 140), Stream::Write, "m2", 120).is_none());
        assert!(
            excused(slow("m1", 210, 250), Stream::Write, "m2", 230).is_none(),
            "another master is the leader by then"
        );
        assert!(excused(slow("m2", 190, 250), Stream::Write, "m3", 230).is_some(), "it became leader during the fault");
    }

    #[test]
    fn leader_with_a_hung_disk_fails_over_after_the_stall_timeout() {
        let at = |kind: &str, host, at| {
            let fault = FaultSpan { kind: kind.to_owned(), ..span(host, 100, 140) };
            excused(vec![fault], Stream::Kubectl, "", at).is_some()
        };
        assert!(at("hung-disk", "m1", 107) && !at("hung-disk", "m1", 111));
        assert!(!at("hung-disk", "m2", 107), "a follower");
        assert!(!at("kill", "m1", 107));
    }

    #[test]
    fn leader_with_a_full_disk_is_excused_around_its_failover() {
        let at = |kind: &str, host, until, at| {
            let fault = FaultSpan { kind: kind.to_owned(), ..span(host, 170, until) };
            excused(vec![fault], Stream::Vip, "", at).is_some()
        };

        assert!(at("full-disk", "m1", 230, 198) && at("full-disk", "m1", 230, 203));
        assert!(!at("full-disk", "m1", 230, 196), "the failover took too long");
        assert!(!at("full-disk", "m1", 230, 210), "the successor must serve");
        assert!(!at("full-disk", "m1", 185, 198), "the disk had space again");
        assert!(!at("full-disk", "m2", 230, 198), "the successor's disk");
        assert!(!at("read-only-disk", "m1", 230, 198), "this fault takes effect at once");
    }

    #[test]
    fn only_the_last_replacement_of_a_leader_with_a_full_disk_counts() {
        let failover = |leaders: &[&str]| {
            let sample = |(term, leader): (u64, &&str)| LeaderSample {
                at: seconds(100 + 10 * term),
                reporter: "m3".to_owned(),
                leader: Some((*leader).to_owned()),
                term,
            };
            let leader_samples = (0..).zip(leaders).map(sample).collect();
            let fault = FaultSpan { kind: "full-disk".to_owned(), ..span("m1", 100, 200) };
            let record = RunRecord { leader_samples, ..RunRecord::default() };

            FaultWindows::new(&record).full_disk_failover(&fault)
        };

        assert_eq!(failover(&["m1", "m1", "m1"]), None);
        assert_eq!(failover(&["m1", "m2", "m1", "m3", "m2"]), Some(seconds(130)));
    }

    #[test]
    fn skipped_fault_excuses_nothing() {
        let skipped = FaultSpan { skipped: Some("it does not run".to_owned()), ..span("m1", 100, 140) };
        assert!(excused(vec![skipped], Stream::Write, "m1", 120).is_none());
    }

    #[test]
    fn only_long_agent_silence_excuses_its_node() {
        let silent = |until| {
            let mut span = span("n1", 100, until);
            span.impact = FaultImpact { pods: false, silent: true, ..span.impact };
            vec![span]
        };
        let at = |until, through, at| excused(silent(until), Stream::NodePort, through, at).is_some();
        assert!(at(130, "n1", 120) && at(130, "n1", 140) && !at(130, "n1", 102) && !at(130, "n2", 120));
        assert!(!at(103, "n1", 102) && !at(103, "n1", 106));
    }

    #[test]
    fn pod_fault_excuses_client_pod_but_not_its_node() {
        let mut paused = span("n1", 100, 140);
        paused.impact.hosts.clear();
        let at = |stream, through| excused(vec![paused.clone()], stream, through, 125).is_some();
        assert!(at(Stream::ClusterIp, "n1") && at(Stream::Dns, "n1"));
        assert!(!at(Stream::NodePort, "n1") && !at(Stream::ClusterIp, "n2"));
    }

    #[test]
    fn load_balancer_must_leave_lost_node_but_may_stay_on_slow_one() {
        let at = |silences, at| {
            let fault = FaultSpan { silences, ..span("n1", 100, 190) };
            excused(vec![fault], Stream::Ingress, "", at).is_some()
        };
        assert!(at(true, 105) && !at(true, 130) && at(true, 195) && !at(true, 220));
        assert!(at(false, 130) && !at(false, 220));
        assert_eq!(excused(vec![span("m1", 100, 140)], Stream::Balancer, "", 101), None);
    }

    #[test]
    fn rolling_restart_excuses_only_a_few_reset_load_balancer_connections() {
        let is_excused = |stream, at, kind, count| {
            let restart = FaultSpan { kind: "rolling-restart".to_owned(), ..span("m1", 100, 140) };
            let error = Some(RequestError { io_kind: Some(kind), ..RequestError::default() });
            let at = seconds(at);
            let duration = seconds(1);
            let request = Request { stream, through: String::new(), keep_alive_client: None, at, duration, error };
            let requests = vec![request; count];
            let record = RunRecord { faults: vec![restart], requests, masters: 3, ..RunRecord::default() };
            FaultWindows::new(&record).excusing_fault(&record.requests[0]).is_some()
        };

        let reset = io::ErrorKind::ConnectionReset;
        let refused = io::ErrorKind::ConnectionRefused;
        assert!(is_excused(Stream::Ingress, 120, reset, 3));
        assert!(!is_excused(Stream::Ingress, 120, reset, 4));
        assert!(!is_excused(Stream::Ingress, 120, refused, 1));
        assert!(!is_excused(Stream::Ingress, 141, reset, 1));
        assert!(!is_excused(Stream::NodePort, 120, reset, 1));
    }

    #[test]
    fn master_and_node_faults_do_not_excuse_each_other() {
        assert_eq!(excused(vec![span("m1", 100, 140)], Stream::NodePort, "n1", 110), None);
        assert_eq!(excused(vec![span("n1", 100, 140)], Stream::Read, "m1", 101), None);
    }

    #[test]
    fn brief_agent_outage_excuses_nothing() {
        let mut agent = span("n1", 100, 110);
        agent.impact = FaultImpact { pods: false, ..agent.impact };
        let at = |stream, through, at| excused(vec![agent.clone()], stream, through, at).is_some();
        assert!(!at(Stream::Dns, "n1", 105) && !at(Stream::ClusterIp, "n1", 105) && !at(Stream::NodePort, "n1", 105));
    }

    #[test]
    fn endpoint_cannot_be_withdrawn_without_quorum() {
        let at = |masters: &[&str], at| {
            let down = masters.iter().map(|master| span(master, 90, 160));
            excused(down.chain([span("n1", 100, 300)]).collect(), Stream::NodePort, "n2", at).is_some()
        };
        assert!(at(&["m1", "m2"], 140) && at(&["m1", "m2"], 170));
        assert!(!at(&["m1", "m2"], 180), "quorum has been back for long enough");
        assert!(!at(&["m1"], 140), "two masters are a quorum");
    }

    #[test]
    fn leader_loss_after_quorum_is_back_restarts_the_grace_period() {
        let at = |hit_leader, at| {
            let second = FaultSpan { hit_leader, ..span("m3", 170, 250) };
            let faults = vec![span("m1", 90, 160), span("m2", 90, 160), span("n1", 100, 300), second];
            excused(faults, Stream::NodePort, "n2", at).is_some()
        };
        assert!(at(true, 180) && !at(true, 190));
        assert!(!at(false, 180), "a follower was lost");
    }

    #[test]
    fn unhealed_fault_does_not_excuse_the_rest_of_the_run() {
        let at = |host, stream, at| {
            excused(vec![FaultSpan { healed: None, ..span(host, 100, 140) }], stream, host, at).is_some()
        };
        assert!(at("m1", Stream::Write, 200) && !at("m1", Stream::Write, 300));
        assert!(at("n1", Stream::NodePort, 200) && !at("n1", Stream::NodePort, 300));
    }

    #[test]
    fn cli_request_is_excused_like_a_write_to_the_same_master() {
        let at = |stream, through, at| excused(vec![span("m1", 100, 140)], stream, through, at);
        for second in [98, 102, 120, 142, 160] {
            assert_eq!(at(Stream::Cli, "m1", second), at(Stream::Write, "m1", second), "{second}");
        }
        assert_eq!(at(Stream::Cli, "", 120), None, "it should have failed over");
    }

    #[test]
    fn an_endpoint_must_be_withdrawn_in_time() {
        let lost = vec![span("n1", 100, 190)];
        assert!(excused(lost.clone(), Stream::ClusterIp, "n2", 110).is_some());
        assert!(
            excused(lost.clone(), Stream::ClusterIp, "n2", 125).is_none(),
            "the endpoint should have been withdrawn"
        );
        assert!(excused(lost.clone(), Stream::ClusterIp, "n1", 125).is_some(), "its own node");
        // A new leader restarts every node's grace period.
        let more = [lost, vec![span("m1", 112, 150)]].concat();
        assert!(excused(more, Stream::ClusterIp, "n2", 125).is_some());
    }
}
