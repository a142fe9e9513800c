//! `/metrics/cadvisor`: the counters of the host and of each running container, with cAdvisor's names and labels.

use super::cgroup::Cgroup;
use super::exposition::Value::Integer;
use super::exposition::{Exposition, Labels, Metric, Value, since_epoch};
use super::interfaces::HostInterfaces;
use super::pods::{PodSnapshot, RunningContainer};
use raftsman_node_host::MachineInfo;
use raftsman_runtime::interface::DeviceNumber;
use raftsman_runtime::interface::{
    ActivityCounters, DiskCounters, InterfaceCounters, Limits, MemoryCounters, ThrottlingCounters,
};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::SystemTime;

const DEFAULT_CPU_PERIOD: u64 = 100_000;
/// cAdvisor reports traffic on the pause container, so queries expect an image and a name, but no container.
const SANDBOX_IMAGE: &str = "sandbox";
const BYTES_PER_CONTAINER: usize = 10 << 10;

const CPU: &[Metric<u64>] = &[Metric {
    name: "container_cpu_usage_seconds_total",
    help: "CPU time used.",
    value: |nanos| Some(Value::nanos(*nanos)),
}];

const CGROUP: &[Metric<CgroupRow>] = &[
    Metric {
        name: "container_cpu_cfs_periods_total",
        help: "Number of elapsed periods of the CPU limit.",
        value: |row| Some(Integer(row.throttling()?.periods)),
    },
    Metric {
        name: "container_cpu_cfs_throttled_periods_total",
        help: "Number of periods in which the CPU limit was reached.",
        value: |row| Some(Integer(row.throttling()?.throttled_periods)),
    },
    Metric {
        name: "container_cpu_cfs_throttled_seconds_total",
        help: "Time spent throttled by the CPU limit.",
        value: |row| Some(Value::nanos(row.throttling()?.throttled_nanos)),
    },
    Metric {
        name: "container_memory_usage_bytes",
        help: "Memory in use, including all page cache.",
        value: |row| Some(Integer(row.memory.usage)),
    },
    Metric {
        name: "container_memory_working_set_bytes",
        help: "Memory in use, without inactive page cache.",
        value: |row| Some(Integer(row.memory.working_set)),
    },
    Metric {
        name: "container_memory_rss",
        help: "Bytes of anonymous memory.",
        value: |row| Some(Integer(row.memory.rss)),
    },
    Metric {
        name: "container_memory_cache",
        help: "Bytes of page cache.",
        value: |row| Some(Integer(row.memory.cache)),
    },
    Metric {
        name: "container_memory_mapped_file",
        help: "Bytes of memory-mapped files.",
        value: |row| Some(Integer(row.memory.mapped_file)),
    },
    Metric {
        name: "container_memory_swap",
        help: "Bytes of swap in use.",
        value: |row| Some(Integer(row.memory.swap)),
    },
    Metric {
        name: "container_oom_events_total",
        help: "Number of processes killed for lack of memory.",
        value: |row| row.activity.oom_kills.map(Integer),
    },
    Metric {
        name: "container_threads",
        help: "Number of processes and threads.",
        value: |row| row.activity.tasks.map(Integer),
    },
    Metric {
        name: "container_start_time_seconds",
        help: "When the container started, in seconds since the Unix epoch.",
        value: |row| Some(Integer(since_epoch(row.started_at).as_secs())),
    },
    Metric {
        name: "container_last_seen",
        help: "When the counters were read, in seconds since the Unix epoch.",
        value: |row| Some(Integer(since_epoch(row.read_at).as_secs())),
    },
    Metric {
        name: "container_spec_cpu_period",
        help: "Period of the CPU limit, in microseconds.",
        value: |row| Some(Integer(row.limits.as_ref()?.cpu_period.unwrap_or(DEFAULT_CPU_PERIOD))),
    },
    Metric {
        name: "container_spec_cpu_quota",
        help: "CPU time allowed in each period, in microseconds.",
        value: |row| row.cpu_quota().map(Integer),
    },
    Metric {
        name: "container_spec_cpu_shares",
        help: "CPU weight, in cgroup v1 shares.",
        value: |row| row.limits.as_ref()?.cpu_shares.map(Integer),
    },
    Metric {
        name: "container_spec_memory_limit_bytes",
        help: "Memory limit, or 0 if there is none.",
        value: |row| Some(Integer(positive(row.limits.as_ref()?.memory).unwrap_or(0))),
    },
];

const DISK: &[Metric<DiskCounters>] = &[
    Metric {
        name: "container_fs_reads_total",
        help: "Number of reads from a block device.",
        value: |disk| Some(Integer(disk.reads)),
    },
    Metric {
        name: "container_fs_writes_total",
        help: "Number of writes to a block device.",
        value: |disk| Some(Integer(disk.writes)),
    },
    Metric {
        name: "container_fs_reads_bytes_total",
        help: "Bytes read from a block device.",
        value: |disk| Some(Integer(disk.read_bytes)),
    },
    Metric {
        name: "container_fs_writes_bytes_total",
        help: "Bytes written to a block device.",
        value: |disk| Some(Integer(disk.written_bytes)),
    },
];

const NETWORK: &[Metric<InterfaceCounters>] = &[
    Metric {
        name: "container_network_receive_bytes_total",
        help: "Bytes received.",
        value: |interface| Some(Integer(interface.received.bytes)),
    },
    Metric {
        name: "container_network_receive_packets_total",
        help: "Number of packets received.",
        value: |interface| Some(Integer(interface.received.packets)),
    },
    Metric {
        name: "container_network_receive_packets_dropped_total",
        help: "Number of incoming packets dropped.",
        value: |interface| Some(Integer(interface.received.dropped)),
    },
    Metric {
        name: "container_network_receive_errors_total",
        help: "Number of receive errors.",
        value: |interface| Some(Integer(interface.received.errors)),
    },
    Metric {
        name: "container_network_transmit_bytes_total",
        help: "Bytes transmitted.",
        value: |interface| Some(Integer(interface.transmitted.bytes)),
    },
    Metric {
        name: "container_network_transmit_packets_total",
        help: "Number of packets transmitted.",
        value: |interface| Some(Integer(interface.transmitted.packets)),
    },
    Metric {
        name: "container_network_transmit_packets_dropped_total",
        help: "Number of outgoing packets dropped.",
        value: |interface| Some(Integer(interface.transmitted.dropped)),
    },
    Metric {
        name: "container_network_transmit_errors_total",
        help: "Number of transmit errors.",
        value: |interface| Some(Integer(interface.transmitted.errors)),
    },
];

const MACHINE: &[Metric<MachineInfo>] = &[
    Metric {
        name: "machine_cpu_cores",
        help: "Number of logical CPUs.",
        value: |machine| Some(Integer(u64::from(machine.cpus))),
    },
    Metric { name: "machine_memory_bytes", help: "Installed memory.", value: |machine| Some(Integer(machine.memory)) },
];

struct CgroupRow {
    memory: MemoryCounters,
    activity: ActivityCounters,
    /// `None` for the host.
    limits: Option<Limits>,
    started_at: SystemTime,
    read_at: SystemTime,
}

impl CgroupRow {
    fn cpu_quota(&self) -> Option<u64> {
        positive(self.limits.as_ref()?.cpu_quota)
    }

    /// As in cAdvisor, only containers with a CPU limit have these series.
    fn throttling(&self) -> Option<ThrottlingCounters> {
        self.cpu_quota().and(self.activity.throttling)
    }
}

fn positive(limit: Option<i64>) -> Option<u64> {
    u64::try_from(limit?).ok().filter(|limit| *limit > 0)
}

#[derive(Default)]
struct Rows {
    cpu: Vec<(Labels, u64)>,
    cgroups: Vec<(Labels, CgroupRow)>,
    disks: Vec<(Labels, DiskCounters)>,
    interfaces: Vec<(Labels, InterfaceCounters)>,
    device_paths: HashMap<DeviceNumber, String>,
}

impl Rows {
    /// Skips a cgroup that no longer exists.
    fn add_cgroup(&mut self, labels: Labels, cgroup: &Cgroup, limits: Option<&Limits>) {
        let Some(resources) = cgroup.resources() else { return };
        let activity = cgroup.activity();
        for disk in &activity.disks {
            let path = self.device_paths.entry(disk.device).or_insert_with(|| device_path(disk.device));
            self.disks.push((labels.clone().and("device", path), *disk));
        }
        self.cpu.push((labels.clone().and("cpu", "total"), resources.cpu));
        let memory = resources.memory;
        let limits = limits.cloned();
        let started_at = cgroup.started_at;
        self.cgroups.push((labels, CgroupRow { memory, activity, limits, started_at, read_at: SystemTime::now() }));
    }

    fn add_interfaces(&mut self, labels: &Labels, interfaces: Vec<InterfaceCounters>) {
        for interface in interfaces {
            self.interfaces.push((labels.clone().and("interface", &interface.name), interface));
        }
    }

    fn add_pod(&mut self, pod: &PodSnapshot, host: &HostInterfaces) {
        let Some(cgroup) = &pod.cgroup else { return };
        for container in &pod.containers {
            let RunningContainer { id, name, image, limits, cgroup, labels: cached } = container;
            let labels = cached.get_or_init(|| labels([name, &cgroup.path, image, id, pod.namespace(), pod.name()]));
            self.add_cgroup(labels.clone(), cgroup, Some(limits));
        }
        let format = || labels(["", &cgroup.path, SANDBOX_IMAGE, &pod.uid, pod.namespace(), pod.name()]);
        self.add_interfaces(pod.sandbox_labels.get_or_init(format), pod.interfaces(host));
    }
}

fn labels(values: [&str; 6]) -> Labels {
    let names = ["container", "id", "image", "name", "namespace", "pod"];
    names.into_iter().zip(values).fold(Labels::default(), |labels, (name, value)| labels.and(name, value))
}

/// `/dev/NAME`, or `MAJOR:MINOR` if the kernel no longer has the device.
fn device_path(DeviceNumber { major, minor }: DeviceNumber) -> String {
    let target = std::fs::read_link(format!("/sys/dev/block/{major}:{minor}")).unwrap_or_default();
    target.file_name().map_or_else(|| format!("{major}:{minor}"), |name| format!("/dev/{}", name.to_string_lossy()))
}

/// Reuses the memory of `buffer`. Blocks.
pub(super) fn render(machine: &MachineInfo, host: &Cgroup, pods: &[Arc<PodSnapshot>], buffer: Vec<u8>) -> String {
    let mut rows = Rows::default();
    let host_labels = labels(["", &host.path, "", "", "", ""]);
    let interfaces = HostInterfaces::read(host);
    rows.add_interfaces(&host_labels, interfaces.own.clone());
    rows.add_cgroup(host_labels, host, None);
    for pod in pods {
        rows.add_pod(pod, &interfaces);
    }

    let machine_labels = Labels::new(&[
        ("boot_id", machine.boot_id.as_str()),
        ("machine_id", machine.machine_id.as_str()),
        ("system_uuid", machine.system_uuid.as_str()),
    ]);

    let mut exposition = Exposition::new(buffer, rows.cgroups.len() * BYTES_PER_CONTAINER, None);
    exposition.write(CPU, &rows.cpu);
    exposition.write(CGROUP, &rows.cgroups);
    exposition.write(DISK, &rows.disks);
    exposition.write(NETWORK, &rows.interfaces);
    exposition.write(MACHINE, &[(machine_labels, machine.clone())]);
    exposition.finish()
}
