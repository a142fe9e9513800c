use raftsman_runtime::interface::DeviceNumber;
use raftsman_runtime::interface::{
    ActivityCounters, CounterScope, CounterSource, DiskCounters, InterfaceCounters, MemoryCounters, ResourceCounters,
    ThrottlingCounters, TrafficCounters,
};

/// The same counters for every cgroup.
pub(super) struct FakeCounters {
    cgroup: String,
}

impl FakeCounters {
    pub(super) fn new(scope: CounterScope<'_>) -> Self {
        let cgroup = match scope {
            CounterScope::Host => "/".to_owned(),
            CounterScope::Pod { uid } => format!("/pod{uid}"),
            CounterScope::Container { uid, id, .. } => format!("/pod{uid}/{id}"),
        };
        Self { cgroup }
    }
}

impl CounterSource for FakeCounters {
    fn cgroup(&self) -> &str {
        &self.cgroup
    }

    fn resources(&mut self) -> Option<ResourceCounters> {
        let memory = MemoryCounters { usage: 8192, working_set: 4096, rss: 2048, ..MemoryCounters::default() };
        Some(ResourceCounters { cpu: 1_015_000_000, memory })
    }

    fn activity(&mut self) -> ActivityCounters {
        ActivityCounters {
            throttling: Some(ThrottlingCounters { periods: 10, throttled_periods: 4, throttled_nanos: 7000 }),
            tasks: self.tasks(),
            oom_kills: Some(0),
            disks: vec![DiskCounters {
                device: DeviceNumber::default(),
                reads: 1,
                writes: 2,
                read_bytes: 512,
                written_bytes: 1024,
            }],
        }
    }

    fn tasks(&mut self) -> Option<u64> {
        Some(3)
    }

    fn interfaces(&mut self) -> Vec<InterfaceCounters> {
        let traffic = |bytes| TrafficCounters { bytes, packets: 1, errors: 0, dropped: 0 };
        vec![InterfaceCounters { name: "eth0".to_owned(), received: traffic(100), transmitted: traffic(200) }]
    }
}
