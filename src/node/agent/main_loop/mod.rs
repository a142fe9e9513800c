//! The agent's main loop, like the kubelet's `syncLoop`: admits pods and dispatches sync and runtime events to the pod
//! workers and the network.
//!
//! Mirrors `syncLoop` in Kubernetes' pkg/kubelet/kubelet.go.

mod admission;
mod mirrors;
mod node_admission;
mod orphans;
mod recycle;
mod workers;

pub use node_admission::NodeAdmission;

use crate::fencing::LeaseEpochs;
use crate::node_status::StatusTrigger;
use crate::plan::{Allocation, PodFootprint};
use crate::pod_worker::{DesiredPod, WorkerContext, WorkerEvent};
use crate::stream::{Outbox, SyncEvent};
use parking_lot::RwLock;
use raftsman_network::interface::Network;
use raftsman_node_devices::DeviceManager;
use raftsman_node_objects::cache::{Change, Name, ObjectCache};
use raftsman_node_volumes::VolumeHost;
use raftsman_runtime::interface::{Pods, RuntimeEvent};
use raftsman_util::panic_guard::{catch, catch_async};
use raftsman_util::task;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, watch};
use tokio::task::{Id, JoinSet};
use tokio_util::sync::CancellationToken;

/// How long a new epoch waits for killed orphans to disappear.
const ORPHAN_REMOVAL_TIMEOUT: Duration = Duration::from_secs(5);

struct WorkerHandle {
    name: Name,
    /// The pod is known to come from the API. A static pod of its name does not wait for its grace period.
    from_api: bool,
    desired: watch::Sender<DesiredPod>,
    waker: mpsc::Sender<WorkerEvent>,
    task: Id,
    /// The resources that the pod occupies; `None` if it was not admitted.
    footprint: Option<PodFootprint>,
    /// The resources allocated to the pod.
    allocation: Allocation,
    /// The pod has finished and occupies no resources, though the masters may not know yet.
    finished: Arc<AtomicBool>,
}

impl WorkerHandle {
    /// Delivers an event without blocking the loop, also if the worker's queue is full.
    fn send(&self, event: WorkerEvent) {
        if let Err(TrySendError::Full(event)) = self.waker.try_send(event) {
            let waker = self.waker.clone();
            task::spawn(async move { waker.send(event).await });
        }
    }
}

/// What the main loop uses to admit pods, to start their workers, and to clean up after pods that have none.
pub struct MainLoopContext {
    pub node: String,
    pub cache: Arc<RwLock<ObjectCache>>,
    pub outbox: Arc<Outbox>,
    pub admission: NodeAdmission,
    pub epochs: LeaseEpochs,
    pub status_trigger: StatusTrigger,
    pub pods: Arc<dyn Pods>,
    pub network: Arc<dyn Network>,
    pub volumes: Arc<VolumeHost>,
    pub devices: Arc<DeviceManager>,
    /// Used only to build the workers.
    pub worker: WorkerContext,
}

pub struct MainLoop {
    context: MainLoopContext,
    sync_events: mpsc::UnboundedReceiver<SyncEvent>,
    network: mpsc::UnboundedSender<Vec<Change>>,
    workers: HashMap<String, WorkerHandle>,
    tasks: JoinSet<()>,
    pending_epoch: Option<PendingEpoch>,
    /// UIDs, by name, of released volumes that were or are being scrubbed, until the masters have processed the report.
    scrubbed: HashMap<String, String>,
    /// Since when a resize has been deferred, by pod UID.
    deferred: HashMap<String, Instant>,
    /// Every pod of the runtime has a worker, so a pod without one has no containers.
    adopted_all: bool,
    /// A full sync has completed since the agent started.
    has_synced: bool,
}

/// A lease epoch whose sync is complete, but which waits for fenced orphans to be removed.
struct PendingEpoch {
    epoch: u32,
    orphans: HashSet<String>,
    since: Instant,
}

impl MainLoop {
    /// `network` receives every change after the loop has handled it.
    pub fn new(
        context: MainLoopContext,
        sync_events: mpsc::UnboundedReceiver<SyncEvent>,
        network: mpsc::UnboundedSender<Vec<Change>>,
    ) -> Self {
        Self {
            context,
            sync_events,
            network,
            workers: HashMap::new(),
            tasks: JoinSet::new(),
            pending_epoch: None,
            scrubbed: HashMap::new(),
            deferred: HashMap::new(),
            adopted_all: false,
            has_synced: false,
        }
    }

    /// Runs until `shutdown`. Pods keep running afterwards.
    pub async fn run(mut self, shutdown: CancellationToken) {
        // Subscribe before listing pods, so that no event is missed.
        let mut events = self.context.pods.events();
        self.start_cached_pods().await;

        loop {
            let remaining = self.pending_epoch.as_ref().map_or(ORPHAN_REMOVAL_TIMEOUT, |pending_epoch| {
                ORPHAN_REMOVAL_TIMEOUT.saturating_sub(pending_epoch.since.elapsed())
            });
            tokio::select! {
                () = shutdown.cancelled() => break,
                sync_event = self.sync_events.recv() => match sync_event {
                    Some(sync_event) => {
                        catch_async("node", "handling a sync event", self.on_sync_event(sync_event)).await;
                    }
                    None => break,
                },
                event = events.recv() => match event {
                    Ok(RuntimeEvent::Pod { uid }) => self.wake(&uid),
                    Ok(RuntimeEvent::Resync) | Err(RecvError::Lagged(_)) => self.wake_all(),
                    Err(RecvError::Closed) => break,
                },
                () = tokio::time::sleep(remaining), if self.pending_epoch.is_some() => self.publish_synced_epoch(),
                Some(joined) = self.tasks.join_next_with_id() => {
                    self.on_worker_exit(joined.map_or_else(|error| error.id(), |(id, ())| id));
                }
            }
        }

        self.tasks.shutdown().await;
    }

    async fn on_sync_event(&mut self, event: SyncEvent) {
        match event {
            SyncEvent::Changed(changes) => {
                for change in &changes {
                    catch("node", format_args!("handling change {change:?}"), || self.on_change(change));
                }
                self.retry_deferred_resizes();
                let _ = self.network.send(changes);
            }
            SyncEvent::StaticPods(pods) => self.set_static_pods(pods),
            SyncEvent::Synced(epoch) => {
                self.mark_synced();
                self.context.volumes.directories.wake();
                self.context.volumes.wake_replicated();
                let orphans = self.remove_orphans().await;
                self.reconcile_mirrors();
                self.pending_epoch = Some(PendingEpoch { epoch, orphans, since: Instant::now() });
                self.publish_synced_epoch();
            }
            SyncEvent::Grant(uid, request) => {
                if let Some(handle) = self.workers.get(&uid) {
                    handle.send(WorkerEvent::Grant(request));
                }
            }
            SyncEvent::Terminate(uid, termination) => {
                if let Some(handle) = self.workers.get(&uid) {
                    handle.send(WorkerEvent::Terminate(termination));
                }
            }
            SyncEvent::Gone(uid) => {
                if let Some(handle) = self.workers.get(&uid) {
                    handle.desired.send_modify(|desired| desired.orphan = true);
                }
            }
        }
    }

    fn on_change(&mut self, change: &Change) {
        match change {
            Change::Pod(name) => {
                self.pod_changed(name);
                self.reconcile_mirror(name);
                self.context.volumes.directories.wake();
            }
            Change::Secret(_) | Change::ConfigMap(_) | Change::TrustBundle | Change::Claim(_) => {
                self.content_changed(change)
            }
            Change::Driver(_) => {
                self.context.volumes.drivers.notify();
                self.content_changed(change);
            }
            Change::Volume(name) => {
                self.recycle_volume(name);
                self.context.volumes.wake_replicated();
                self.context.volumes.directories.wake();
            }
            Change::Node(name) if *name == self.context.node => self.context.status_trigger.request_report(),
            Change::Service(_) | Change::ServiceCidrs | Change::Node(_) | Change::Address(_) => {}
            Change::Responsiveness(_) | Change::Backend | Change::Policies => {}
        }
    }
}
