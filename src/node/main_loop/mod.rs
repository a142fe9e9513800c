//! The agent's main loop, like the kubelet's `syncLoop`: admits pods and dispatches sync and runtime events to the pod
//! workers and the network.

mod mirrors;

use crate::eviction::pressure_rejection;
use crate::fencing::has_started;
use crate::network::NetworkReconciler;
use crate::object_cache::{Change, Name, ObjectCache, is_affected_by, recycler_node};
use crate::panic_guard::{Backoff, catch_panic, catch_panic_sync, run_blocking};
use crate::plan::{
    Allocation, PendingResize, PodFootprint, Rejection, ResizeState, admit, admit_resize, is_terminal, resize_summary,
};
use crate::pod_worker::{DesiredPod, Worker, WorkerEvent};
use crate::shared::Shared;
use crate::spec::{needs_app_armor, unlisted_sysctl};
use crate::static_pods::is_static;
use crate::stream::SyncEvent;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, PodSpec as DeclaredSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use raftsman_api::volumes::RECYCLE_PREDATES_RESTORE;
use raftsman_proto::v1::VolumeReport;
use raftsman_runtime::interface::{PodStatus as ObservedPod, RuntimeEvent};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{mpsc, watch};
use tokio::task::{Id, JoinSet};
use tokio_util::sync::CancellationToken;

const WAKE_CHANNEL_CAPACITY: usize = 64;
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

pub struct MainLoop {
    shared: Arc<Shared>,
    sync_events: mpsc::UnboundedReceiver<SyncEvent>,
    network: mpsc::UnboundedSender<Vec<Change>>,
    workers: HashMap<String, WorkerHandle>,
    tasks: JoinSet<()>,
    pending_epoch: Option<PendingEpoch>,
    /// UIDs, by name, of released volumes that were or are being scrubbed, until the masters have processed the report.
    scrubbed: HashMap<String, String>,
    /// UIDs of pods whose resize is deferred.
    deferred: BTreeSet<String>,
    /// Every pod of the runtime has a worker, so a pod without one has no containers.
    adopted_all: bool,
}

/// A lease epoch whose sync is complete, but which waits for fenced orphans to be removed.
struct PendingEpoch {
    epoch: u32,
    orphans: HashSet<String>,
    since: Instant,
}

impl MainLoop {
    /// Returns the loop, and the future that reconciles the node's network.
    pub fn new(
        shared: Arc<Shared>,
        sync_events: mpsc::UnboundedReceiver<SyncEvent>,
    ) -> (Self, impl Future<Output = ()> + Send) {
        let (network, mut changes) = mpsc::unbounded_channel();
        let network_shared = Arc::clone(&shared);
        let networking = async move {
            let mut backoff = Backoff::new();
            while let Err(panic) =
                catch_panic(async { NetworkReconciler::new(Arc::clone(&network_shared)).run(&mut changes).await }).await
            {
                panic.log("", "reconciling the node network");
                backoff.wait().await;
            }
        };
        (
            Self {
                shared,
                sync_events,
                network,
                workers: HashMap::new(),
                tasks: JoinSet::new(),
                pending_epoch: None,
                scrubbed: HashMap::new(),
                deferred: BTreeSet::new(),
                adopted_all: false,
            },
            networking,
        )
    }

    /// Runs until `shutdown`. Pods keep running afterwards.
    pub async fn run(mut self, shutdown: CancellationToken) {
        // Subscribe before listing pods, so that no event is missed.
        let mut events = self.shared.pods.events();
        self.start_cached_pods().await;
        loop {
            let remaining = self.pending_epoch.as_ref().map_or(ORPHAN_REMOVAL_TIMEOUT, |pending_epoch| {
                ORPHAN_REMOVAL_TIMEOUT.saturating_sub(pending_epoch.since.elapsed())
            });
            tokio::select! {
                () = shutdown.cancelled() => break,
                sync_event = self.sync_events.recv() => match sync_event {
                    Some(sync_event) => if let Err(panic) = catch_panic(self.on_sync_event(sync_event)).await {
                        panic.log("", "handling a sync event");
                    },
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
                    if let Err(panic) = catch_panic_sync(|| self.on_change(change)) {
                        panic.log("", &format!("handling change {change:?}"));
                    }
                }
                self.retry_deferred_resizes();
                let _ = self.network.send(changes);
            }
            SyncEvent::StaticPods(pods) => self.set_static_pods(pods),
            SyncEvent::Synced(epoch) => {
                self.shared.volumes.directories.wake();
                let orphans = self.remove_orphans().await;
                self.reconcile_mirrors();
                self.pending_epoch = Some(PendingEpoch { epoch, orphans, since: Instant::now() });
                self.publish_synced_epoch();
            }
            SyncEvent::Grant(uid, request) => {
                if let Some(handle) = self.workers.get(&uid) {
                    let waker = handle.waker.clone();
                    if let Err(mpsc::error::TrySendError::Full(wake)) = waker.try_send(WorkerEvent::Grant(request)) {
                        tokio::spawn(async move { waker.send(wake).await });
                    }
                }
            }
            SyncEvent::Terminate(uid, termination) => {
                if let Some(handle) = self.workers.get(&uid) {
                    let waker = handle.waker.clone();
                    tokio::spawn(async move { waker.send(WorkerEvent::Terminate(termination)).await });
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
                self.shared.volumes.directories.wake();
            }
            Change::Secret(_) | Change::ConfigMap(_) | Change::TrustBundle | Change::Claim(_) => {
                self.content_changed(change)
            }
            Change::Driver(_) => {
                self.shared.volumes.drivers.notify();
                self.content_changed(change);
            }
            Change::Volume(name) => {
                self.recycle_volume(name);
                self.shared.volumes.directories.wake();
            }
            Change::Node(name) if *name == self.shared.config.name => self.shared.node_changed.notify_one(),
            Change::Service(_) | Change::Node(_) | Change::Address(_) => {}
            Change::UnresponsiveNodes | Change::Backend | Change::Policies => {}
        }
    }

    /// Starts workers for the cached pods. Pods that already started here come first and skip admission; the others
    /// follow in creation order.
    async fn start_cached_pods(&mut self) {
        let local = self.shared.pods.pods().await.unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to list pods; using their status to tell which have started");
            Vec::new()
        });
        let local: HashSet<String> = local.into_iter().map(|pod| pod.spec.uid).collect();
        let mut cached: Vec<(bool, Option<Timestamp>, Name)> = Vec::new();
        for (name, pod) in self.shared.cache.read().pods() {
            let started = has_started(pod) || pod.metadata.uid.as_ref().is_some_and(|uid| local.contains(uid));
            cached.push((!started, pod.metadata.creation_timestamp.as_ref().map(|time| time.0), name.clone()));
        }
        cached.sort();
        for (new, _, name) in &cached {
            self.sync_pod(name, *new);
        }
        // Resizes requested since the last agent ran are checked once all pods are known.
        for (_, _, name) in cached.iter().filter(|(new, ..)| !new) {
            self.sync_pod(name, false);
        }
    }

    /// Scrubs a released volume exactly once: it may be bound to another claim as soon as the masters get the report.
    fn recycle_volume(&mut self, name: &str) {
        let cache = self.shared.cache.read();
        let volume = cache.volume(name).cloned();
        let Some(volume) = volume.filter(|volume| recycler_node(volume) == Some(&self.shared.config.name)) else {
            self.scrubbed.remove(name);
            return;
        };
        let uid = volume.metadata.uid.clone().unwrap_or_default();
        // A request that is not current now is delivered again by the next full sync.
        if !cache.has_current_recycle_order(name)
            || self.scrubbed.insert(name.to_owned(), uid.clone()).as_ref() == Some(&uid)
        {
            return;
        }
        if cache.freshness.void_orders.contains(&uid) {
            let (name, error) = (name.to_owned(), RECYCLE_PREDATES_RESTORE.to_owned());
            self.shared.outbox.volume(VolumeReport { name, uid, error, ..VolumeReport::default() });
            return;
        }
        let (shared, name) = (Arc::clone(&self.shared), name.to_owned());
        tokio::spawn(async move {
            let host = Arc::clone(&shared.volumes);
            let result = run_blocking(move || crate::volumes::scrub(&volume, &host)).await;
            let error = match result {
                Ok(Ok(())) => String::new(),
                Ok(Err(error)) => error.to_string(),
                Err(panic) => panic.log("", "scrubbing a released volume").to_string(),
            };
            let scrubbed = error.is_empty();
            shared.outbox.volume(VolumeReport { name, uid, scrubbed, error, ..VolumeReport::default() });
        });
    }

    fn pod_changed(&mut self, name: &Name) {
        self.sync_pod(name, true);
    }

    /// Starts, updates or orphans the worker for this pod name. `needs_admission`: whether a pod without a worker must
    /// pass admission.
    fn sync_pod(&mut self, name: &Name, needs_admission: bool) {
        let pod = self.shared.cache.read().pod(name).cloned();
        let uid = pod.as_ref().and_then(|pod| pod.metadata.uid.clone()).unwrap_or_default();
        for (other, handle) in &self.workers {
            if handle.name == *name && *other != uid {
                handle.desired.send_if_modified(|desired| !std::mem::replace(&mut desired.orphan, true));
            }
        }
        let Some(pod) = pod.filter(|_| !uid.is_empty()) else {
            return;
        };
        match self.workers.get(&uid) {
            Some(_) => self.update_worker(&uid, &pod),
            // A static pod waits for its predecessor of the same name. The masters ensure this for API pods.
            None if is_static(&pod) && self.workers.values().any(|other| other.name == *name && !other.from_api) => {}
            None => {
                let allocation =
                    if needs_admission { Allocation::from_spec(&pod) } else { Allocation::from_status(&pod) };
                let pod = allocation.apply_to(&pod);
                let footprint = PodFootprint::from_pod(&pod);
                let rejected = if needs_admission { self.admit(&pod, &footprint).err() } else { None };
                let footprint = Some(footprint).filter(|_| rejected.is_none());
                self.spawn_worker(
                    uid,
                    name.clone(),
                    DesiredPod { pod, orphan: false, resizing: ResizeState::default() },
                    footprint,
                    rejected,
                );
            }
        }
    }

    /// Sends the updated pod to its worker. A resize is passed on only if the node has room for it.
    fn update_worker(&mut self, uid: &str, pod: &Arc<Pod>) {
        let Some(handle) = self.workers.get(uid) else { return };
        let (requested, mut resizing) = (Allocation::from_spec(pod), handle.desired.borrow().resizing.clone());
        resizing.pending = None;
        self.deferred.remove(uid);
        let (mut allocation, mut footprint) = (None, None);
        if let Some(current) = handle.footprint.as_ref().filter(|_| requested != handle.allocation && !is_finished(pod))
        {
            let own = PodFootprint::from_pod(pod);
            match self.check_resize(uid, current, &own) {
                Ok(()) => {
                    resizing.allocated = Some((pod.metadata.generation.unwrap_or(0), resize_summary(pod)));
                    (allocation, footprint) = (Some(requested), Some(own));
                }
                Err((reason, message)) => {
                    resizing.pending = Some(PendingResize { reason, message, requested: resize_summary(pod) });
                    if reason == "Deferred" {
                        self.deferred.insert(uid.to_owned());
                    }
                }
            }
        }
        let Some(handle) = self.workers.get_mut(uid) else { return };
        if let Some(allocation) = allocation {
            (handle.allocation, handle.footprint) = (allocation, footprint);
        }
        let pod = if handle.footprint.is_some() { handle.allocation.apply_to(pod) } else { Arc::clone(pod) };
        handle.desired.send_replace(DesiredPod { pod, orphan: false, resizing });
    }

    fn check_resize(
        &self,
        uid: &str,
        current: &PodFootprint,
        own: &PodFootprint,
    ) -> Result<(), (&'static str, String)> {
        let cache = self.shared.cache.read();
        let Some(node) = cache.node(&self.shared.config.name) else { return Ok(()) };
        admit_resize(current, own, &self.other_footprints(&cache, uid), node)
    }

    /// Retries deferred resizes after resources may have been freed, highest priority first.
    fn retry_deferred_resizes(&mut self) {
        let if_fits = |uid: &String| {
            let handle = self.workers.get(uid)?;
            let pod = self.shared.cache.read().pod(&handle.name).cloned()?;
            let (current, own) = (handle.footprint.as_ref()?, PodFootprint::from_pod(&pod));
            let priority = pod.spec.as_ref().and_then(|spec| spec.priority).unwrap_or(0);
            let fits = self.check_resize(uid, current, &own).is_ok();
            fits.then(|| (std::cmp::Reverse(priority), uid.clone(), pod))
        };
        let mut ready: Vec<_> = self.deferred.iter().filter_map(if_fits).collect();
        ready.sort_by(|a, b| (a.0, &a.1).cmp(&(b.0, &b.1)));
        for (_, uid, pod) in ready {
            self.update_worker(&uid, &pod);
        }
    }

    fn has_worker_named(&self, name: &Name) -> bool {
        self.workers.values().any(|handle| handle.name == *name)
    }

    fn has_worker(&self, uid: &str) -> bool {
        self.workers.contains_key(uid)
    }

    /// Checks whether the node can run this pod alongside its others.
    fn admit(&self, pod: &Pod, footprint: &PodFootprint) -> Result<(), Rejection> {
        if *self.shared.shutting_down.borrow() {
            let message = "Pod was rejected as the node is shutting down.".to_owned();
            return Err(Rejection { reason: "NodeShutdown".to_owned(), message });
        }
        if let Some(rejection) = needs_app_armor(pod).filter(|_| !self.shared.machine.app_armor && !is_finished(pod)) {
            return Err(rejection);
        }
        if let Some(rejection) = unlisted_sysctl(pod, &self.shared.config.kubelet).filter(|_| !is_finished(pod)) {
            return Err(rejection);
        }
        let conditions: Vec<_> = self.shared.pressure.borrow().keys().copied().collect();
        if let Some(rejection) = pressure_rejection(pod, &conditions).filter(|_| !is_finished(pod)) {
            return Err(rejection);
        }
        let cache = self.shared.cache.read();
        let Some(node) = cache.node(&self.shared.config.name).filter(|_| !is_finished(pod)) else {
            return Ok(());
        };
        let own = pod.metadata.uid.as_deref().unwrap_or_default();
        admit(pod, footprint, &self.other_footprints(&cache, own), node)
    }

    /// The footprints of the node's live pods, except the one with this UID.
    fn other_footprints(&self, cache: &ObjectCache, except_uid: &str) -> Vec<&PodFootprint> {
        let is_live = |(uid, handle): &(&String, &WorkerHandle)| {
            let same = |pod: &&Arc<Pod>| pod.metadata.uid.as_ref() == Some(*uid) && !is_finished(pod);
            cache.pod(&handle.name).filter(same).is_some()
        };
        let others =
            self.workers.iter().filter(|(uid, handle)| *uid != except_uid && !handle.finished.load(Ordering::SeqCst));
        others.filter(is_live).filter_map(|(_, handle)| handle.footprint.as_ref()).collect()
    }

    fn spawn_worker(
        &mut self,
        uid: String,
        name: Name,
        desired: DesiredPod,
        footprint: Option<PodFootprint>,
        rejected: Option<Rejection>,
    ) {
        let from_api = !desired.orphan && !is_static(&desired.pod);
        let (sender, receiver) = watch::channel(desired);
        let (waker, wakes) = mpsc::channel(WAKE_CHANNEL_CAPACITY);
        let worker = Worker::new(Arc::clone(&self.shared), uid.clone(), receiver, rejected, (waker.clone(), wakes));
        let (finished, allocation) = (Arc::clone(&worker.finished), Allocation::from_spec(&sender.borrow().pod));
        let task = self.tasks.spawn(worker.run()).id();
        self.shared.volumes.directories.pods_with_worker.lock().insert(uid.clone());
        self.workers.insert(
            uid,
            WorkerHandle { name, from_api, desired: sender, waker, task, footprint, allocation, finished },
        );
    }

    fn on_worker_exit(&mut self, id: Id) {
        let Some(uid) = self.workers.iter().find(|(_, handle)| handle.task == id).map(|(uid, _)| uid.clone()) else {
            return;
        };
        let name = self.workers.remove(&uid).map(|handle| handle.name).unwrap_or_default();
        self.deferred.remove(&uid);
        self.shared.volumes.directories.pods_with_worker.lock().remove(&uid);
        self.shared.volumes.directories.wake();
        self.retry_deferred_resizes();
        if self.shared.cache.read().is_static(&name) {
            self.pod_changed(&name);
        }
        self.reconcile_mirror(&name);
        if let Some(pending) = &mut self.pending_epoch {
            pending.orphans.remove(&uid);
            self.publish_synced_epoch();
        }
    }

    fn wake(&self, uid: &str) {
        if let Some(handle) = self.workers.get(uid) {
            // If the channel is full, the worker wakes anyway.
            let _ = handle.waker.try_send(WorkerEvent::Runtime);
        }
    }

    fn wake_all(&self) {
        self.workers.keys().for_each(|uid| self.wake(uid));
    }

    /// Wakes the workers whose pods reference the changed object.
    fn content_changed(&self, change: &Change) {
        for handle in self.workers.values().filter(|handle| is_affected_by(&handle.desired.borrow().pod, change)) {
            let waker = handle.waker.clone();
            if let Err(mpsc::error::TrySendError::Full(wake)) = waker.try_send(WorkerEvent::ContentChanged) {
                tokio::spawn(async move { waker.send(wake).await });
            }
        }
    }

    /// Lets pods run in the new epoch once fenced orphans are removed, or after a timeout, so that a stuck orphan does
    /// not keep the others frozen.
    fn publish_synced_epoch(&mut self) {
        if let Some(pending) = self
            .pending_epoch
            .take_if(|pending| pending.orphans.is_empty() || pending.since.elapsed() >= ORPHAN_REMOVAL_TIMEOUT)
        {
            self.shared
                .synced_epoch
                .send_if_modified(|synced| std::mem::replace(synced, pending.epoch) != pending.epoch);
        }
    }

    /// After a full sync, removes whatever the runtime has that is not desired. Returns the UIDs of the fenced orphans.
    async fn remove_orphans(&mut self) -> HashSet<String> {
        let running = match self.shared.pods.pods().await {
            Ok(running) => running,
            Err(error) => {
                // The next sync retries.
                tracing::error!(%error, "failed to list pods");
                return HashSet::new();
            }
        };
        for observed in &running {
            if !self.workers.contains_key(&observed.spec.uid) {
                let spec = &observed.spec;
                tracing::info!(uid = spec.uid, namespace = spec.namespace, name = spec.name, "removing orphaned pod");
                let name = (spec.namespace.clone(), spec.name.clone());
                let desired = DesiredPod {
                    pod: Arc::new(pod_from_runtime(observed)),
                    orphan: true,
                    resizing: ResizeState::default(),
                };
                self.spawn_worker(spec.uid.clone(), name, desired, None, None);
            }
        }
        self.adopted_all = true;
        let by_uid: BTreeMap<&str, &ObservedPod> = running.iter().map(|pod| (pod.spec.uid.as_str(), pod)).collect();
        match self.shared.network.attached().await {
            Ok(attached) => {
                for (uid, ips) in attached {
                    if self.workers.contains_key(&uid) || by_uid.contains_key(uid.as_str()) {
                        continue;
                    }
                    tracing::info!(uid, ?ips, "removing orphaned pod interface");
                    if let Err(error) = self.shared.network.detach(&uid).await {
                        tracing::warn!(uid, %error, "failed to remove pod interface");
                    }
                }
            }
            Err(error) => tracing::warn!(%error, "failed to list pod interfaces"),
        }
        self.shared.volumes.drivers.clean_up_orphans(|uid| self.workers.contains_key(uid));
        self.shared.volumes.drivers.devices.release_orphans(|uid| self.workers.contains_key(uid));
        let orphan = |uid: &String| self.workers.get(uid).is_some_and(|handle| handle.desired.borrow().orphan);
        let fenced = running.iter().filter(|pod| pod.spec.fenced).map(|pod| &pod.spec.uid);
        fenced.filter(|uid| orphan(uid)).cloned().collect()
    }
}

/// Whether the pod has a terminal phase and so occupies no resources.
fn is_finished(pod: &Pod) -> bool {
    pod.status.as_ref().is_some_and(is_terminal)
}

/// A stub for a pod that only the runtime knows.
fn pod_from_runtime(observed: &ObservedPod) -> Pod {
    let spec = &observed.spec;
    Pod {
        metadata: ObjectMeta {
            uid: Some(spec.uid.clone()),
            namespace: Some(spec.namespace.clone()),
            name: Some(spec.name.clone()),
            ..ObjectMeta::default()
        },
        spec: Some(DeclaredSpec { host_network: Some(spec.host_network), ..DeclaredSpec::default() }),
        status: None,
    }
}
