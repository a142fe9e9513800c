//! Has CSI drivers maintain the volumes of a running pod.

use crate::pod_worker::WorkerContext;
use crate::span::spawn_in_span;
use crate::stream::Outbox;
use crate::tokens::PodTokens;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use parking_lot::RwLock;
use raftsman_node_objects::cache::ObjectCache;
use raftsman_node_volumes::{self as volumes, VolumeHost};
use raftsman_runtime::interface::Pods;
use raftsman_util::panic_guard::restart_on_panic;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

/// Interval for drivers with `requiresRepublish`, as in the kubelet.
const REPUBLISH_INTERVAL: Duration = Duration::from_secs(90);

/// Owns the task that republishes and expands the pod's CSI volumes.
pub struct CsiMaintainer {
    maintenance: Arc<Maintenance>,
    task: Option<AbortOnDropHandle<()>>,
}

/// What the task uses.
struct Maintenance {
    pods: Arc<dyn Pods>,
    cache: Arc<RwLock<ObjectCache>>,
    outbox: Arc<Outbox>,
    volumes: Arc<VolumeHost>,
    tokens: Arc<PodTokens>,
    changed: Notify,
}

impl CsiMaintainer {
    pub fn new(context: &WorkerContext, tokens: Arc<PodTokens>) -> Self {
        let maintenance = Maintenance {
            pods: Arc::clone(&context.pods),
            cache: Arc::clone(&context.cache),
            outbox: Arc::clone(&context.outbox),
            volumes: Arc::clone(&context.volumes),
            tokens,
            changed: Notify::new(),
        };

        Self { maintenance: Arc::new(maintenance), task: None }
    }

    /// Starts the task unless it runs or the pod has no CSI volume.
    pub fn ensure_running(&mut self, pod: &Arc<Pod>) {
        if self.task.is_none() && volumes::has_csi_volumes(pod, &self.maintenance.cache.read()) {
            let maintenance = Arc::clone(&self.maintenance);
            let pod = Arc::clone(pod);

            let task = restart_on_panic("pod-csi-volumes", move || Arc::clone(&maintenance).run(Arc::clone(&pod)));
            self.task = Some(AbortOnDropHandle::new(spawn_in_span(task)));
        }
    }

    /// Has the task check the volumes again.
    pub fn wake(&self) {
        self.maintenance.changed.notify_one();
    }

    pub fn stop(&mut self) {
        self.task = None;
    }
}

impl Maintenance {
    async fn run(self: Arc<Self>, pod: Arc<Pod>) {
        let uid = pod.metadata.uid.clone().unwrap_or_default();
        let dir = self.pods.pod_dir(&uid);
        let group = volumes::fs_group(&pod);

        loop {
            self.tokens.add_requests(volumes::token_requests(&pod, &self.cache.read()));
            let issued = self.tokens.refresh(&pod, &dir, Timestamp::now()).await;
            let drivers = &self.volumes.drivers;
            let (reports, republish) =
                volumes::maintain_volumes(drivers, self.pods.as_ref(), &pod, group, &self.cache, &issued).await;
            reports.into_iter().for_each(|report| self.outbox.volume(report));

            let pause = async {
                match republish {
                    true => tokio::time::sleep(REPUBLISH_INTERVAL).await,
                    false => std::future::pending().await,
                }
            };
            tokio::select! {
                () = self.changed.notified() => {}
                () = pause => {}
            }
        }
    }
}
