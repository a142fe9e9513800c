//! Limits on all pods of a node together. They also cover the pods' supervisors and the node's DNS resolver.

/// One limit on all pods. `None` restores the kernel's default.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeLimit {
    /// In bytes. On cgroup v2, a limit below the memory in use kills processes.
    Memory(Option<u64>),
    /// Processes and threads.
    Pids(Option<u64>),
    /// The weight of the pods against the host's services, in `cpu.shares`.
    CpuShares(Option<u64>),
}

/// What all pods use, and the limits in effect.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NodeUsage {
    /// Bytes of memory, without inactive page cache.
    pub working_set: u64,
    pub memory_limit: Option<u64>,
    /// Processes and threads.
    pub pids: u64,
    pub pids_limit: Option<u64>,
}
