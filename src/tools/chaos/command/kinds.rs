//! The fault kinds of `chaos run`, and the generation of their schedule. Pure.

use super::step::Step;
use clap::ValueEnum;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Delay before the first fault, to record that the application responds.
pub const WARMUP_PERIOD: Duration = Duration::from_secs(5);

/// A kind of fault.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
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
    #[default]
    PodKill,
    /// Simulate the loss of all machines of one zone
    ZoneLoss,
    /// Simulate the loss of all machines of one cluster of a federation
    ClusterLoss,
    /// Disconnect one cluster of a federation; its pods keep running
    ClusterCut,
    /// Take down so many masters that the others have no quorum
    QuorumLoss,
    /// Drop all of a pod's packets
    Partition,
    /// Cordon a node and evict the targets on it
    Drain,
    /// Replace the pods of a workload by a rollout
    RollingRestart,
    /// Drop a pod's DNS queries
    DnsFailure,
    /// Kill a pod's containers
    ContainerKill,
    /// Freeze a pod's containers
    ContainerPause,
    /// Kill a pod's containers and drop their unsynced writes
    PowerCut,
    /// Delay the packets that a pod sends
    Delay,
    /// Drop some of a pod's packets
    Loss,
    /// Limit the rate at which a pod sends
    Bandwidth,
    /// Compete for a pod's CPU time
    CpuPressure,
    /// Take some of a pod's memory
    MemoryPressure,
    /// Slow down writes to a pod's volumes
    VolumeSlow,
    /// Fail I/O on a pod's volumes
    VolumeFail,
    /// Fill a pod's volumes
    VolumeFull,
}

impl FaultKind {
    /// The faults of `chaos run` if none is requested.
    pub const DEFAULT: [Self; 6] =
        [Self::LeaderKill, Self::LeaderTransfer, Self::MasterLoss, Self::NodeLoss, Self::NodeCut, Self::PodKill];

    /// Whether the fault is directed at a target pod or its node.
    pub fn is_aimed(self) -> bool {
        let hits_masters =
            matches!(self, Self::LeaderKill | Self::LeaderTransfer | Self::MasterLoss | Self::QuorumLoss);
        !hits_masters && !matches!(self, Self::ZoneLoss | Self::ClusterLoss | Self::ClusterCut)
    }

    /// Whether the fault needs no access to hosts.
    pub fn needs_only_api(self) -> bool {
        self == Self::LeaderTransfer || (self.is_aimed() && !matches!(self, Self::NodeLoss | Self::NodeCut))
    }

    pub fn needs_disk(self) -> bool {
        matches!(self, Self::PowerCut | Self::VolumeSlow | Self::VolumeFail | Self::VolumeFull)
    }

    /// Whether the fault is over as soon as it is injected.
    pub fn is_instant(self) -> bool {
        matches!(self, Self::LeaderTransfer | Self::PodKill | Self::ContainerKill | Self::PowerCut)
    }

    /// Whether pods get SIGTERM and their whole grace period.
    pub fn is_graceful(self) -> bool {
        matches!(self, Self::Drain | Self::RollingRestart)
    }

    /// The name by which [`crate::measure`] knows the fault.
    pub fn recorded_name(self) -> String {
        match self {
            Self::LeaderKill => "kill".to_owned(),
            Self::MasterLoss | Self::NodeLoss => "host-loss".to_owned(),
            Self::NodeCut => "unplug".to_owned(),
            _ => self.flag_name(),
        }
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
    /// Total duration; all faults end within it.
    pub length: Duration,
    pub fault_duration: Duration,
    /// Time between the end of one fault and the start of the next.
    pub interval: Duration,
}

impl ScheduleConfig {
    /// How long a run must be to inject every kind once, and to aim a fault at each of so many workloads.
    pub fn length_to_cover(&self, workloads: usize) -> Duration {
        let aimed = self.kinds.iter().filter(|kind| kind.is_aimed()).count();
        let rounds = if aimed == 0 { 1 } else { workloads.div_ceil(aimed).max(1) };
        let faults = u32::try_from(rounds * self.kinds.len()).unwrap_or(u32::MAX);

        (self.fault_duration + self.interval).saturating_mul(faults).saturating_add(WARMUP_PERIOD)
    }

    /// Generates faults that never overlap, which an application should survive. Every kind occurs once before any
    /// repeats, in an order determined by the seed.
    pub fn schedule(&self, seed: u64) -> Vec<Step> {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut steps = Vec::new();
        let mut remaining = Vec::new();
        let mut at = WARMUP_PERIOD;

        while at + self.fault_duration <= self.length {
            if remaining.is_empty() {
                remaining.clone_from(&self.kinds);
                remaining.shuffle(&mut rng);
            }
            let Some(kind) = remaining.pop() else { break };

            steps.push(Step { pick: Some(rng.random_range(0..1_000_000)), ..Step::new(kind, at, self.fault_duration) });
            at += self.fault_duration + self.interval;
        }
        steps
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(kinds: &[FaultKind], seconds: u64) -> ScheduleConfig {
        ScheduleConfig {
            kinds: kinds.to_vec(),
            length: Duration::from_secs(seconds),
            fault_duration: Duration::from_secs(20),
            interval: Duration::from_secs(15),
        }
    }

    #[test]
    fn cycles_through_kinds_without_overlap() {
        let config = config(&FaultKind::DEFAULT, 5 + 6 * 35);
        let steps = config.schedule(7);

        assert_eq!(steps, config.schedule(7));
        assert_ne!(steps, config.schedule(8));
        assert_eq!(steps.len(), 6);
        assert!(FaultKind::DEFAULT.iter().all(|kind| steps.iter().any(|step| step.fault == *kind)));
        assert!(steps.windows(2).all(|two| two[0].end() < two[1].start()));
    }

    #[test]
    fn covering_run_has_a_fault_for_each_kind_and_workload() {
        for workloads in 0..8 {
            let mut config = config(&FaultKind::DEFAULT, 0);
            config.length = config.length_to_cover(workloads);

            let steps = config.schedule(workloads as u64);
            assert!(steps.iter().filter(|step| step.fault.is_aimed()).count() >= workloads);
            assert!(FaultKind::DEFAULT.iter().all(|kind| steps.iter().any(|step| step.fault == *kind)));
        }
    }

    #[test]
    fn faults_end_before_run_ends() {
        assert!(config(&[FaultKind::PodKill], 24).schedule(1).is_empty());
        assert_eq!(config(&[FaultKind::PodKill], 25).schedule(1).len(), 1);
    }
}
