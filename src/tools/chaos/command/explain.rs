//! Explains outages: which faults preceded them, where the time went, and which weaknesses the cluster can see. Pure.

use super::inventory::{OwnedPod, elements};
use super::kinds::FaultKind;
use super::reference::Reference;
use crate::measure::fault_windows::{API_SETTLE_PERIOD, POD_SETTLE_PERIOD};
use crate::record::{FaultSpan, Request};
use crate::report::{Cause, Outage, Phase};
use std::collections::BTreeSet;
use std::time::Duration;

/// Failures this close together are one outage, even if requests between them succeed.
const MERGE_GAP: Duration = Duration::from_secs(1);

const NO_READINESS_PROBE: &str = "no-readiness-probe";

/// A fault, and the targets that it hit.
pub struct InjectedFault {
    pub kind: FaultKind,
    pub span: FaultSpan,
    pub pods: Vec<OwnedPod>,
    /// The only peer of a network fault.
    pub peer: Option<Reference>,
}

#[cfg(test)]
impl InjectedFault {
    pub fn of(kind: FaultKind, pods: &[OwnedPod]) -> Self {
        Self { kind, span: FaultSpan::default(), pods: pods.to_vec(), peer: None }
    }
}

/// A pod's state from a watch event.
#[derive(Debug, Clone, Default)]
pub struct PodSample {
    pub at: Duration,
    pub uid: String,
    pub workload: Reference,
    pub node: String,
    pub started: bool,
    /// Of each container. The containers of a lost node appear to run until they are started again.
    pub start_times: Vec<String>,
    pub ready: bool,
    /// The pod is terminating, and a container ended by SIGKILL.
    pub killed: bool,
    pub deleted: bool,
}

/// When a pod was seen to be down, and when it or its replacement reached each stage; [`Duration::MAX`] if it never did.
#[derive(Debug, PartialEq)]
struct Milestones {
    detected: Duration,
    scheduled: Duration,
    started: Duration,
    ready: Duration,
}

/// What the cluster showed during a run.
#[derive(Default)]
pub struct Evidence {
    pub faults: Vec<InjectedFault>,
    pub samples: Vec<PodSample>,
    /// Workloads that are known to have no disruption budget.
    pub without_budget: BTreeSet<Reference>,
    /// Workloads with a volume that only one node can mount.
    pub with_local_volume: BTreeSet<Reference>,
    /// Deployments that stop all pods before they start new ones.
    pub with_recreate_strategy: BTreeSet<Reference>,
}

impl Evidence {
    /// The outages of one probe, whose requests are ordered by their start.
    pub fn outages(&self, requests: &[Request]) -> Vec<Outage> {
        let mut periods: Vec<(&Request, Duration)> = Vec::new();
        for (index, request) in requests.iter().enumerate().filter(|(_, request)| request.error.is_some()) {
            let until = requests.get(index + 1).map_or(request.end(), |next| next.at);
            match periods.last_mut() {
                Some((_, end)) if request.at < *end + MERGE_GAP => *end = until,
                _ => periods.push((request, until)),
            }
        }

        // A request that hangs and then succeeds ends the outage only with its response.
        let first_response = |since: Duration| {
            let succeeded = requests.iter().filter(|request| request.at >= since && request.error.is_none());
            succeeded.map(Request::end).min()
        };
        periods.into_iter().map(|(first, last)| self.explain(first, last, first_response(last))).collect()
    }

    /// The last moment at which a fault can begin an outage: shortly after it has ended and its pods are ready again.
    pub fn window_end(&self, fault: &InjectedFault) -> Duration {
        let recoveries = fault.pods.iter().filter_map(|pod| self.milestones(pod, fault.span.started));

        // A pod that went down much later was hit by something else.
        let ended = fault.span.recovered_at();
        let own = recoveries.filter(|recovery| recovery.detected <= ended.saturating_add(POD_SETTLE_PERIOD));
        let recovered = own.map(|recovery| recovery.ready).fold(ended, Duration::max);
        let hits_only_api = fault.span.impact.api && !fault.span.impact.pods;

        recovered.saturating_add(if hits_only_api { API_SETTLE_PERIOD } else { POD_SETTLE_PERIOD })
    }

    /// Whether the probe had a response while none of the workload's containers ran, so that it does not need them.
    fn responded_without(&self, fault: &InjectedFault, pod: &OwnedPod, response: Option<Duration>) -> bool {
        let is_only_replica = self.replicas(&pod.workload(), fault.span.started).len() == 1;
        let recovery =
            self.milestones(pod, fault.span.started).filter(|_| is_only_replica && !fault.kind.is_graceful());

        recovery
            .zip(response)
            .is_some_and(|(recovery, response)| recovery.detected < response && response + MERGE_GAP < recovery.started)
    }

    /// `response` is the first one after the failures, which end at `last`.
    fn explain(&self, first: &Request, last: Duration, response: Option<Duration>) -> Outage {
        let end = response.unwrap_or(last);
        let mut faults: Vec<&InjectedFault> = self.faults.iter().filter(|fault| fault.span.skipped.is_none()).collect();
        faults.retain(|fault| fault.span.started <= end.max(first.end()));
        // A fault that takes no time, such as a kill, has its effect after it has ended.
        let latest = faults.iter().map(|fault| fault.span.started).filter(|at| *at <= first.end()).max();
        faults.retain(|fault| fault.span.recovered_at() >= first.at || Some(fault.span.started) == latest);
        faults.retain(|fault| first.at <= self.window_end(fault));

        let mut causes = Vec::new();
        for fault in &faults {
            let suspects = fault.pods.iter().filter(|pod| !self.responded_without(fault, pod, response));
            for cause in suspects.flat_map(|pod| self.causes(fault, pod)) {
                if !causes.contains(&cause) {
                    causes.push(cause);
                }
            }
        }

        let phases = self.phases(&faults, first.at, end);
        if !fails_while_ready(&phases) {
            causes.retain(|cause| cause.id != NO_READINESS_PROBE);
        }

        if faults.iter().any(|fault| fault.kind == FaultKind::QuorumLoss || fault.span.hit_leader) {
            causes.push(Cause {
                id: "api-unavailable",
                finding: "the Kubernetes API was interrupted; conditions and probes with `from` need it".to_owned(),
                advice: "probe from outside; if that fails too, check whether the application calls the API",
            });
        }

        Outage {
            probe: first.through.clone(),
            start_seconds: first.at.as_secs_f64(),
            seconds: end.saturating_sub(first.at).as_secs_f64(),
            error: first.error.clone().unwrap_or_default().message,
            faults: faults.iter().map(|fault| format!("{}: {}", fault.span.name(), fault.span.description)).collect(),
            phases,
            causes,
        }
    }

    /// Divides an outage by the recovery of the workload that took longest.
    fn phases(&self, faults: &[&InjectedFault], start: Duration, end: Duration) -> Vec<Phase> {
        let mut recoveries: Vec<Milestones> = Vec::new();
        for fault in faults {
            recoveries.extend(fault.pods.iter().filter_map(|pod| self.milestones(pod, fault.span.started)));
        }

        // A pod that went down only after the outage was hit by a later fault.
        recoveries.retain(|recovery| recovery.detected <= end + MERGE_GAP);

        // A pod that became ready only after the outage did not end it.
        let slowest = recoveries.into_iter().max_by_key(|recovery| (recovery.ready <= end + MERGE_GAP, recovery.ready));
        let Some(Milestones { detected, scheduled, started, ready }) = slowest else {
            return vec![Phase { name: "undetected", seconds: end.saturating_sub(start).as_secs_f64() }];
        };

        let ends = [
            ("detection", detected),
            ("scheduling", scheduled),
            ("start", started),
            ("readiness", ready),
            ("application", end),
        ];

        let mut phases = Vec::new();
        let mut from = start;
        for (name, reached) in ends {
            let until = reached.min(end).max(from);
            phases.push(Phase { name, seconds: (until - from).as_secs_f64() });
            from = until;
        }
        phases
    }

    fn milestones(&self, pod: &OwnedPod, since: Duration) -> Option<Milestones> {
        let workload = pod.workload();
        let mut samples: Vec<&PodSample> =
            self.samples.iter().filter(|sample| sample.at >= since && sample.workload == workload).collect();

        // Another replica that is briefly unready is not this pod's replacement.
        let earlier = self.samples.iter().filter(|sample| sample.at < since);
        let existing: BTreeSet<&str> = earlier.map(|sample| sample.uid.as_str()).collect();
        samples.retain(|sample| sample.uid == pod.uid() || !existing.contains(sample.uid.as_str()));

        let down_at = |uid: &str| samples.iter().find(|sample| sample.uid == uid && !sample.ready).map(|down| down.at);
        let detected = down_at(pod.uid())?;

        let recovered =
            samples.iter().find(|sample| sample.ready && down_at(&sample.uid).is_some_and(|at| at < sample.at));
        let successor = recovered.or(samples.last())?;
        let successor_since = down_at(&successor.uid).unwrap_or(detected);
        let first = |reached: &dyn Fn(&PodSample) -> bool| {
            let mut own = samples.iter().filter(|sample| sample.uid == successor.uid && sample.at >= successor_since);
            own.find(|sample| reached(sample)).map_or(Duration::MAX, |sample| sample.at)
        };

        Some(Milestones {
            detected,
            scheduled: first(&|sample| !sample.node.is_empty()),
            started: first(&|sample| sample.started && sample.start_times == successor.start_times),
            ready: first(&|sample| sample.ready),
        })
    }

    /// The nodes of the workload's ready pods at a time.
    fn replicas(&self, workload: &Reference, at: Duration) -> Vec<&str> {
        let mut seen = BTreeSet::new();
        let earlier = self.samples.iter().rev().filter(|sample| sample.at <= at && sample.workload == *workload);
        earlier
            .filter(|sample| seen.insert(sample.uid.clone()) && sample.ready)
            .map(|sample| sample.node.as_str())
            .collect()
    }

    fn causes(&self, fault: &InjectedFault, pod: &OwnedPod) -> Vec<Cause> {
        let workload = pod.workload();
        let replicas = self.replicas(&workload, fault.span.started);
        let hits_node = !fault.span.targets.is_empty();
        let mut causes = Vec::new();
        let mut add = |id: &'static str, finding: &str, advice: &'static str| {
            causes.push(Cause { id, finding: format!("{workload} {finding}"), advice });
        };

        // In a Deployment's rollout, the strategy decides, not the number of replicas.
        let is_rollout = fault.kind == FaultKind::RollingRestart && workload.kind == "deployment";
        if is_rollout && self.with_recreate_strategy.contains(&workload) {
            let advice = match pod.may_hold_data() {
                true => "keep it if two pods must not use the data at once, and roll out when an outage is acceptable",
                false => "use the strategy RollingUpdate",
            };
            add("recreate-strategy", "has the strategy Recreate, which stops all pods before it starts one", advice);
        }
        if replicas.len() == 1 && !is_rollout {
            let advice = match pod.may_hold_data() {
                true => {
                    "if it keeps data, use the application's own replication and failover: copies of the pod share no data"
                }
                false => "run at least two replicas",
            };
            add("one-replica", "has one replica that is ready", advice);
        }
        if hits_node && replicas.len() > 1 && replicas.iter().all(|node| *node == pod.node()) {
            let finding = format!("has all replicas on one node, {}", pod.node());
            add("one-node", &finding, "spread them with topologySpreadConstraints on kubernetes.io/hostname");
        }
        if elements(&pod.object["spec"]["containers"]).iter().all(|container| container["readinessProbe"].is_null()) {
            let advice = "add a readinessProbe, so that only pods that can respond get requests";
            add(NO_READINESS_PROBE, "has no readiness probe", advice);
        }
        if fault.kind == FaultKind::Drain && self.without_budget.contains(&workload) {
            add("no-disruption-budget", "has no disruption budget", "add a PodDisruptionBudget with maxUnavailable: 1");
        }
        if hits_node && self.with_local_volume.contains(&workload) {
            let finding = format!("has a local volume, so its pod cannot leave {}", pod.node());
            let advice = "give its claim `storageClassName: replicated` (`raftsman volume move CLAIM --class replicated` \
                keeps the data), or replicate the data to a pod on another node";
            add("local-volume", &finding, advice);
        }
        if fault.kind.is_graceful() && self.samples.iter().any(|sample| sample.uid == pod.uid() && sample.killed) {
            let advice = "on SIGTERM, finish open requests and exit; in a shell script, start the server with exec";
            add("sigterm-ignored", "ignored SIGTERM and was killed after its grace period", advice);
        }
        causes
    }
}

/// Whether requests failed while the pods counted as ready, which is all that a readiness probe can prevent. That is the last
/// phase. A moment of it is normal at the end of a longer outage, because endpoints follow readiness with a delay.
fn fails_while_ready(phases: &[Phase]) -> bool {
    let total: f64 = phases.iter().map(|phase| phase.seconds).sum();

    phases.last().is_some_and(|last| last.seconds >= MERGE_GAP.as_secs_f64().min(total / 2.0))
}

#[cfg(test)]
mod tests {
    use super::super::inventory::test_pod;
    use super::*;
    use crate::record::{RequestError, Stream};

    #[test]
    fn an_outage_lasts_until_the_first_response() {
        let request = |second: u64| Request {
            stream: Stream::Probe,
            through: "web".to_owned(),
            keep_alive_client: None,
            at: Duration::from_secs(second),
            duration: Duration::from_secs((12 - second).min(5)),
            error: (second < 7).then(|| RequestError::from_message("timed out")),
        };

        let requests: Vec<Request> = (0..=12).map(request).collect();
        assert_eq!(Evidence::default().outages(&requests)[0].seconds, 12.0);
    }

    /// The outage of a probe that fails in these seconds, around one fault at 1 s.
    fn outage(evidence: &Evidence, failing: std::ops::Range<u64>) -> Outage {
        let request = |second: u64| Request {
            stream: Stream::Probe,
            through: "web".to_owned(),
            keep_alive_client: None,
            at: Duration::from_secs(second),
            duration: Duration::ZERO,
            error: failing.contains(&second).then(|| RequestError::from_message("refused")),
        };

        evidence.outages(&(0..60).map(request).collect::<Vec<_>>()).remove(0)
    }

    /// The fault takes the only replica down from 2 s to 20 s.
    fn evidence_of(kind: FaultKind, pod: OwnedPod) -> Evidence {
        let sample = |second, uid: &str, is_up: bool| PodSample {
            at: Duration::from_secs(second),
            uid: uid.to_owned(),
            workload: pod.workload(),
            node: pod.node().to_owned(),
            started: is_up,
            ready: is_up,
            ..PodSample::default()
        };
        let samples = vec![sample(0, "a", true), sample(2, "a", false), sample(3, "b", false), sample(20, "b", true)];

        let started = Duration::from_secs(1);
        let span = FaultSpan { started, healed: Some(started), ..FaultSpan::default() };
        Evidence {
            faults: vec![InjectedFault { kind, span, pods: vec![pod], peer: None }],
            samples,
            ..Evidence::default()
        }
    }

    #[test]
    fn outage_long_after_a_fault_is_unexplained() {
        let mut evidence = evidence_of(FaultKind::LeaderTransfer, test_pod("web", "a", "n1"));
        evidence.faults[0].pods.clear();
        evidence.faults[0].span.impact.api = true;

        assert_eq!(outage(&evidence, 3..5).faults.len(), 1);
        assert!(outage(&evidence, 29..31).faults.is_empty());
    }

    #[test]
    fn workload_is_not_blamed_if_the_probe_responds_without_it() {
        let evidence = evidence_of(FaultKind::NodeLoss, test_pod("db", "a", "n1"));

        assert_eq!(outage(&evidence, 1..7).causes, []);
        assert_eq!(outage(&evidence, 1..21).causes[0].id, "one-replica");
        assert_eq!(outage(&evidence, 1..60).causes[0].id, "one-replica");
    }

    #[test]
    fn a_missing_readiness_probe_is_blamed_only_for_failures_while_ready() {
        let evidence = evidence_of(FaultKind::NodeLoss, test_pod("cache", "a", "n1"));
        let is_blamed = |failing| outage(&evidence, failing).causes.iter().any(|cause| cause.id == NO_READINESS_PROBE);

        assert!(!is_blamed(1..20));
        assert!(is_blamed(1..25) && is_blamed(22..23));
    }

    #[test]
    fn advice_never_doubles_a_database() {
        let advice = |image: &str| {
            let mut pod = test_pod("app", "a", "n1");
            pod.object["spec"]["containers"][0]["image"] = image.into();
            outage(&evidence_of(FaultKind::PodKill, pod), 1..21).causes[0].advice
        };

        assert!(advice("nginx").contains("two replicas"));
        assert!(!advice("docker.io/library/postgres:17").contains("replicas"));
    }

    #[test]
    fn recreate_strategy_explains_an_outage_in_a_rollout() {
        let pod = test_pod("web", "a", "n1");
        let mut evidence = evidence_of(FaultKind::RollingRestart, pod.clone());
        evidence.with_recreate_strategy.insert(pod.workload());

        assert_eq!(outage(&evidence, 1..21).causes[0].id, "recreate-strategy");
    }

    #[test]
    fn a_later_loss_of_the_pod_is_not_the_detection_of_an_outage() {
        let pod = test_pod("web", "a", "n1");
        let at = Duration::from_secs(10);
        let down = PodSample { at, uid: "a".to_owned(), workload: pod.workload(), ..PodSample::default() };
        let evidence = Evidence { samples: vec![down], ..Evidence::default() };
        let fault =
            InjectedFault { kind: FaultKind::Partition, span: FaultSpan::default(), pods: vec![pod], peer: None };

        assert_eq!(evidence.phases(&[&fault], Duration::ZERO, at / 2)[0].name, "undetected");
        assert_eq!(evidence.phases(&[&fault], Duration::ZERO, at * 2)[0].name, "detection");
    }

    #[test]
    fn a_pod_of_a_lost_node_starts_only_when_the_node_is_back() {
        let pod = test_pod("web", "a", "n1");
        let sample = |second: u64, start_time: &str| PodSample {
            at: Duration::from_secs(second),
            uid: "a".to_owned(),
            workload: pod.workload(),
            node: "n1".to_owned(),
            started: true,
            start_times: vec![start_time.to_owned()],
            ready: second == 16,
            ..PodSample::default()
        };
        let samples = vec![sample(5, "old"), sample(14, "new"), sample(16, "new")];
        let evidence = Evidence { samples, ..Evidence::default() };

        let [detected, scheduled, started, ready] = [5, 5, 14, 16].map(Duration::from_secs);
        assert_eq!(evidence.milestones(&pod, Duration::ZERO), Some(Milestones { detected, scheduled, started, ready }));
    }

    #[test]
    fn divides_an_outage_and_names_its_causes() {
        let pod = test_pod("web", "a", "n1");
        let sample = |second, uid: &str, node: &str, progress: u8| PodSample {
            at: Duration::from_secs(second),
            uid: uid.to_owned(),
            workload: pod.workload(),
            node: node.to_owned(),
            started: progress > 0,
            ready: progress > 1,
            ..PodSample::default()
        };
        let samples = vec![
            sample(0, "a", "n1", 2),
            sample(0, "b", "n1", 2),
            sample(5, "a", "n1", 1),
            sample(6, "c", "n2", 0),
            sample(7, "b", "n1", 1),
            sample(8, "c", "n2", 1),
            sample(9, "b", "n1", 2),
            sample(11, "c", "n2", 2),
        ];
        let span =
            FaultSpan { started: Duration::from_secs(1), targets: ["n1".to_owned()].into(), ..FaultSpan::default() };
        let faults = vec![InjectedFault { kind: FaultKind::NodeLoss, span, pods: vec![pod], peer: None }];
        let request = |second: u64| Request {
            stream: Stream::Probe,
            through: "web".to_owned(),
            keep_alive_client: None,
            at: Duration::from_secs(second),
            duration: Duration::ZERO,
            error: (1..12).contains(&second).then(|| RequestError::from_message("refused")),
        };

        let requests: Vec<Request> = (0..15).map(request).collect();
        let outages = Evidence { faults, samples, ..Evidence::default() }.outages(&requests);

        assert_eq!(outages.len(), 1);
        assert_eq!(outages[0].phases.iter().map(|phase| phase.seconds).collect::<Vec<_>>(), [4.0, 1.0, 2.0, 3.0, 1.0]);
        assert_eq!(
            outages[0].causes.iter().map(|cause| cause.id).collect::<Vec<_>>(),
            ["one-node", "no-readiness-probe"]
        );
    }
}
