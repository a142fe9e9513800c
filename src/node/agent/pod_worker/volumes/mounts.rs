//! Resolves a container's volume mounts to host paths.

use super::VolumePaths;
use crate::pod_worker::WorkerContext;
use crate::pod_worker::handle::PodHandle;
use crate::span::spawn_in_span;
use crate::spec::{BoundVolumes, Environment};
use k8s_openapi::api::core::v1::{Container, Pod};
use parking_lot::RwLock;
use raftsman_node_objects::cache::ObjectCache;
use raftsman_node_volumes::{self as volumes, VolumeError, VolumeHost};
use raftsman_runtime::interface::Pods;
use raftsman_util::panic_guard::{Panicked, try_catch_blocking};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio_util::task::TaskTracker;

/// A `subPath` lookup in progress.
type SubPathTask = JoinHandle<Result<Result<BoundVolumes, VolumeError>, Panicked>>;

/// If a `subPath` lookup takes longer, the volume's server is considered unresponsive.
const SUB_PATH_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs only one `subPath` lookup at a time, because a lookup may hang forever.
pub struct MountResolver {
    handle: Arc<PodHandle>,
    pods: Arc<dyn Pods>,
    volumes: Arc<VolumeHost>,
    cache: Arc<RwLock<ObjectCache>>,
    background_work: TaskTracker,

    lookup: Option<SubPathTask>,
}

impl MountResolver {
    pub fn new(context: &WorkerContext, handle: &Arc<PodHandle>, background_work: TaskTracker) -> Self {
        Self {
            handle: Arc::clone(handle),
            pods: Arc::clone(&context.pods),
            volumes: Arc::clone(&context.volumes),
            cache: Arc::clone(&context.cache),
            background_work,
            lookup: None,
        }
    }

    /// Returns `None` if a volume does not respond.
    pub async fn resolve(
        &mut self,
        pod: &Arc<Pod>,
        container: &Container,
        env: &Arc<Environment>,
        paths: &VolumePaths,
    ) -> Option<Result<BoundVolumes, VolumeError>> {
        if self.lookup.as_ref().is_some_and(|lookup| !lookup.is_finished()) {
            return None;
        }

        let pod = Arc::clone(pod);
        let container = container.clone();
        let env = Arc::clone(env);
        let paths = paths.clone();
        let dir = self.pods.pod_dir(&self.handle.uid);
        let host = Arc::clone(&self.volumes);
        let cache = Arc::clone(&self.cache);
        let uid = self.handle.uid.clone();

        let work = move || {
            for path in container.volume_mounts.iter().flatten().filter_map(|mount| paths.get(&mount.name)) {
                host.directories.check_still_exists(&uid, path)?;
            }

            let mounts =
                volumes::resolve_mounts(&pod, &container, &paths, &dir, |name| env.get(name).map(str::to_owned))?;

            // Resolving the mounts may have recovered a fault disk.
            if !volumes::fault_disk::of_pod(&dir).is_empty() {
                let exposed = volumes::exposed_volumes(&pod, &paths, &cache.read());
                if let Err(error) = host.kubelet_paths.expose(&uid, &exposed) {
                    tracing::warn!(%error, "failed to expose a recovered volume in the kubelet directory");
                }
            }

            Ok(BoundVolumes { mounts, devices: volumes::devices(&pod, &container, &paths)? })
        };
        let lookup = spawn_in_span(self.background_work.track_future(try_catch_blocking(work)));
        let lookup = self.lookup.insert(lookup);
        let joined = tokio::time::timeout(SUB_PATH_TIMEOUT, lookup).await.ok()?;
        self.lookup = None;

        Some(match joined {
            Ok(Ok(mounts)) => mounts,
            Ok(Err(panic)) => Err(panic.record("pod-worker", "resolving mounts").into()),
            Err(error) => Err(error.into()),
        })
    }
}
