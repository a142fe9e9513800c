//! Cumulative counters of the host, a pod or a container, for metrics.

/// Whose counters to read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CounterScope<'a> {
    Host,
    Pod {
        uid: &'a str,
    },
    /// `pid` leads to the container's network namespace.
    Container {
        uid: &'a str,
        id: &'a str,
        pid: Option<i32>,
    },
}

/// Reads the counters of one scope repeatedly. All reads block.
///
/// A source keeps its files open, which also keeps a network namespace alive: drop it when the container has exited.
///
/// CPU time, memory usage and interfaces are always current. While the first two do not change, the other values may be
/// up to 30 seconds old. Only [`Self::resources`] detects that, for itself and for the call that follows it.
pub trait CounterSource: Send {
    /// The cgroup's path below the root of its hierarchies.
    fn cgroup(&self) -> &str;

    /// `None` if the cgroup no longer exists.
    fn resources(&mut self) -> Option<ResourceCounters>;

    fn activity(&mut self) -> ActivityCounters;

    /// Only [`ActivityCounters::tasks`].
    fn tasks(&mut self) -> Option<u64>;

    /// The interfaces of the scope's network namespace, except loopback. Empty for [`CounterScope::Pod`].
    fn interfaces(&mut self) -> Vec<InterfaceCounters>;
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ResourceCounters {
    /// CPU time since the cgroup was created, in nanoseconds.
    pub cpu: u64,
    pub memory: MemoryCounters,
}

/// Sizes are in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MemoryCounters {
    pub usage: u64,
    /// Usage minus inactive file pages, as the kubelet computes it.
    pub working_set: u64,
    /// Anonymous memory.
    pub rss: u64,
    pub cache: u64,
    pub mapped_file: u64,
    pub swap: u64,
    /// `None` for the host.
    pub page_faults: Option<u64>,
    /// `None` for the host.
    pub major_page_faults: Option<u64>,
}

/// A counter is absent if the host lacks its controller.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ActivityCounters {
    pub throttling: Option<ThrottlingCounters>,
    /// Processes and threads.
    pub tasks: Option<u64>,
    pub oom_kills: Option<u64>,
    pub disks: Vec<DiskCounters>,
}

/// Enforcement of the CPU limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ThrottlingCounters {
    pub periods: u64,
    pub throttled_periods: u64,
    pub throttled_nanos: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct DeviceNumber {
    pub major: u32,
    pub minor: u32,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DiskCounters {
    pub device: DeviceNumber,
    pub reads: u64,
    pub writes: u64,
    pub read_bytes: u64,
    pub written_bytes: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct InterfaceCounters {
    pub name: String,
    pub received: TrafficCounters,
    pub transmitted: TrafficCounters,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TrafficCounters {
    pub bytes: u64,
    pub packets: u64,
    pub errors: u64,
    pub dropped: u64,
}
