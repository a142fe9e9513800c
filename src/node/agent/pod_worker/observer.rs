//! Reads a pod's state from the runtime.

use super::WorkerContext;
use super::handle::PodHandle;
use super::volumes::VolumePaths;
use k8s_openapi::api::core::v1::Pod;
use parking_lot::RwLock;
use raftsman_node_monitoring::metrics::{OperationMetrics, PodMetrics};
use raftsman_node_objects::cache::ObjectCache;
use raftsman_runtime::interface::{PodStatus as ObservedPod, Pods, RuntimeError};
use std::sync::Arc;
use std::time::Instant;

/// Observes the pod at the start of each step, and keeps its series in the node's metrics current.
pub struct Observer {
    handle: Arc<PodHandle>,
    pods: Arc<dyn Pods>,
    cache: Arc<RwLock<ObjectCache>>,
    metrics: Arc<OperationMetrics>,

    pod_metrics: Arc<PodMetrics>,
}

impl Observer {
    pub fn new(context: &WorkerContext, handle: &Arc<PodHandle>, pod_metrics: Arc<PodMetrics>) -> Self {
        Self {
            handle: Arc::clone(handle),
            pods: Arc::clone(&context.pods),
            cache: Arc::clone(&context.cache),
            metrics: Arc::clone(&context.metrics),
            pod_metrics,
        }
    }

    /// Returns `None` if the runtime does not have the pod.
    pub async fn observe(
        &self,
        pod: &Arc<Pod>,
        volume_paths: &VolumePaths,
    ) -> Result<Option<ObservedPod>, RuntimeError> {
        let uid = self.handle.uid.as_str();

        let start = Instant::now();
        let result = match self.pods.pod(uid).await {
            Err(RuntimeError::NotFound(_)) => Ok(None),
            result => result.map(Some),
        };
        self.metrics.record_status_read(start, result.is_ok());

        let observed = result?;
        self.pod_metrics.update(self.pods.as_ref(), &self.cache, (uid, pod), observed.as_ref(), volume_paths);

        Ok(observed)
    }

    /// Kills and deletes the pod if its record is damaged. The runtime cannot stop such a pod gracefully, and no retry
    /// would make it readable.
    pub async fn remove_if_damaged(&self) -> Result<(), RuntimeError> {
        if self.pods.damaged_pods().await?.contains(&self.handle.uid) {
            tracing::warn!("the terminating pod's record is damaged; killing it");
            self.pods.remove_pod(&self.handle.uid).await?;
        }

        Ok(())
    }
}
