//! Chooses what a fault hits. Pure.

use super::budgets::violation;
use super::coverage::Coverage;
use super::inventory::{OwnedPod, ROLLING_KINDS};
use super::kinds::FaultKind;
use super::reference::Reference;
use super::step::Step;
use super::zones::Zone;
use crate::record::FaultImpact;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use std::cmp::Reverse;

#[derive(Debug, Clone)]
pub enum FaultTarget {
    /// A host's own process.
    Process(String),
    /// So many masters that the others have no quorum.
    Quorum(Vec<String>),
    /// A host with all its pods.
    Host(String),
    /// A host's link.
    Link(String),
    Zone(Zone),
    /// All hosts of a cluster.
    Cluster(String),
    /// A cluster's connection to everything else.
    ClusterNetwork(String),
    /// The current leader's leadership.
    Leadership,
    /// The targets on a node.
    Drain(String),
    Rollout(Reference),
    Pod(OwnedPod),
}

impl FaultTarget {
    pub fn hosts(&self) -> &[String] {
        match self {
            Self::Process(host) | Self::Host(host) | Self::Link(host) | Self::Drain(host) => std::slice::from_ref(host),
            Self::Quorum(hosts) | Self::Zone(Zone { hosts, .. }) => hosts,
            _ => &[],
        }
    }

    fn hits(&self, pod: &OwnedPod) -> bool {
        match self {
            Self::Host(_) | Self::Link(_) | Self::Zone(_) => self.hosts().iter().any(|host| host == pod.node()),
            Self::Drain(node) => node == pod.node() && pod.has_controller() && pod.workload().kind != "daemonset",
            Self::Rollout(workload) => pod.workload() == *workload,
            Self::Pod(target) => target.uid() == pod.uid(),
            _ => false,
        }
    }

    /// The parts of the cluster that the fault may disturb.
    pub fn impact(&self) -> FaultImpact {
        let hosts = self.hosts().iter().cloned().collect();
        match self {
            Self::Process(host) => FaultImpact::from_process(host),
            Self::Host(host) | Self::Link(host) => FaultImpact::from_hosts(&[host]),
            Self::Leadership | Self::Quorum(_) => FaultImpact { hosts, api: true, ..FaultImpact::default() },
            Self::Zone(_) => FaultImpact { hosts, api: true, pods: true, ..FaultImpact::default() },
            _ => FaultImpact { hosts, pods: true, ..FaultImpact::default() },
        }
    }
}

/// One way to carry out a step.
#[derive(Debug, Clone)]
pub struct Candidate {
    pub target: FaultTarget,
    /// The run's targets that it hits.
    pub pods: Vec<OwnedPod>,
    /// Why it must not be chosen.
    pub objection: Option<String>,
}

impl Candidate {
    pub fn describe(&self, step: &Step) -> String {
        let effect = match &self.target {
            FaultTarget::Process(host) => format!("process of {host} killed"),
            FaultTarget::Quorum(hosts) => format!("masters {} down", hosts.join(", ")),
            FaultTarget::Host(host) => format!("host {host} lost with all its pods"),
            FaultTarget::Link(host) => format!("host {host} disconnected"),
            FaultTarget::Zone(Zone { name, hosts }) => format!("zone {name} lost with hosts {}", hosts.join(", ")),
            FaultTarget::Cluster(name) => format!("cluster {name} lost with all its hosts"),
            FaultTarget::ClusterNetwork(name) => format!("cluster {name} disconnected"),
            FaultTarget::Leadership => "leadership transferred".to_owned(),
            FaultTarget::Drain(node) => format!("node {node} drained"),
            FaultTarget::Rollout(workload) => format!("{workload} restarted"),
            FaultTarget::Pod(pod) => {
                return match &step.peer {
                    Some(peer) => format!("pod {} to {peer}", pod.qualified_name()),
                    None if step.fault == FaultKind::PodKill => format!("pod {} killed", pod.qualified_name()),
                    None => format!("pod {}", pod.qualified_name()),
                };
            }
        };

        let names: Vec<String> = self.pods.iter().map(OwnedPod::qualified_name).collect();
        if names.is_empty() { effect } else { format!("{effect}; hits {}", names.join(", ")) }
    }
}

/// The hosts, zones and clusters that faults can reach.
#[derive(Default)]
pub struct Topology {
    pub masters: Vec<String>,
    pub nodes: Vec<String>,
    pub zones: Vec<Zone>,
    pub clusters: Vec<String>,
}

/// The cluster just before a step.
#[derive(Default)]
pub struct Snapshot {
    pub leader: Option<String>,
    /// All pods that the step could affect, also those that are not targets.
    pub pods: Vec<OwnedPod>,
    /// The running targets of the run.
    pub targets: Vec<OwnedPod>,
    /// The targets that the step aims at. `None` if neither the run nor the step has any.
    pub aimed: Option<Vec<OwnedPod>>,
    pub budgets: Vec<PodDisruptionBudget>,
}

impl Snapshot {
    /// An aimed fault has one candidate for each pod, so the same `pick` means the same pod in different faults.
    pub fn candidates(&self, step: &Step, topology: &Topology) -> Vec<Candidate> {
        let is_allowed = |host: &str| step.host.as_deref().is_none_or(|named| named == host);
        let pods = self.aimed.as_ref().unwrap_or(&self.targets).iter().filter(|pod| is_allowed(pod.node())).cloned();

        let mut nodes = topology.nodes.clone();
        if self.aimed.is_some() && (step.host.is_none() || step.target.is_some() || step.selector.is_some()) {
            nodes = pods.clone().map(|pod| pod.node().to_owned()).collect();
        }
        nodes.retain(|node| is_allowed(node));

        let mut leader_first = topology.masters.clone();
        leader_first.sort_by_key(|master| Some(master) != self.leader.as_ref());

        let targets: Vec<FaultTarget> = match step.fault {
            FaultKind::LeaderKill => leader_first.into_iter().take(1).map(FaultTarget::Process).collect(),
            FaultKind::LeaderTransfer => vec![FaultTarget::Leadership],
            FaultKind::QuorumLoss => vec![FaultTarget::Quorum(leader_first[..leader_first.len().div_ceil(2)].to_vec())],
            FaultKind::MasterLoss => {
                topology.masters.iter().filter(|master| is_allowed(master)).cloned().map(FaultTarget::Host).collect()
            }
            FaultKind::NodeLoss => nodes.into_iter().map(FaultTarget::Host).collect(),
            FaultKind::NodeCut => nodes.into_iter().map(FaultTarget::Link).collect(),
            FaultKind::ZoneLoss => topology.zones.iter().cloned().map(FaultTarget::Zone).collect(),
            FaultKind::ClusterLoss => topology.clusters.iter().cloned().map(FaultTarget::Cluster).collect(),
            FaultKind::ClusterCut => topology.clusters.iter().cloned().map(FaultTarget::ClusterNetwork).collect(),
            FaultKind::Drain => pods.map(|pod| FaultTarget::Drain(pod.node().to_owned())).collect(),
            FaultKind::RollingRestart => pods.map(|pod| FaultTarget::Rollout(pod.workload())).collect(),
            _ => pods.map(FaultTarget::Pod).collect(),
        };

        let candidate = |target: FaultTarget| {
            let pods: Vec<OwnedPod> = self.targets.iter().filter(|pod| target.hits(pod)).cloned().collect();
            Candidate { objection: self.objection(step.fault, &target, &pods), target, pods }
        };
        targets.into_iter().map(candidate).collect()
    }

    fn objection(&self, kind: FaultKind, target: &FaultTarget, hit: &[OwnedPod]) -> Option<String> {
        let affected = self.pods.iter().filter(|pod| target.hits(pod));
        match target {
            FaultTarget::Pod(pod) if kind.needs_disk() && !pod.has_disk() => {
                Some(format!("pod {} has no volume on a disk", pod.name()))
            }
            FaultTarget::Pod(_) if kind != FaultKind::PodKill => None,
            FaultTarget::Pod(pod) if !pod.has_controller() => Some(format!("pod {} has no controller", pod.name())),
            FaultTarget::Drain(node) if hit.is_empty() => Some(format!("no target on {node} can be evicted")),
            // A drain proceeds if any one pod may go.
            FaultTarget::Drain(_) => hit.iter().map(|pod| self.budget_violation(std::iter::once(pod))).min().flatten(),
            FaultTarget::Rollout(workload) if !ROLLING_KINDS.contains(&workload.kind.as_str()) => {
                Some(format!("{workload} has no rolling updates"))
            }
            FaultTarget::Rollout(workload) => (affected.filter(|pod| pod.is_running()).count() > hit.len())
                .then(|| format!("{workload} has pods that are not targets")),
            _ => self.budget_violation(affected),
        }
    }

    fn budget_violation<'a>(&self, pods: impl Iterator<Item = &'a OwnedPod>) -> Option<String> {
        if self.budgets.is_empty() {
            return None;
        }
        let pods: Vec<Pod> = pods.filter_map(|pod| pod.typed().ok()).collect();
        violation(&pods.iter().collect::<Vec<_>>(), &self.budgets)
    }
}

/// The first candidate without an objection from the step's `pick` on, otherwise the picked one.
///
/// With `coverage`, those that hit the most untested workloads come first.
pub fn choose(mut candidates: Vec<Candidate>, step: &Step, coverage: Option<&Coverage>) -> Option<Candidate> {
    let picked = step.pick.unwrap_or_default().checked_rem(candidates.len())?;
    candidates.rotate_left(picked);

    let untested = |candidate: &Candidate| coverage.map(|coverage| coverage.untested_among(&candidate.pods));
    candidates.into_iter().min_by_key(|candidate| (candidate.objection.is_some(), Reverse(untested(candidate))))
}

#[cfg(test)]
mod tests {
    use super::super::explain::InjectedFault;
    use super::super::inventory::test_pod;
    use super::*;
    use crate::record::FaultSpan;

    #[test]
    fn generated_faults_prefer_an_untested_workload() {
        let pods = vec![test_pod("web", "a", "n1"), test_pod("web", "b", "n2"), test_pod("db", "c", "n2")];
        let snapshot = Snapshot { pods: pods.clone(), targets: pods.clone(), ..Snapshot::default() };
        let step = Step::default();
        let chosen = |coverage: Option<&Coverage>| {
            choose(snapshot.candidates(&step, &Topology::default()), &step, coverage).unwrap().describe(&step)
        };

        let mut coverage = Coverage::new(&pods);
        coverage.add(&InjectedFault {
            kind: step.fault,
            span: FaultSpan::default(),
            pods: pods[..1].to_vec(),
            peer: None,
        });

        assert_eq!(chosen(None), "pod shop/a killed");
        assert_eq!(chosen(Some(&coverage)), "pod shop/c killed");
    }

    #[test]
    fn faults_aim_only_at_targets() {
        let pods = vec![test_pod("web", "a", "n2"), test_pod("web", "b", "n1"), test_pod("other", "c", "n2")];
        let targets = pods[..1].to_vec();
        let snapshot = Snapshot { pods, aimed: Some(targets.clone()), targets, ..Snapshot::default() };
        let topology = Topology { nodes: vec!["n1".to_owned(), "n2".to_owned()], ..Topology::default() };

        for (fault, expected) in [
            (FaultKind::PodKill, "pod shop/a killed"),
            (FaultKind::NodeCut, "host n2 disconnected; hits shop/a"),
            (FaultKind::Drain, "node n2 drained; hits shop/a"),
            (FaultKind::RollingRestart, "shop/deployment/web has pods that are not targets"),
            (FaultKind::PowerCut, "pod a has no volume on a disk"),
        ] {
            let step = Step { fault, pick: Some(2), ..Step::default() };
            let chosen = choose(snapshot.candidates(&step, &topology), &step, None).unwrap();
            assert_eq!(chosen.objection.clone().unwrap_or(chosen.describe(&step)), expected);
        }
    }
}
