//! `/stats/summary`, in the shape of `k8s.io/kubelet/pkg/apis/stats/v1alpha1`.
//!
//! Mirrors Kubernetes' `pkg/kubelet/server/stats/summary.go`.

use super::cgroup::Cgroup;
use super::file_systems::{ClaimUsage, DiskScanner, FileSystemUsage, PodDiskUsage, claim_usage};
use super::interfaces::HostInterfaces;
use super::measurement::{Measurement, on_own_thread};
use super::pods::{PodSnapshot, RunningContainer};
use super::{MetricSources, collect};
use futures::future::join_all;
use jiff::Timestamp;
use parking_lot::RwLock;
use raftsman_node_host::pressure::{Signal, observe};
use raftsman_node_host::{image_dir, log_dir, state_dir};
use raftsman_node_objects::cache::ObjectCache;
use raftsman_node_objects::time::{from_system_time, to_meta_time};
use raftsman_node_volumes::CsiDrivers;
use raftsman_runtime::interface::{Images, InterfaceCounters, RuntimeError};
use serde::{Serialize, Serializer};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;
use tokio::sync::Semaphore;

const MAX_CONCURRENT_SCANS: usize = 2;
/// The interface whose counters are also given at the top level, as in the kubelet.
const DEFAULT_INTERFACE: &str = "eth0";

#[derive(Serialize)]
struct Summary {
    node: NodeStats,
    pods: Vec<PodStats>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct NodeStats {
    node_name: String,
    #[serde(flatten)]
    usage: Option<CgroupStats>,
    #[serde(flatten)]
    details: Option<NodeDetails>,
}

#[derive(Serialize)]
struct NodeDetails {
    network: Option<Timed<NetworkStats>>,
    fs: Option<Timed<FileSystemUsage>>,
    runtime: RuntimeStats,
    rlimit: Option<Timed<RlimitStats>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct RuntimeStats {
    image_fs: Option<Timed<FileSystemUsage>>,
}

#[derive(Clone, Copy, Serialize)]
struct RlimitStats {
    maxpid: u64,
    curproc: u64,
}

#[derive(Serialize)]
pub(super) struct PodStats {
    #[serde(rename = "podRef")]
    reference: PodReference,
    #[serde(flatten)]
    usage: CgroupStats,
    containers: Vec<ContainerStats>,
    #[serde(skip_serializing_if = "Option::is_none")]
    network: Option<Timed<NetworkStats>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    volume: Vec<Timed<VolumeStats>>,
    #[serde(rename = "ephemeral-storage", skip_serializing_if = "Option::is_none")]
    ephemeral_storage: Option<Timed<FileSystemUsage>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    process_stats: Option<ProcessStats>,
}

#[derive(Serialize)]
struct PodReference {
    name: String,
    namespace: String,
    uid: String,
}

#[derive(Serialize)]
struct ProcessStats {
    process_count: u64,
}

#[derive(Serialize)]
struct ContainerStats {
    name: String,
    #[serde(flatten)]
    usage: CgroupStats,
    #[serde(skip_serializing_if = "Option::is_none")]
    rootfs: Option<Timed<FileSystemUsage>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    logs: Option<Timed<FileSystemUsage>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct CgroupStats {
    start_time: Time,
    cpu: Timed<CpuStats>,
    memory: Timed<MemoryStats>,
    swap: Timed<SwapStats>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct CpuStats {
    usage_nano_cores: u64,
    usage_core_nano_seconds: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct MemoryStats {
    /// Only with a limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    available_bytes: Option<u64>,
    usage_bytes: u64,
    working_set_bytes: u64,
    rss_bytes: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    page_faults: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    major_page_faults: Option<u64>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SwapStats {
    swap_usage_bytes: u64,
}

#[derive(Serialize)]
struct NetworkStats {
    #[serde(flatten)]
    default: InterfaceStats,
    interfaces: Vec<InterfaceStats>,
}

#[derive(Clone, Serialize)]
#[serde(rename_all = "camelCase")]
struct InterfaceStats {
    name: String,
    rx_bytes: u64,
    rx_errors: u64,
    tx_bytes: u64,
    tx_errors: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct VolumeStats {
    name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pvc_ref: Option<ClaimReference>,
    #[serde(flatten)]
    usage: FileSystemUsage,
}

#[derive(Serialize)]
struct ClaimReference {
    name: String,
    namespace: String,
}

#[derive(Serialize)]
struct Timed<T> {
    time: Time,
    #[serde(flatten)]
    stats: T,
}

fn timed<T>(stats: T) -> Timed<T> {
    Timed { time: meta_time(SystemTime::now()), stats }
}

fn meta_time(at: SystemTime) -> Time {
    Time(to_meta_time(from_system_time(at)).0)
}

/// Serialized like `metav1.Time`, which interprets a format string and allocates for each of a pod's dozen times.
struct Time(Timestamp);

impl Serialize for Time {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

/// The measurements that may be slow, taken before the counters are read.
struct StorageUsage {
    claims: ClaimUsage,
    /// In the order of the pods.
    pods: Vec<Option<PodDiskUsage>>,
    node: NodeUsage,
}

#[derive(Clone, Copy, Default)]
struct NodeUsage {
    fs: Option<FileSystemUsage>,
    image_fs: Option<FileSystemUsage>,
    rlimit: Option<RlimitStats>,
}

pub(super) struct SummaryCollector {
    counters: Arc<CounterReader>,
    drivers: Arc<CsiDrivers>,
    scanner: DiskScanner,
    node_disks: Arc<NodeDisks>,
    node_usage: Measurement<NodeUsage>,
}

impl SummaryCollector {
    pub fn new(sources: &MetricSources, host: Arc<Cgroup>) -> Self {
        let config = &sources.config;

        let counters = CounterReader {
            node: config.name.clone(),
            memory: sources.machine.memory,
            host,
            cache: Arc::clone(&sources.cache),
        };
        let scanner = DiskScanner {
            runtime: Arc::clone(&sources.runtime),
            log_dir: log_dir(config).join("pods"),
            permits: Arc::new(Semaphore::new(MAX_CONCURRENT_SCANS)),
        };
        let node_disks = NodeDisks {
            state_dir: state_dir(config),
            image_dir: image_dir(config),
            images: Arc::clone(&sources.images),
        };

        Self {
            counters: Arc::new(counters),
            drivers: Arc::clone(&sources.drivers),
            scanner,
            node_disks: Arc::new(node_disks),
            node_usage: Measurement::default(),
        }
    }

    pub async fn render(&self, pods: Vec<Arc<PodSnapshot>>, only_cpu_and_memory: bool) -> Result<String, RuntimeError> {
        let storage = if only_cpu_and_memory { None } else { Some(self.measure_storage(&pods).await) };

        let counters = Arc::clone(&self.counters);
        let json = collect(move || serde_json::to_string(&counters.summary(&pods, storage.as_ref()))).await?;
        json.map_err(|error| RuntimeError::Transient(format!("failed to encode the summary: {error}")))
    }

    async fn measure_storage(&self, pods: &[Arc<PodSnapshot>]) -> StorageUsage {
        let mut scans = Vec::new();
        for pod in pods {
            scans.push(self.scanner.pod_usage(pod));
        }
        let claims = claim_usage(pods, &self.drivers);
        let node = self.node_usage.get(Arc::clone(&self.node_disks).measure());

        let (claims, pods, node) = tokio::join!(claims, join_all(scans), node);
        StorageUsage { claims, pods, node: node.unwrap_or_default() }
    }
}

/// The node's own file systems.
struct NodeDisks {
    state_dir: PathBuf,
    image_dir: PathBuf,
    images: Arc<dyn Images>,
}

impl NodeDisks {
    async fn measure(self: Arc<Self>) -> Option<NodeUsage> {
        let image_bytes =
            self.images.list().await.ok().map(|images| images.iter().map(|image| image.size).sum::<u64>());
        let pods = self.state_dir.clone();
        let images = self.image_dir.clone();

        let measure = move || {
            let pids = observe(&pods, &images).remove(&Signal::Pids);
            NodeUsage {
                fs: FileSystemUsage::read(&pods),
                image_fs: FileSystemUsage::read(&images)
                    .map(|usage| FileSystemUsage { used_bytes: image_bytes.unwrap_or(usage.used_bytes), ..usage }),
                rlimit: pids.map(|pids| RlimitStats { maxpid: pids.capacity, curproc: pids.capacity - pids.available }),
            }
        };

        on_own_thread(measure).await
    }
}

/// Reads the kernel's counters of the node and its pods.
struct CounterReader {
    node: String,
    /// The machine's memory in bytes.
    memory: u64,
    host: Arc<Cgroup>,
    cache: Arc<RwLock<ObjectCache>>,
}

impl CounterReader {
    /// Without `storage`, has only CPU and memory. Blocks.
    fn summary(&self, pods: &[Arc<PodSnapshot>], storage: Option<&StorageUsage>) -> Summary {
        let interfaces = storage.map(|_| HostInterfaces::read(&self.host)).unwrap_or_default();
        let node = NodeStats {
            node_name: self.node.clone(),
            usage: cgroup_stats(&self.host, Some(self.memory)),
            details: storage.map(|storage| node_details(&interfaces, storage.node)),
        };

        let pods = pods.iter().enumerate().filter_map(|(index, pod)| {
            let details =
                storage.map(|storage| (&storage.claims, storage.pods.get(index).and_then(Option::as_ref), &interfaces));
            let mut stats = pod_stats(pod, details)?;

            // Clients know a static pod by the UID of its mirror.
            let name = (pod.namespace().to_owned(), pod.name().to_owned());
            if let Some(uid) = self.cache.read().api_uid(&name, &pod.uid) {
                stats.reference.uid = uid;
            }
            Some(stats)
        });

        Summary { node, pods: pods.collect() }
    }
}

fn node_details(interfaces: &HostInterfaces, usage: NodeUsage) -> NodeDetails {
    NodeDetails {
        network: network_stats(interfaces.own.clone()),
        fs: usage.fs.map(timed),
        runtime: RuntimeStats { image_fs: usage.image_fs.map(timed) },
        rlimit: usage.rlimit.map(timed),
    }
}

/// `None` unless the pod is running. Without `details`, has only CPU and memory.
pub(super) fn pod_stats(
    pod: &PodSnapshot,
    details: Option<(&ClaimUsage, Option<&PodDiskUsage>, &HostInterfaces)>,
) -> Option<PodStats> {
    let cgroup = pod.cgroup.as_ref()?;
    let disk = details.and_then(|(_, disk, _)| disk);
    let name = pod.name().to_owned();
    let namespace = pod.namespace().to_owned();

    Some(PodStats {
        reference: PodReference { name, namespace, uid: pod.uid.clone() },
        usage: cgroup_stats(cgroup, pod.memory_limit.and_then(|limit| u64::try_from(limit).ok()))?,
        containers: pod.containers.iter().filter_map(|container| container_stats(container, disk)).collect(),
        network: details.and_then(|(_, _, host)| network_stats(pod.interfaces(host))),
        volume: details.map(|(claims, disk, _)| volume_stats(pod, claims, disk)).unwrap_or_default(),
        ephemeral_storage: disk.and_then(|disk| disk.total).map(timed),
        process_stats: details.and_then(|_| cgroup.tasks()).map(|tasks| ProcessStats { process_count: tasks }),
    })
}

fn container_stats(container: &RunningContainer, disk: Option<&PodDiskUsage>) -> Option<ContainerStats> {
    let disk = disk.and_then(|disk| disk.containers.get(&container.name));
    Some(ContainerStats {
        name: container.name.clone(),
        usage: cgroup_stats(&container.cgroup, container.limits.memory.and_then(|limit| u64::try_from(limit).ok()))?,
        rootfs: disk.and_then(|disk| disk.rootfs).map(timed),
        logs: disk.and_then(|disk| disk.logs).map(timed),
    })
}

fn cgroup_stats(cgroup: &Cgroup, memory_limit: Option<u64>) -> Option<CgroupStats> {
    let counters = cgroup.resources()?;
    let cpu = counters.cpu;
    let memory = counters.memory;

    Some(CgroupStats {
        start_time: meta_time(cgroup.started_at),
        cpu: timed(CpuStats {
            usage_nano_cores: cgroup.cpu_rate(cpu, SystemTime::now()),
            usage_core_nano_seconds: cpu,
        }),
        memory: timed(MemoryStats {
            available_bytes: memory_limit.map(|limit| limit.saturating_sub(memory.working_set)),
            usage_bytes: memory.usage,
            working_set_bytes: memory.working_set,
            rss_bytes: memory.rss,
            page_faults: memory.page_faults,
            major_page_faults: memory.major_page_faults,
        }),
        swap: timed(SwapStats { swap_usage_bytes: memory.swap }),
    })
}

fn network_stats(interfaces: Vec<InterfaceCounters>) -> Option<Timed<NetworkStats>> {
    let convert = |InterfaceCounters { name, received, transmitted }| InterfaceStats {
        name,
        rx_bytes: received.bytes,
        rx_errors: received.errors,
        tx_bytes: transmitted.bytes,
        tx_errors: transmitted.errors,
    };

    let interfaces: Vec<InterfaceStats> = interfaces.into_iter().map(convert).collect();
    let default =
        interfaces.iter().find(|interface| interface.name == DEFAULT_INTERFACE).or(interfaces.first())?.clone();
    Some(timed(NetworkStats { default, interfaces }))
}

fn volume_stats(pod: &PodSnapshot, claims: &ClaimUsage, disk: Option<&PodDiskUsage>) -> Vec<Timed<VolumeStats>> {
    let namespace = pod.namespace().to_owned();
    let stats = pod.volumes.iter().filter_map(|volume| {
        let usage = match &volume.claim {
            Some(claim) => *claims.get(&(namespace.clone(), claim.clone()))?,
            None => *disk?.empty_dirs.get(&volume.name)?,
        };
        let pvc_ref = volume.claim.clone().map(|name| ClaimReference { name, namespace: namespace.clone() });
        Some(timed(VolumeStats { name: volume.name.clone(), pvc_ref, usage }))
    });
    stats.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use std::time::{Duration, UNIX_EPOCH};

    #[test]
    fn times_have_the_format_of_the_api() {
        for millis in [0, 1_798_599_659_999] {
            let at = UNIX_EPOCH + Duration::from_millis(millis);
            assert_eq!(json!(meta_time(at)), json!(to_meta_time(from_system_time(at))));
        }
    }
}
