//! The file format of a fault schedule.

use super::HostSelector;
use serde::{Deserialize, Serialize};

/// A sequence of faults to inject into a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Schedule {
    pub scenario: String,
    /// The seed that generated the schedule; absent if it was written by hand.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seed: Option<u64>,
    /// Duration of the run. All faults are healed at its end.
    pub seconds: u64,
    /// Ordered by start time.
    pub steps: Vec<Step>,
}

/// One fault, with its start time and duration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Step {
    /// Milliseconds after the start of the run.
    pub at_ms: u64,
    /// Milliseconds until the fault is healed.
    pub for_ms: u64,
    #[serde(flatten)]
    pub fault: FaultSpec,
}

/// A fault. `who` is the target host; `pick` selects one of the candidates, such as a node's pods.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "fault", rename_all = "kebab-case", rename_all_fields = "camelCase")]
#[allow(missing_docs, reason = "fields are named for what they hold")]
pub enum FaultSpec {
    /// SIGKILL to a host's raftsman process. Healing restarts it.
    Kill { who: HostSelector },
    /// SIGTERM to a host's raftsman process. Healing restarts it.
    Terminate { who: HostSelector },
    /// SIGSTOP to a host's raftsman process. Healing sends SIGCONT.
    Pause { who: HostSelector },
    /// SIGKILL to the supervisor of one of a node's pods.
    KillSupervisor { who: HostSelector, pick: u64 },
    /// SIGTERM to a pod's supervisor.
    TerminateSupervisor { who: HostSelector, pick: u64 },
    /// SIGSTOP to a pod's supervisor.
    PauseSupervisor { who: HostSelector, pick: u64 },
    /// SIGKILL to the guard of one of a node's fenced pods.
    KillGuard { who: HostSelector, pick: u64 },
    /// SIGTERM to a fenced pod's guard.
    TerminateGuard { who: HostSelector, pick: u64 },
    /// SIGSTOP to a fenced pod's guard.
    PauseGuard { who: HostSelector, pick: u64 },
    /// SIGKILL to the init process of one of a node's containers.
    KillContainer { who: HostSelector, pick: u64 },
    /// SIGTERM to a container's init process, which ignores it unless it has a handler.
    TerminateContainer { who: HostSelector, pick: u64 },
    /// SIGSTOP to a container's init process.
    PauseContainer { who: HostSelector, pick: u64 },
    /// The whole host goes down, including its network. Healing restarts it.
    HostLoss { who: HostSelector },
    /// Several hosts go down at once, and their disks lose unsynced writes.
    PowerCut { who: Vec<HostSelector> },
    /// A network partition between two groups of hosts.
    Partition { from: Vec<HostSelector>, to: Vec<HostSelector>, one_way: bool },
    /// An intermittent partition.
    Flap { from: Vec<HostSelector>, to: Vec<HostSelector>, period_ms: u64 },
    /// The host is disconnected from the whole network, including the test clients.
    Unplug { who: HostSelector },
    /// Drops packets from a host.
    Loss { who: HostSelector, percent: u32 },
    /// Duplicates packets to a host.
    Duplicate { who: HostSelector, percent: u32 },
    /// Delays a host's packets; `ms` is the total for both directions.
    Delay { who: HostSelector, ms: u64 },
    /// Limits a host's inbound bandwidth.
    SlowLink { who: HostSelector, kbit: u32 },
    /// Limits a host's disk writes per second.
    SlowDisk { who: HostSelector, iops: u32 },
    /// A host's disk is full.
    FullDisk { who: HostSelector },
    /// A host's disk becomes read-only.
    ReadOnlyDisk { who: HostSelector },
    /// Every write to a host's disk hangs.
    HungDisk { who: HostSelector },
    /// Every operation on a host's disk fails with EIO.
    FailedDisk { who: HostSelector },
    /// Limits a host's raftsman process to a percentage of one CPU.
    Starve { who: HostSelector, percent: u32 },
    /// Limits the whole host, including its pods and their supervisors, to a percentage of one CPU.
    StarveHost { who: HostSelector, percent: u32 },
    /// Offsets a host's wall clock.
    ClockJump { who: HostSelector, seconds: i64 },
    /// A host starts with an expired certificate.
    ExpiredCertificate { who: HostSelector },
    /// Restarts all hosts, one at a time.
    RollingRestart,
    /// Transfers leadership.
    Transfer { who: HostSelector },
    /// A master joins. Healing removes it.
    AddMaster,
    /// A master's machine is replaced by an empty one.
    ReplaceMaster { who: HostSelector },
    /// A node joins. Healing removes it.
    AddNode,
    /// These masters, at least a majority, are down together.
    QuorumLoss { who: Vec<HostSelector> },
    /// A backup is taken; healing restores the masters from it.
    Restore,
    /// All masters are lost; healing recovers the cluster from this one's disk alone.
    Recover { who: HostSelector },
    /// All masters' disks are copied; healing puts the copies back.
    RollBackDisks,
}

impl FaultSpec {
    /// The fault kind, as written in a schedule file.
    pub fn kind(&self) -> String {
        let value = serde_json::to_value(self).unwrap_or_default();
        value["fault"].as_str().unwrap_or_default().to_owned()
    }
}

impl FaultSpec {
    /// Whether the target stops communicating with all other hosts as soon as the fault begins. The leader failover
    /// guarantees apply to these faults.
    pub fn silences(&self) -> bool {
        match self {
            Self::Kill { .. }
            | Self::Pause { .. }
            | Self::HostLoss { .. }
            | Self::Unplug { .. }
            | Self::PowerCut { .. } => true,
            Self::Partition { one_way, .. } => !one_way,
            _ => false,
        }
    }
}

impl Schedule {
    /// Whether a node is down for so long that its pod identities must move: longer than the fencing deadline plus the
    /// leader's safety margin, even on an overloaded machine.
    pub fn must_move(&self) -> bool {
        let one_node = |from: &[HostSelector]| matches!(from, [HostSelector(name)] if name.starts_with('n'));
        self.steps.iter().filter(|step| step.for_ms >= 50_000).any(|step| match &step.fault {
            FaultSpec::HostLoss { who } | FaultSpec::Unplug { who } | FaultSpec::Pause { who } => {
                who.0.starts_with('n')
            }
            FaultSpec::Partition { from, .. } => one_node(from),
            _ => false,
        })
    }

    /// Whether the masters are made to lose acknowledged writes, so that the API's history is not linearizable by
    /// design.
    pub fn loses_writes(&self) -> bool {
        self.steps
            .iter()
            .any(|step| matches!(step.fault, FaultSpec::Restore | FaultSpec::Recover { .. } | FaultSpec::RollBackDisks))
    }

    /// Whether hosts need an adjustable clock.
    pub fn moves_clocks(&self) -> bool {
        self.steps.iter().any(|step| matches!(step.fault, FaultSpec::ClockJump { .. }))
    }

    /// Whether hosts need dedicated disks.
    pub fn breaks_disks(&self) -> bool {
        let breaks = |fault: &FaultSpec| {
            matches!(
                fault,
                FaultSpec::PowerCut { .. }
                    | FaultSpec::SlowDisk { .. }
                    | FaultSpec::FullDisk { .. }
                    | FaultSpec::ReadOnlyDisk { .. }
                    | FaultSpec::HungDisk { .. }
                    | FaultSpec::FailedDisk { .. }
            )
        };
        self.steps.iter().any(|step| breaks(&step.fault))
    }
}
