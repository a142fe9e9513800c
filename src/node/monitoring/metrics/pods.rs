//! The pods as their workers last observed them. Listing the runtime's records would cost more than a whole scrape.

use super::cgroup::Cgroup;
use super::exposition::Labels;
use super::file_systems::{FileSystemUsage, PodDiskUsage, WritablePaths};
use super::interfaces::{HostInterfaces, PodInterfaces};
use super::measurement::Measurement;
use super::probes::{ProbeCounters, ProbeOutcome};
use k8s_openapi::api::core::v1::{PersistentVolumeSpec, Pod, Volume};
use parking_lot::{Mutex, RwLock};
use raftsman_node_objects::cache::{ObjectCache, claim_name};
use raftsman_node_volumes::used_volume_names;
use raftsman_runtime::interface::{
    ContainerPhase, CounterScope, InterfaceCounters, Limits, PodStatus as ObservedPod, Pods, ResourceCounters,
};
use std::collections::{BTreeMap, HashSet};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::sync::OnceCell;

/// A pod with `NET_ADMIN` can create any number of interfaces, each of which would add series.
const MAX_INTERFACES: usize = 32;

/// The pods that have a worker.
#[derive(Default)]
pub struct PodInventory {
    pods: Mutex<Vec<Weak<PodMetrics>>>,
}

impl PodInventory {
    /// Adds a pod. Dropping the result removes its series and closes its files.
    pub fn register(&self) -> Arc<PodMetrics> {
        let pod = Arc::<PodMetrics>::default();
        let mut pods = self.pods.lock();
        pods.retain(|pod| pod.strong_count() > 0);
        pods.push(Arc::downgrade(&pod));
        pod
    }

    /// CPU and memory of each pod that runs a container, by the runtime's UID. Blocks.
    pub fn resources(&self) -> Vec<(String, ResourceCounters)> {
        self.snapshots().iter().filter_map(|pod| Some((pod.uid.clone(), pod.cgroup.as_ref()?.resources()?))).collect()
    }

    /// The pods in order of namespace and name. Of those that share a name, such as a pod that is still terminating
    /// and its successor, the newest comes first.
    pub(super) fn snapshots(&self) -> Vec<Arc<PodSnapshot>> {
        let registered: Vec<Arc<PodMetrics>> = self.pods.lock().iter().filter_map(Weak::upgrade).collect();
        let mut pods: Vec<Arc<PodSnapshot>> = registered.iter().rev().filter_map(|pod| pod.snapshot()).collect();
        pods.sort_by(|a, b| (a.namespace(), a.name()).cmp(&(b.namespace(), b.name())));
        pods
    }
}

/// The first of each name among the pods that run a container, for series that have no label with the UID.
pub(super) fn running_by_name(pods: &[Arc<PodSnapshot>]) -> Vec<&PodSnapshot> {
    let mut names = HashSet::new();
    let running = pods.iter().map(|pod| &**pod).filter(|pod| pod.cgroup.is_some());
    running.filter(|pod| names.insert((pod.namespace().to_owned(), pod.name().to_owned()))).collect()
}

/// A pod worker's handle to the series of its pod.
#[derive(Default)]
pub struct PodMetrics {
    snapshot: Mutex<Option<Arc<PodSnapshot>>>,
    probes: Arc<ProbeCounters>,
    disk_usage: Arc<Measurement<PodDiskUsage>>,
}

pub(super) struct PodSnapshot {
    /// The runtime's UID, which for a static pod is not that of its mirror.
    pub uid: String,
    pub pod: Arc<Pod>,
    pub has_sandbox: bool,
    pub memory_limit: Option<i64>,
    /// `None` unless a container is running.
    pub cgroup: Option<Arc<Cgroup>>,
    pub containers: Vec<RunningContainer>,
    pub created_containers: usize,
    pub exited_containers: usize,
    pub volumes: Vec<PodVolume>,
    network: PodInterfaces,
    /// Formatted by the first scrape of `/metrics/cadvisor`.
    pub sandbox_labels: OnceLock<Labels>,
    /// Read by the first scan. The paths change only with the containers, and so with the snapshot.
    pub writable_paths: Arc<OnceCell<WritablePaths>>,
    pub probes: Arc<ProbeCounters>,
    pub disk_usage: Arc<Measurement<PodDiskUsage>>,
}

pub(super) struct RunningContainer {
    pub id: String,
    pub name: String,
    pub image: String,
    pub limits: Limits,
    pub cgroup: Arc<Cgroup>,
    /// Formatted by the first scrape of `/metrics/cadvisor`.
    pub labels: OnceLock<Labels>,
}

pub(super) struct PodVolume {
    pub name: String,
    /// The kubelet's name for the volume type.
    pub plugin: &'static str,
    pub claim: Option<String>,
    /// `None` until the volume is set up.
    pub path: Option<PathBuf>,
    pub usage: Arc<Measurement<FileSystemUsage>>,
}

impl PodMetrics {
    fn snapshot(&self) -> Option<Arc<PodSnapshot>> {
        self.snapshot.lock().clone()
    }

    /// Publishes the worker's view of its pod. Does no I/O.
    pub fn update(
        &self,
        runtime: &dyn Pods,
        cache: &RwLock<ObjectCache>,
        (uid, pod): (&str, &Arc<Pod>),
        observed: Option<&ObservedPod>,
        volume_paths: &BTreeMap<String, PathBuf>,
    ) {
        let previous = self.snapshot();
        let previous = previous.as_deref();

        let containers = observed.map(|observed| running_containers(runtime, observed, previous)).unwrap_or_default();
        let cgroup = containers.first().map(|first| {
            previous.and_then(|previous| previous.cgroup.clone()).unwrap_or_else(|| {
                let created_at = observed.and_then(|observed| observed.sandbox_created_at);
                let source = runtime.counter_source(CounterScope::Pod { uid });
                Arc::new(Cgroup::new(source, created_at.unwrap_or(first.cgroup.started_at)))
            })
        });

        let count = |is_counted: fn(&ContainerPhase) -> bool| {
            observed.map_or(0, |observed| observed.containers.iter().filter(|status| is_counted(&status.phase)).count())
        };
        let volumes = match observed.is_some_and(|observed| observed.released) {
            true => Vec::new(),
            false => volumes(pod, &cache.read(), volume_paths, previous),
        };

        let snapshot = PodSnapshot {
            uid: uid.to_owned(),
            pod: Arc::clone(pod),
            has_sandbox: observed.is_some_and(|observed| observed.ready),
            memory_limit: observed.and_then(|observed| observed.spec.memory),
            cgroup,
            containers,
            created_containers: count(|phase| matches!(phase, ContainerPhase::Created)),
            exited_containers: count(|phase| matches!(phase, ContainerPhase::Exited { .. })),
            volumes,
            network: PodInterfaces::default(),
            sandbox_labels: OnceLock::new(),
            writable_paths: Arc::default(),
            probes: Arc::clone(&self.probes),
            disk_usage: Arc::clone(&self.disk_usage),
        };
        *self.snapshot.lock() = Some(Arc::new(snapshot));
    }

    /// `probe_type` is `Startup`, `Liveness` or `Readiness`.
    pub fn record_probe(&self, container: &str, probe_type: &'static str, outcome: ProbeOutcome, duration: Duration) {
        self.probes.record(container, probe_type, outcome, duration);
    }
}

impl PodSnapshot {
    pub fn namespace(&self) -> &str {
        self.pod.metadata.namespace.as_deref().unwrap_or_default()
    }

    pub fn name(&self) -> &str {
        self.pod.metadata.name.as_deref().unwrap_or_default()
    }

    /// Empty with `hostNetwork`: the host's traffic is not the pod's. Blocks.
    pub fn interfaces(&self, host: &HostInterfaces) -> Vec<InterfaceCounters> {
        if self.pod.spec.as_ref().is_some_and(|spec| spec.host_network == Some(true)) {
            return Vec::new();
        }
        self.network.get(&self.uid, host, || {
            let mut tables = self.containers.iter().map(|container| container.cgroup.interfaces());
            let mut interfaces = tables.find(|interfaces| !interfaces.is_empty()).unwrap_or_default();
            interfaces.truncate(MAX_INTERFACES);
            interfaces
        })
    }
}

/// Containers that were running before keep their open files.
fn running_containers(
    runtime: &dyn Pods,
    observed: &ObservedPod,
    previous: Option<&PodSnapshot>,
) -> Vec<RunningContainer> {
    let mut running = Vec::new();
    for status in &observed.containers {
        let ContainerPhase::Running { started_at } = status.phase else { continue };
        let known = previous.and_then(|previous| previous.containers.iter().find(|known| known.id == status.id));
        let cgroup = known.map(|known| Arc::clone(&known.cgroup)).unwrap_or_else(|| {
            let scope = CounterScope::Container { uid: &observed.spec.uid, id: &status.id, pid: status.pid };
            Arc::new(Cgroup::new(runtime.counter_source(scope), started_at))
        });

        // Queries select containers by a non-empty image.
        let image = if status.image.is_empty() { &status.image_id } else { &status.image };
        running.push(RunningContainer {
            id: status.id.clone(),
            name: status.name.clone(),
            image: image.clone(),
            limits: status.limits.clone(),
            cgroup,
            labels: OnceLock::new(),
        });
    }

    running
}

fn volumes(
    pod: &Pod,
    cache: &ObjectCache,
    paths: &BTreeMap<String, PathBuf>,
    previous: Option<&PodSnapshot>,
) -> Vec<PodVolume> {
    let used = used_volume_names(pod);
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let declared = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());

    let mut volumes = Vec::new();
    for volume in declared.filter(|volume| used.contains(&volume.name)) {
        let claim = claim_name(pod, volume);
        let known = previous.and_then(|previous| previous.volumes.iter().find(|known| known.name == volume.name));
        volumes.push(PodVolume {
            name: volume.name.clone(),
            plugin: match &claim {
                Some(claim) => bound_volume(cache, namespace, claim).map_or("N/A", persistent_plugin),
                None => inline_plugin(volume),
            },
            claim,
            path: paths.get(&volume.name).cloned(),
            usage: known.map(|known| Arc::clone(&known.usage)).unwrap_or_default(),
        });
    }

    volumes
}

fn bound_volume<'a>(cache: &'a ObjectCache, namespace: &str, claim: &str) -> Option<&'a PersistentVolumeSpec> {
    let name = cache.claim(namespace, claim)?.spec.as_ref()?.volume_name.as_deref()?;
    cache.volume(name)?.spec.as_ref()
}

pub(super) const EMPTY_DIR_PLUGIN: &str = "kubernetes.io/empty-dir";

fn persistent_plugin(volume: &PersistentVolumeSpec) -> &'static str {
    let plugins = [
        (volume.csi.is_some(), "kubernetes.io/csi"),
        (volume.host_path.is_some(), "kubernetes.io/host-path"),
        (volume.local.is_some(), "kubernetes.io/local-volume"),
        (volume.nfs.is_some(), "kubernetes.io/nfs"),
    ];
    plugins.into_iter().find_map(|(is_used, name)| is_used.then_some(name)).unwrap_or("N/A")
}

fn inline_plugin(volume: &Volume) -> &'static str {
    let plugins = [
        (volume.config_map.is_some(), "kubernetes.io/configmap"),
        (volume.csi.is_some(), "kubernetes.io/csi"),
        (volume.downward_api.is_some(), "kubernetes.io/downward-api"),
        (volume.empty_dir.is_some(), EMPTY_DIR_PLUGIN),
        (volume.git_repo.is_some(), "kubernetes.io/git-repo"),
        (volume.host_path.is_some(), "kubernetes.io/host-path"),
        (volume.image.is_some(), "kubernetes.io/image"),
        (volume.nfs.is_some(), "kubernetes.io/nfs"),
        (volume.projected.is_some(), "kubernetes.io/projected"),
        (volume.secret.is_some(), "kubernetes.io/secret"),
    ];
    plugins.into_iter().find_map(|(is_used, name)| is_used.then_some(name)).unwrap_or("N/A")
}
