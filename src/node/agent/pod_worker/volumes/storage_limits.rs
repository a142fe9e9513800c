//! Enforces local ephemeral storage limits: periodically measures a pod's disk usage and evicts it if a limit is
//! exceeded.
//!
//! Mirrors `localStorageEviction` in Kubernetes' pkg/kubelet/eviction/eviction_manager.go.

use super::VolumePaths;
use crate::plan::{EVICTED, EventMessage, PodWorkerState, Termination};
use crate::pod_worker::handle::PodHandle;
use crate::pod_worker::{WorkerContext, WorkerEvent};
use crate::span::spawn_in_span;
use k8s_openapi::api::core::v1::{Pod, Volume};
use parking_lot::RwLock;
use raftsman_apimachinery::quantity::Quantity;
use raftsman_node_objects::cache::{ObjectCache, is_tenant_pod};
use raftsman_node_objects::pod::{Containers, main_containers};
use raftsman_node_volumes::{self as volumes, Usage};
use raftsman_runtime::interface::{DeletedFile, DeletedFiles, Pods};
use raftsman_util::panic_guard::{restart_on_panic, try_catch_blocking};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

/// Same as the kubelet's.
const MEASURE_INTERVAL: Duration = Duration::from_secs(10);
/// The pause between measurements is at least this many times as long as the last one took.
const MIN_IDLE_RATIO: u32 = 20;
/// Measuring a directory stops after this many entries.
const MAX_ENTRIES: usize = 500_000;
/// The kubelet also stops evicted pods almost at once.
const EVICTION_GRACE_PERIOD: Duration = Duration::from_secs(1);
/// Room for the runtime's own files beside a pod's writable layers.
const RECORD_BYTES: u64 = 16 << 20;
const EPHEMERAL_STORAGE: &str = "ephemeral-storage";

/// The scope of a storage limit.
#[derive(Debug, Clone, PartialEq, Eq)]
enum LimitScope {
    /// An emptyDir.
    Volume(String),
    /// A container's writable layer and logs.
    Container(String),
    /// The pod's total.
    Pod,
    /// The writable layers of a tenant's pod, including those of containers that have ended.
    Layers,
}

impl LimitScope {
    fn includes(&self, pod: &Pod, file: &DeletedFile) -> bool {
        let volume = volume_of(pod, file);

        match self {
            Self::Volume(name) => volume.is_some_and(|volume| volume.name == *name),
            Self::Container(name) => volume.is_none() && file.container == *name,
            Self::Pod => volume.is_none_or(|volume| volume.empty_dir.is_some()),
            Self::Layers => false,
        }
    }

    fn describe(&self) -> String {
        match self {
            Self::Volume(volume) => format!("EmptyDir volume {volume:?}"),
            Self::Container(container) => format!("the local storage of container {container}"),
            Self::Pod | Self::Layers => "the pod's local storage".to_owned(),
        }
    }

    fn exceeded_message(&self, limit: &str) -> String {
        match self {
            Self::Volume(volume) => format!("Usage of EmptyDir volume {volume:?} exceeds the limit {limit:?}. "),
            Self::Container(name) => format!("Container {name} exceeded its local ephemeral storage limit {limit:?}. "),
            Self::Layers => format!("The pod's running and ended containers exceed twice its storage limit {limit}. "),
            Self::Pod => {
                format!("Pod ephemeral local storage usage exceeds the total limit of containers {limit}. ")
            }
        }
    }
}

#[derive(Debug, Clone)]
struct StorageLimit {
    scope: LimitScope,
    /// Directories to measure, except those that containers write to, which change with each instance.
    dirs: Vec<PathBuf>,
    bytes: u64,
    declared: String,
}

/// A measurement result that the worker must act on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StorageFinding {
    /// A limit is exceeded; holds the eviction message.
    Exceeds(String),
    /// The named scope has too many files to measure.
    Unmeasured(String),
}

/// Owns the task that measures the pod's disk usage.
pub struct StorageMonitor {
    handle: Arc<PodHandle>,
    pods: Arc<dyn Pods>,
    cache: Arc<RwLock<ObjectCache>>,

    task: Option<AbortOnDropHandle<()>>,
}

impl StorageMonitor {
    pub fn new(context: &WorkerContext, handle: &Arc<PodHandle>) -> Self {
        Self {
            handle: Arc::clone(handle),
            pods: Arc::clone(&context.pods),
            cache: Arc::clone(&context.cache),
            task: None,
        }
    }

    /// Starts the task unless it runs or the pod has no limit.
    pub fn ensure_running(&mut self, pod: &Arc<Pod>, paths: &VolumePaths) {
        if self.task.is_some() {
            return;
        }

        let limits = self.limits(pod, paths);
        if limits.is_empty() {
            return;
        }

        let meter = UsageMeter {
            pods: Arc::clone(&self.pods),
            cache: Arc::clone(&self.cache),
            pod: Arc::clone(pod),
            uid: self.handle.uid.clone(),
            limits,
            waker: self.handle.waker.clone(),
        };
        let task = restart_on_panic("pod-storage-limits", move || meter.clone().run());
        self.task = Some(AbortOnDropHandle::new(spawn_in_span(task)));
    }

    fn limits(&self, pod: &Pod, paths: &VolumePaths) -> Vec<StorageLimit> {
        let volumes = volumes::empty_dir_limits(pod).into_iter().filter_map(
            |volumes::EmptyDirLimit { name, bytes, declared }| {
                let dirs = vec![paths.get(&name)?.clone()];
                Some(StorageLimit { scope: LimitScope::Volume(name), dirs, bytes, declared })
            },
        );
        let mut all: Vec<StorageLimit> = volumes.collect();

        for container in pod.spec.iter().flat_map(main_containers) {
            let limits = container.resources.as_ref().and_then(|resources| resources.limits.as_ref());
            if let Some((bytes, declared)) = limits.and_then(|limits| parse_limit(&limits.get(EPHEMERAL_STORAGE)?.0)) {
                let scope = LimitScope::Container(container.name.clone());
                all.push(StorageLimit { scope, dirs: Vec::new(), bytes, declared });
            }
        }

        let json = pod.spec.as_ref().map(serde_json::to_value).and_then(Result::ok).unwrap_or_default();
        let pod_limit = raftsman_api::pod::limits(&json)
            .get(EPHEMERAL_STORAGE)
            .and_then(|pod_limit| parse_limit(&pod_limit.to_string()));
        if let Some((bytes, declared)) = pod_limit {
            let pod_dir = self.pods.pod_dir(&self.handle.uid);
            let dirs = volumes::shared_writable_paths(&pod_dir);
            all.push(StorageLimit { scope: LimitScope::Pod, dirs, bytes, declared: declared.clone() });

            if is_tenant_pod(pod, &self.cache.read()) {
                // The previous instance of each container is kept too.
                let bytes = bytes.saturating_mul(2).saturating_add(RECORD_BYTES);
                all.push(StorageLimit {
                    scope: LimitScope::Layers,
                    dirs: vec![pod_dir.join("containers")],
                    bytes,
                    declared,
                });
            }
        }

        all
    }

    pub fn on_finding(&self, state: &mut PodWorkerState, finding: StorageFinding) {
        let pod = self.handle.current_pod();
        let is_tenant = is_tenant_pod(&pod, &self.cache.read());

        match finding {
            StorageFinding::Exceeds(message) => {
                self.handle.terminate(
                    state,
                    Termination {
                        reason: EVICTED,
                        message,
                        grace: EVICTION_GRACE_PERIOD,
                        is_disruption: false,
                        is_final: true,
                    },
                );
            }
            StorageFinding::Unmeasured(scope) if is_tenant => {
                let message = format!("Cannot measure {scope}: it has over {MAX_ENTRIES} files, or too long a path. ");
                self.on_finding(state, StorageFinding::Exceeds(message));
            }
            StorageFinding::Unmeasured(scope) => {
                let key = (scope.clone(), "VolumeNotMeasured".to_owned(), 0);
                if state.emitted_events.insert(key) {
                    self.handle.emit_event(&pod, None, EventMessage::not_measured(&scope, MAX_ENTRIES));
                }
            }
        }
    }

    pub fn stop(&mut self) {
        self.task = None;
    }
}

/// Parses a limit into bytes and its original text. `None` means no limit.
fn parse_limit(text: &str) -> Option<(u64, String)> {
    let bytes = u64::try_from(text.parse::<Quantity>().ok()?.value()).ok().filter(|bytes| *bytes > 0)?;
    Some((bytes, text.to_owned()))
}

fn volume_of<'a>(pod: &'a Pod, file: &DeletedFile) -> Option<&'a Volume> {
    let target = file.mount.as_ref()?;
    let (_, container) = Containers::iter(pod).find(|(_, container)| container.name == file.container)?;
    let mount =
        container.volume_mounts.iter().flatten().find(|mount| Path::new("/").join(&mount.mount_path) == *target)?;

    pod.spec.as_ref()?.volumes.iter().flatten().find(|volume| volume.name == mount.name)
}

/// What the task uses.
#[derive(Clone)]
struct UsageMeter {
    pods: Arc<dyn Pods>,
    cache: Arc<RwLock<ObjectCache>>,
    pod: Arc<Pod>,
    uid: String,
    limits: Vec<StorageLimit>,
    waker: mpsc::Sender<WorkerEvent>,
}

impl UsageMeter {
    async fn run(self) {
        let needs_writable_paths = self.limits.iter().any(|limit| !matches!(limit.scope, LimitScope::Volume(_)));

        loop {
            let start = Instant::now();
            let written = if needs_writable_paths {
                self.pods.writable_paths(&self.uid).await.unwrap_or_else(|error| {
                    tracing::warn!(%error, "failed to list the containers' files; they do not count towards limits");
                    BTreeMap::new()
                })
            } else {
                BTreeMap::new()
            };
            let deleted = self.deleted_files().await;

            let pod = Arc::clone(&self.pod);
            let limits = self.limits.clone();
            let findings = try_catch_blocking(move || {
                limits.iter().filter_map(|limit| check_limit(limit, &pod, &written, &deleted)).collect::<Vec<_>>()
            })
            .await;
            let findings = findings.map_err(|panic| panic.record("pod-worker", "measuring disk usage"));
            for finding in findings.unwrap_or_default() {
                if self.waker.send(WorkerEvent::StorageMeasured(finding)).await.is_err() {
                    return;
                }
            }

            tokio::time::sleep(MEASURE_INTERVAL.max(start.elapsed().saturating_mul(MIN_IDLE_RATIO))).await;
        }
    }

    /// Only a tenant's deleted files count. The kubelet ignores them, and other pods' limits may rely on that.
    async fn deleted_files(&self) -> DeletedFiles {
        let is_tenant = is_tenant_pod(&self.pod, &self.cache.read());
        if !is_tenant {
            return DeletedFiles::default();
        }

        let result = self.pods.deleted_files(&self.uid, MAX_ENTRIES).await;
        result
            .inspect_err(|error| tracing::warn!(%error, "failed to measure the pod's deleted files"))
            .unwrap_or_default()
    }
}

fn check_limit(
    limit: &StorageLimit,
    pod: &Pod,
    written: &BTreeMap<String, Vec<PathBuf>>,
    deleted: &DeletedFiles,
) -> Option<StorageFinding> {
    let own = written.iter().filter(|(name, _)| match &limit.scope {
        LimitScope::Volume(_) | LimitScope::Layers => false,
        LimitScope::Container(container) => container == *name,
        LimitScope::Pod => true,
    });
    let dirs = limit.dirs.iter().chain(own.flat_map(|(_, dirs)| dirs));

    let mut sum: u64 = deleted.files.iter().filter(|file| limit.scope.includes(pod, file)).map(|file| file.bytes).sum();
    let mut complete = !deleted.is_truncated;

    for dir in dirs.filter(|dir| dir.exists()) {
        match volumes::usage(dir, limit.bytes.saturating_sub(sum), MAX_ENTRIES) {
            Ok(Usage { bytes, complete: dir_complete, .. }) => {
                sum = sum.saturating_add(bytes);
                complete &= dir_complete;
            }
            Err(error) => tracing::warn!(dir = %dir.display(), %error, "failed to measure pod disk usage"),
        }
        if sum > limit.bytes {
            return Some(StorageFinding::Exceeds(limit.scope.exceeded_message(&limit.declared)));
        }
    }
    (!complete).then(|| StorageFinding::Unmeasured(limit.scope.describe()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn deleted_files_count_towards_the_limits_of_their_location() {
        let mounts = json!([{ "name": "scratch", "mountPath": "/scratch" }, { "name": "data", "mountPath": "/data" }]);
        let claim = json!({ "name": "data", "persistentVolumeClaim": { "claimName": "data" } });
        let volumes = json!([{ "name": "scratch", "emptyDir": {} }, claim]);
        let spec = json!({ "containers": [{ "name": "main", "volumeMounts": mounts }], "volumes": volumes });
        let pod: Pod = serde_json::from_value(json!({ "spec": spec })).unwrap();
        let directory = tempfile::tempdir().unwrap();

        let exceeded = |mount: Option<&str>| {
            let file = DeletedFile { container: "main".to_owned(), mount: mount.map(PathBuf::from), bytes: 2 << 20 };
            let deleted = DeletedFiles { files: vec![file], is_truncated: false };

            [LimitScope::Container("main".to_owned()), LimitScope::Volume("scratch".to_owned()), LimitScope::Pod].map(
                |scope| {
                    let dirs = vec![directory.path().to_owned()];
                    let limit = StorageLimit { scope, dirs, bytes: 1 << 20, declared: "1Mi".to_owned() };
                    check_limit(&limit, &pod, &BTreeMap::new(), &deleted).is_some()
                },
            )
        };

        assert_eq!(exceeded(None), [true, false, true]);
        assert_eq!(exceeded(Some("/scratch")), [false, true, true]);
        assert_eq!(exceeded(Some("/data")), [false; 3]);
    }
}
