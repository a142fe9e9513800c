//! Resource usage as reported to the agent.

use std::time::{Duration, SystemTime};

/// CPU and memory usage of a cgroup or the host.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    /// CPU time since the cgroup was created, in nanoseconds.
    pub cpu_total: u64,
    /// CPU nanoseconds per second of the window (nanocores).
    pub cpu_rate: u64,
    /// The working set in bytes: memory usage minus inactive file pages.
    pub memory: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerUsage {
    /// The container's name in the pod.
    pub name: String,
    pub usage: Usage,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodUsage {
    pub uid: String,
    pub namespace: String,
    pub name: String,
    /// Total of all the pod's processes.
    pub usage: Usage,
    /// Number of processes and threads; 0 if the host does not count them.
    pub processes: u64,
    /// Running containers only.
    pub containers: Vec<ContainerUsage>,
}

/// Usage of the host and its pods.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MachineUsage {
    pub time: SystemTime,
    /// The period, ending at `time`, that the rates cover.
    pub window: Duration,
    /// The whole host, including processes outside pods.
    pub machine: Usage,
    /// Pods with at least one running container.
    pub pods: Vec<PodUsage>,
}
