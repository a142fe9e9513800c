//! The fault kinds of `chaos run`, and the generation of their schedule. Pure.

use crate::schedule::{FaultSpec, HostSelector, Schedule, Step};
use clap::ValueEnum;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{Rng, SeedableRng};
use std::time::Duration;

/// Delay before the first fault, to record that the application responds.
const WARMUP_PERIOD: Duration = Duration::from_secs(5);

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum FaultKind {
    /// Kill the leader's process
    LeaderKill,
    /// Transfer leadership to another master
    LeaderTransfer,
    /// Simulate the loss of a master's machine
    MasterLoss,
    /// Simulate the loss of a node's machine with all its pods
    NodeLoss,
    /// Disconnect a node from the network; its pods keep running
    NodeCut,
    /// Kill a pod that has a controller
    PodKill,
    /// Simulate the loss of all machines of one zone
    ZoneLoss,
    /// Simulate the loss of all machines of one cluster of a federation
    ClusterLoss,
    /// Disconnect one cluster of a federation; its pods keep running
    ClusterCut,
}

impl FaultKind {
    /// The faults of one host or pod. Those of a zone or cluster are injected only on request.
    pub const DEFAULT: [Self; 6] =
        [Self::LeaderKill, Self::LeaderTransfer, Self::MasterLoss, Self::NodeLoss, Self::NodeCut, Self::PodKill];

    /// The kind that a schedule step was generated from.
    pub fn from_spec(fault: &FaultSpec, masters: &[String]) -> Option<Self> {
        Some(match fault {
            FaultSpec::Kill { .. } => Self::LeaderKill,
            FaultSpec::Transfer { .. } => Self::LeaderTransfer,
            FaultSpec::HostLoss { who } if masters.contains(&who.0) => Self::MasterLoss,
            FaultSpec::HostLoss { .. } => Self::NodeLoss,
            FaultSpec::Unplug { .. } => Self::NodeCut,
            FaultSpec::DeletePod { .. } => Self::PodKill,
            FaultSpec::ZoneLoss { .. } => Self::ZoneLoss,
            FaultSpec::ClusterLoss { .. } => Self::ClusterLoss,
            FaultSpec::ClusterCut { .. } => Self::ClusterCut,
            _ => return None,
        })
    }

    /// Whether the fault needs only the API, and so works on any cluster.
    pub fn needs_only_api(self) -> bool {
        matches!(self, Self::LeaderTransfer | Self::PodKill)
    }

    /// The value of `--fault` for this kind.
    pub fn flag_name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }
}

/// The parameters of a fault schedule.
#[derive(Debug, Clone)]
pub struct ScheduleConfig {
    /// The kinds to cycle through.
    pub kinds: Vec<FaultKind>,
    pub masters: Vec<String>,
    pub nodes: Vec<String>,
    pub zones: Vec<String>,
    pub clusters: Vec<String>,
    /// Total duration; all faults end within it.
    pub length: Duration,
    pub fault_duration: Duration,
    /// Time between the end of one fault and the start of the next.
    pub interval: Duration,
}

impl ScheduleConfig {
    /// Generates faults that never overlap, which an application should survive. Every kind occurs once before any
    /// repeats, in an order determined by the seed.
    pub fn schedule(&self, seed: u64) -> Schedule {
        let mut rng = StdRng::seed_from_u64(seed);
        let (mut steps, mut at, mut remaining) = (Vec::new(), WARMUP_PERIOD, Vec::new());
        while at + self.fault_duration <= self.length {
            if remaining.is_empty() {
                remaining.clone_from(&self.kinds);
                remaining.shuffle(&mut rng);
            }
            let Some(fault) = remaining.pop().and_then(|kind| self.fault(kind, &mut rng)) else { break };
            let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
            steps.push(Step { at_ms: millis(at), for_ms: millis(self.fault_duration), fault });
            at += self.fault_duration + self.interval;
        }
        Schedule { scenario: "run".to_owned(), seed: Some(seed), seconds: self.length.as_secs(), steps }
    }

    fn fault(&self, kind: FaultKind, rng: &mut StdRng) -> Option<FaultSpec> {
        let pick = rng.random_range(0..1_000_000);
        let mut pick_host = |hosts: &[String]| hosts.choose(rng).map(|host| HostSelector(host.clone()));
        Some(match kind {
            FaultKind::LeaderKill => FaultSpec::Kill { who: HostSelector::new("leader") },
            FaultKind::LeaderTransfer => FaultSpec::Transfer { who: HostSelector::new("follower-1") },
            FaultKind::MasterLoss => FaultSpec::HostLoss { who: pick_host(&self.masters)? },
            FaultKind::NodeLoss => FaultSpec::HostLoss { who: pick_host(&self.nodes)? },
            FaultKind::NodeCut => FaultSpec::Unplug { who: pick_host(&self.nodes)? },
            FaultKind::PodKill => FaultSpec::DeletePod { pick },
            FaultKind::ZoneLoss => FaultSpec::ZoneLoss { zone: self.zones.choose(rng)?.clone() },
            FaultKind::ClusterLoss => FaultSpec::ClusterLoss { cluster: self.clusters.choose(rng)?.clone() },
            FaultKind::ClusterCut => FaultSpec::ClusterCut { cluster: self.clusters.choose(rng)?.clone() },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn config(kinds: &[FaultKind], seconds: u64) -> ScheduleConfig {
        let names = |letter: &str| (1..=3).map(|number| format!("{letter}{number}")).collect();
        let (fault_duration, interval) = (Duration::from_secs(20), Duration::from_secs(15));
        let length = Duration::from_secs(seconds);
        ScheduleConfig {
            kinds: kinds.to_vec(),
            masters: names("m"),
            nodes: names("n"),
            zones: names("z"),
            clusters: names("c"),
            length,
            fault_duration,
            interval,
        }
    }

    #[test]
    fn cycles_through_kinds_without_overlap() {
        let config = config(&FaultKind::DEFAULT, 5 + 6 * 35);
        let schedule = config.schedule(7);
        assert_eq!(schedule, config.schedule(7));
        let kinds: BTreeSet<String> = schedule.steps.iter().map(|step| format!("{:?}", step.fault)).collect();
        assert_eq!((schedule.steps.len(), kinds.len()), (6, 6), "{schedule:?}");
        assert!(schedule.steps.windows(2).all(|two| two[0].at_ms + two[0].for_ms < two[1].at_ms));
        assert!((0..20).any(|seed| config.schedule(seed).steps != schedule.steps));
    }

    #[test]
    fn step_maps_back_to_its_kind() {
        for &kind in FaultKind::value_variants() {
            let config = config(&[kind], 30);
            assert_eq!(FaultKind::from_spec(&config.schedule(1).steps[0].fault, &config.masters), Some(kind));
        }
    }

    #[test]
    fn faults_end_before_run_ends() {
        assert_eq!(config(&[FaultKind::PodKill], 24).schedule(1).steps, []);
        assert_eq!(config(&[FaultKind::PodKill], 25).schedule(1).steps.len(), 1);
        let none = ScheduleConfig { nodes: Vec::new(), ..config(&[FaultKind::NodeLoss], 600) };
        assert_eq!(none.schedule(1).steps, []);
    }
}
