//! Sets up a pod's volumes on blocking threads, so that an unresponsive storage server delays only that pod's start.

use super::VolumePaths;
use crate::images::PullSecrets;
use crate::pod_worker::WorkerEvent;
use crate::pod_worker::handle::PodHandle;
use crate::pod_worker::images::mount_images;
use crate::tokens::PodTokens;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use parking_lot::RwLock;
use raftsman_node_objects::cache::ObjectCache;
use raftsman_node_objects::pod::DownwardInfo;
use raftsman_node_volumes::{self as volumes, PodFencing, VolumeError, VolumeHost};
use raftsman_runtime::interface::{Images, Pods};
use raftsman_util::panic_guard::{Panicked, try_catch_async, try_catch_blocking};
use std::path::PathBuf;
use std::sync::Arc;
use tokio_util::task::task_tracker::TaskTrackerToken;

/// One attempt to set up all volumes of a pod. It may outlive the worker.
pub struct Setup {
    pub handle: Arc<PodHandle>,
    pub pod: Arc<Pod>,
    pub dir: PathBuf,
    pub downward: DownwardInfo,
    pub secrets: PullSecrets,
    pub fencing: PodFencing,
    pub pods: Arc<dyn Pods>,
    pub cache: Arc<RwLock<ObjectCache>>,
    pub host: Arc<VolumeHost>,
    pub images: Arc<dyn Images>,
    pub tokens: Arc<PodTokens>,
}

impl Setup {
    /// Sends the result to the worker.
    pub async fn run(self: Arc<Self>, in_progress: TaskTrackerToken) {
        let result = Arc::clone(&self).set_up().await;
        drop(in_progress);

        // Fails only if the worker has ended.
        let _ = self.handle.waker.send(WorkerEvent::Volumes(result)).await;
    }

    async fn set_up(self: Arc<Self>) -> Result<VolumePaths, VolumeError> {
        let tokens = self.tokens.refresh(&self.pod, &self.dir, Timestamp::now()).await;
        volumes::check_no_predecessor(self.pods.as_ref(), &self.pod).await?;

        let emit = |message| self.handle.emit_event(&self.pod, None, message);
        let mount = mount_images(self.images.as_ref(), &self.pod, &self.secrets, &self.dir, emit);
        try_catch_async(mount).await.map_err(panic_error)??;

        let set_up = move || {
            let Self { pod, downward, dir, host, cache, fencing, .. } = &*self;
            let paths = volumes::set_up(pod, downward, dir, host, cache, &tokens, fencing)?;

            let exposed = volumes::exposed_volumes(pod, &paths, &cache.read());
            if let Err(error) = host.kubelet_paths.expose(&self.handle.uid, &exposed) {
                tracing::warn!(%error, "failed to expose the pod's volumes in the kubelet directory");
            }
            Ok(paths)
        };
        try_catch_blocking(set_up).await.map_err(panic_error)?
    }
}

fn panic_error(panic: Panicked) -> VolumeError {
    panic.record("pod-worker", "setting up volumes").into()
}
