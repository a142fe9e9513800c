//! CSI volumes in the pod worker: maintained while the pod runs, and unpublished when it ends.

use super::WorkerContext;
use super::worker::{DesiredPod, Worker};
use crate::span::spawn_in_span;
use crate::tokens::PodTokens;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use raftsman_node_volumes as volumes;
use raftsman_runtime::interface::PodStatus as ObservedPod;
use raftsman_util::panic_guard::restart_on_panic;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

/// Interval for drivers with `requiresRepublish`, as in the kubelet.
const REPUBLISH_INTERVAL: Duration = Duration::from_secs(90);

impl Worker {
    /// Keeps a task that maintains the pod's CSI volumes for as long as the pod runs.
    pub(super) fn reconcile_csi_volumes(&mut self, desired: &DesiredPod, observed: Option<&ObservedPod>) {
        if !self.uses_volumes(desired, observed) {
            self.csi_task = None;
            return;
        }

        if self.csi_task.is_none() && volumes::has_csi_volumes(&desired.pod, &self.context.cache.read()) {
            let context = Arc::clone(&self.context);
            let tokens = Arc::clone(&self.tokens);
            let changed = Arc::clone(&self.content_notify);
            let pod = Arc::clone(&desired.pod);
            let task = move || {
                maintain_volumes(Arc::clone(&context), Arc::clone(&pod), Arc::clone(&tokens), Arc::clone(&changed))
            };
            let task = restart_on_panic("pod-csi-volumes", task);
            self.csi_task = Some(AbortOnDropHandle::new(spawn_in_span(task)));
        }
    }
}

async fn maintain_volumes(context: Arc<WorkerContext>, pod: Arc<Pod>, tokens: Arc<PodTokens>, changed: Arc<Notify>) {
    let uid = pod.metadata.uid.clone().unwrap_or_default();
    let dir = context.pods.pod_dir(&uid);
    let group = volumes::fs_group(&pod);

    loop {
        tokens.add_requests(volumes::token_requests(&pod, &context.cache.read()));
        let issued = tokens.refresh(&pod, &dir, Timestamp::now()).await;
        let drivers = &context.volumes.drivers;
        let (reports, republish) =
            volumes::maintain_volumes(drivers, context.pods.as_ref(), &pod, group, &context.cache, &issued).await;
        reports.into_iter().for_each(|report| context.outbox.volume(report));

        let pause = async {
            match republish {
                true => tokio::time::sleep(REPUBLISH_INTERVAL).await,
                false => std::future::pending().await,
            }
        };
        tokio::select! {
            () = changed.notified() => {}
            () = pause => {}
        }
    }
}
