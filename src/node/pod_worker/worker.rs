//! The pod worker: observes the pod, plans, executes, reports its status, and waits for the next event.

use super::WorkerContext;
use super::status_sender::StatusSender;
use super::storage_limits::StorageFinding;
use super::volume_setup::{SubPathTask, VolumePaths};
use crate::plan::{
    Allocation, EventMessage, FenceState, ImageState, Plan, PlanInput, PodWorkerState, Rejection, ResizeState,
    Termination, plan, sandbox_removed_key, status, status_deferred_until,
};
use crate::probe::{ProbeEvent, ProbeTasks};
use crate::tokens::PodTokens;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use raftsman_api::fencing::Mobility;
use raftsman_api::lineage::boot::ran_elsewhere;
use raftsman_node_monitoring::metrics::PodMetrics;
use raftsman_node_objects::time::until;
use raftsman_node_volumes::VolumeError;
use raftsman_runtime::interface::{PodStatus as ObservedPod, ResolvedImage, RuntimeError};
use raftsman_util::panic_guard::{Backoff, try_catch_async};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};
use tokio::sync::{Notify, mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// The desired state of a pod, as sent to its worker.
#[derive(Debug, Clone)]
pub struct DesiredPod {
    pub pod: Arc<Pod>,
    /// The pod no longer exists on the masters.
    pub orphan: bool,
    /// The pod may be outdated: the agent has not synced with a master since it started. Never set for a static pod.
    pub unsynced: bool,
    /// The state of an in-place resize.
    pub resizing: ResizeState,
}

/// Events that wake a worker, in addition to changes of its desired state.
#[derive(Debug)]
pub enum WorkerEvent {
    /// The runtime reported a change.
    Runtime,
    /// The leader granted the request with this text.
    Grant(String),
    /// A ConfigMap or Secret in the pod's namespace changed.
    ContentChanged,
    /// An image lookup or pull has finished.
    Image { container: String, image: String, result: Box<Result<PulledImage, (RuntimeError, bool)>> },
    /// Volume setup has finished or failed.
    Volumes(Result<VolumePaths, VolumeError>),
    /// A disk usage measurement has finished.
    StorageMeasured(StorageFinding),
    /// The node terminates the pod.
    Terminate(Termination),
    /// A `postStart` hook has finished.
    PostStartFinished {
        container: String,
        attempt: u32,
        /// If false, this attempt must be killed.
        succeeded: bool,
    },
    /// A container stop has finished.
    Stopped { container: String, attempt: u32, error: Option<String> },
}

/// An image that is now present on the node.
#[derive(Debug)]
pub struct PulledImage {
    pub image: ResolvedImage,
    /// `None` if no pull was needed.
    pub pull_duration: Option<Duration>,
}

const RETRY_DELAY: Duration = Duration::from_secs(1);
/// After this many consecutive rounds with actions, the worker sleeps between rounds.
const MAX_ROUNDS: u32 = 32;

pub struct Worker {
    pub(super) context: Arc<WorkerContext>,
    pub(super) uid: String,
    pub(super) desired: watch::Receiver<DesiredPod>,
    pub(super) events: mpsc::Receiver<WorkerEvent>,
    pub(super) event_sender: mpsc::Sender<WorkerEvent>,
    pub(super) state: PodWorkerState,
    pub(super) status_sender: StatusSender,
    pub(super) volume_paths: VolumePaths,
    pub(super) sub_path_task: Option<SubPathTask>,
    /// Set once nothing of the pod remains on this node, and nothing may be created for it.
    pub(super) removed: Arc<AtomicBool>,
    /// Set once the pod is in a terminal phase and nothing of it runs.
    pub(crate) finished: Arc<AtomicBool>,
    pub(super) metrics: Arc<PodMetrics>,
    pub(super) probes: ProbeTasks,
    /// For each container, a token that is cancelled when its latest `preStop` hook has finished.
    pub(super) pre_stop_finished: BTreeMap<String, CancellationToken>,
    pub(super) probe_events: (mpsc::Sender<ProbeEvent>, mpsc::Receiver<ProbeEvent>),
    pub(super) storage_limit_task: Option<AbortOnDropHandle<()>>,
    pub(super) tokens: Arc<PodTokens>,
    /// Refreshes the tokens while the pod runs.
    pub(super) token_task: Option<AbortOnDropHandle<()>>,
    /// Has CSI drivers maintain the pod's volumes while it runs.
    pub(super) csi_task: Option<AbortOnDropHandle<()>>,
    /// Notified when an object that the pod references changes.
    pub(super) content_notify: Arc<Notify>,
    pub(super) content_stale: bool,
    /// The pod fields that were last written to its downward API files.
    pub(super) downward_snapshot: DownwardSnapshot,
    pub(super) addresses: Vec<std::net::IpAddr>,
    /// The current activity, for log messages.
    activity: Cow<'static, str>,
}

/// The mutable pod fields that downward API files expose.
#[derive(Debug, Default, PartialEq)]
pub(super) struct DownwardSnapshot {
    labels: Option<BTreeMap<String, String>>,
    annotations: Option<BTreeMap<String, String>>,
    resources: Allocation,
}

impl DownwardSnapshot {
    pub(super) fn from_pod(pod: &Pod) -> Self {
        let labels = pod.metadata.labels.clone();
        let annotations = pod.metadata.annotations.clone();
        Self { labels, annotations, resources: Allocation::from_spec(pod) }
    }
}

impl Worker {
    /// `rejected` is the reason why the node did not admit the pod, if any.
    pub fn new(
        context: Arc<WorkerContext>,
        uid: String,
        desired: watch::Receiver<DesiredPod>,
        rejected: Option<Rejection>,
        (event_sender, events): (mpsc::Sender<WorkerEvent>, mpsc::Receiver<WorkerEvent>),
    ) -> Self {
        Self {
            tokens: Arc::new(PodTokens::new(Arc::clone(&context.tokens))),
            metrics: context.pod_inventory.register(),
            status_sender: StatusSender::new(Arc::clone(&context.outbox)),
            token_task: None,
            csi_task: None,
            content_notify: Arc::default(),
            context,
            uid,
            desired,
            events,
            event_sender,
            state: PodWorkerState { rejected, ..PodWorkerState::new(Timestamp::now()) },
            volume_paths: VolumePaths::new(),
            sub_path_task: None,
            removed: Arc::default(),
            finished: Arc::default(),
            probes: ProbeTasks::default(),
            pre_stop_finished: BTreeMap::new(),
            probe_events: mpsc::channel(16),
            storage_limit_task: None,
            content_stale: false,
            downward_snapshot: DownwardSnapshot::default(),
            addresses: Vec::new(),
            activity: Cow::Borrowed("reading its state"),
        }
    }

    /// Runs until the pod is fully removed. A panic aborts only the current step: after a backoff, the worker starts
    /// over as it would after an agent restart.
    pub async fn run(mut self) {
        let mut backoff = Backoff::default();
        while let Err(panic) = try_catch_async(self.sync_loop()).await {
            let pod = Arc::clone(&self.desired.borrow().pod);
            let panic = panic.record("pod-worker", &self.activity);
            self.emit_event(&pod, None, EventMessage::internal_error(&self.activity, &panic.to_string()));
            backoff.wait().await;
            self.reset();
        }
    }

    /// Discards all state that can be rediscovered.
    fn reset(&mut self) {
        let PodWorkerState { first_seen, emitted_events, rejected, terminal, termination, .. } =
            std::mem::take(&mut self.state);
        self.state =
            PodWorkerState { first_seen, emitted_events, rejected, terminal, termination, ..PodWorkerState::default() };
        (self.probes, self.storage_limit_task, self.token_task, self.csi_task) = Default::default();
        self.volume_paths.clear();
    }

    async fn sync_loop(&mut self) {
        let mut network = self.context.network_ready.clone();
        let mut synced_epoch = self.context.epochs.subscribe_synced();
        let mut masters = self.context.fencing.masters();
        let mut adopted = false;
        let mut rounds = 0_u32;

        loop {
            self.activity = Cow::Borrowed("reading its state");
            let desired = self.desired.borrow_and_update().clone();
            let network_ready = *network.borrow_and_update();
            synced_epoch.mark_unchanged();
            self.state.resizing.clone_from(&desired.resizing);

            let round_start = Instant::now();
            let observed = match self.observe(&desired).await {
                Ok(observed) => observed,
                Err(error) => {
                    tracing::warn!(%error, "failed to get pod status from the runtime");
                    tokio::time::sleep(RETRY_DELAY).await;
                    continue;
                }
            };

            if !std::mem::replace(&mut adopted, true) {
                self.adopt(&desired.pod, observed.as_ref());
            }
            let host_network = desired.pod.spec.as_ref().and_then(|spec| spec.host_network).unwrap_or(false);
            self.addresses = match &observed {
                _ if host_network => self.context.config.addresses().iter().copied().collect(),
                Some(observed) => observed.addresses.clone(),
                None => Vec::new(),
            };

            self.discard_stale_images(&desired.pod);
            self.check_for_new_volumes(&desired.pod);
            self.terminate_if_volumes_shut_down(&desired, observed.as_ref());
            self.reconcile_host_ports(&desired, observed.as_ref());
            self.release_devices_if_finished(&desired, observed.as_ref(), network_ready).await;

            let plan = self.plan(&desired, observed.as_ref(), network_ready);
            if !plan.actions.is_empty() {
                // Avoid a busy loop if an action reports success but has no effect.
                rounds += 1;
                if rounds > MAX_ROUNDS {
                    tokio::time::sleep(RETRY_DELAY).await;
                }

                // Report before acting, so that users see ContainerCreating.
                self.report(&desired, observed.as_ref(), network_ready);
                for action in plan.actions {
                    self.activity = Cow::Owned(action.describe());
                    self.execute(&desired, observed.as_ref(), action).await;
                }

                let operation = if observed.is_some() { "update" } else { "create" };
                self.context.metrics.record_worker_round(operation, round_start);
                if self.state.removal_reported {
                    return;
                }
                self.drain();
                continue;
            }

            rounds = 0;
            self.activity = Cow::Borrowed("reconciling its probes and volumes");
            self.reconcile_probes(&desired, observed.as_ref());
            self.reconcile_storage_limits(&desired, observed.as_ref());
            self.reconcile_tokens(&desired, observed.as_ref());
            self.reconcile_csi_volumes(&desired, observed.as_ref());
            self.reconcile_fencing(&desired, observed.as_ref()).await;
            self.refresh_mounted_files(&desired, observed.as_ref()).await;

            let due = self.report(&desired, observed.as_ref(), network_ready);
            // The phase may have become terminal.
            self.reconcile_host_ports(&desired, observed.as_ref());
            self.context.metrics.record_worker_round("sync", round_start);

            self.wait(plan.wake_at.into_iter().chain(due).min(), &mut network, &mut synced_epoch, &mut masters).await;
        }
    }

    /// Reads the pod's state from the runtime, and publishes it for metrics.
    async fn observe(&self, desired: &DesiredPod) -> Result<Option<ObservedPod>, RuntimeError> {
        let context = &self.context;
        let start = Instant::now();
        let result = match context.pods.pod(&self.uid).await {
            Err(RuntimeError::NotFound(_)) => Ok(None),
            result => result.map(Some),
        };
        context.metrics.record_status_read(start, result.is_ok());
        let observed = result?;
        let pod = (self.uid.as_str(), &desired.pod);
        self.metrics.update(context.pods.as_ref(), &context.cache, pod, observed.as_ref(), &self.volume_paths);
        Ok(observed)
    }

    fn plan(&self, desired: &DesiredPod, observed: Option<&ObservedPod>, network_ready: bool) -> Plan {
        plan(&self.input(desired, observed, network_ready))
    }

    pub(super) fn input<'a>(
        &'a self,
        desired: &'a DesiredPod,
        observed: Option<&'a ObservedPod>,
        network_ready: bool,
    ) -> PlanInput<'a> {
        PlanInput {
            pod: &desired.pod,
            orphan: desired.orphan,
            unsynced: desired.unsynced,
            pinned_before_sync: desired.unsynced
                && self.context.fencing.is_tied_to_node(&desired.pod)
                && !ran_elsewhere(
                    &desired.pod,
                    &[Some(self.context.config.address), self.context.config.second_address],
                ),
            observed,
            state: &self.state,
            network_ready,
            fence: self.fence_state(desired, observed),
            host_ips: self.context.config.addresses(),
            now: Timestamp::now(),
        }
    }

    fn fence_state(&self, desired: &DesiredPod, observed: Option<&ObservedPod>) -> FenceState {
        let fenced = observed.map_or_else(|| self.context.fencing.fences(&desired.pod), |pod| pod.spec.fenced);
        if !fenced {
            return FenceState::default();
        }
        if observed.is_none() && self.context.fencing.mobility(&desired.pod) == Mobility::Unknown {
            // No grant is requested until the pod's volumes show whether it needs one.
            return FenceState { fenced, ..FenceState::default() };
        }
        let lease = self.context.pods.lease();
        let lease_epoch = lease.admits(lease.epoch, raftsman_sys::boottime()).then_some(lease.epoch);
        FenceState { fenced, lease_epoch, synced_epoch: self.context.epochs.synced() }
    }

    /// Reports the pod's status. If the report is deferred, returns when it is due.
    fn report(
        &mut self,
        desired: &DesiredPod,
        observed: Option<&ObservedPod>,
        network_ready: bool,
    ) -> Option<Timestamp> {
        // Once the sandbox is removed, the last reported status is final.
        if desired.orphan || (observed.is_none() && self.state.emitted_events.contains(&sandbox_removed_key())) {
            return None;
        }

        let input = self.input(desired, observed, network_ready);
        let due = status_deferred_until(&input);
        if due.is_none() {
            let status = status(&input);
            self.report_status(desired, status);
        }
        due
    }

    /// Handles pending events without blocking.
    fn drain(&mut self) {
        while let Ok(event) = self.events.try_recv() {
            self.handle_event(event);
        }
        while let Ok(event) = self.probe_events.1.try_recv() {
            self.on_probe_event(event);
        }
    }

    async fn wait(
        &mut self,
        wake_at: Option<Timestamp>,
        network: &mut watch::Receiver<bool>,
        synced_epoch: &mut watch::Receiver<u32>,
        masters: &mut watch::Receiver<usize>,
    ) {
        let delay = wake_at.map(|at| until(at, Timestamp::now()));
        let timer = async {
            match delay {
                Some(delay) => tokio::time::sleep(delay).await,
                None => std::future::pending().await,
            }
        };

        tokio::select! {
            () = timer => {}
            Ok(()) = network.changed() => {}
            Ok(()) = masters.changed() => {}
            Ok(()) = synced_epoch.changed() => {}
            Ok(()) = self.desired.changed() => {}
            Some(event) = self.events.recv() => self.handle_event(event),
            Some(event) = self.probe_events.1.recv() => self.on_probe_event(event),
        }

        self.drain();
    }

    fn handle_event(&mut self, event: WorkerEvent) {
        match event {
            WorkerEvent::Runtime => {}
            WorkerEvent::Grant(request) => self.on_grant(&request),
            WorkerEvent::ContentChanged => self.on_content_changed(),
            WorkerEvent::Volumes(result) => self.on_volumes_result(result),
            WorkerEvent::StorageMeasured(finding) => self.on_storage_finding(finding),
            WorkerEvent::Terminate(termination) => self.terminate(termination),
            WorkerEvent::Image { container, image, result } => self.on_image_result(container, &image, *result),
            WorkerEvent::PostStartFinished { container, attempt, succeeded } => {
                let state = self.state.container_mut(&container);
                if succeeded {
                    state.pending_post_start = state.pending_post_start.filter(|pending| *pending != attempt);
                } else {
                    state.unhealthy = Some((attempt, "FailedPostStartHook".to_owned(), None));
                }
            }
            WorkerEvent::Stopped { container, attempt, error } => {
                let state = self.state.container_mut(&container);
                state.stop = state.stop.take().filter(|stop| stop.attempt != attempt);
                if let Some(error) = error {
                    tracing::warn!(container, error, "failed to stop container");
                }
            }
        }
    }

    /// Retries at once everything that may have been waiting for a referenced object.
    fn on_content_changed(&mut self) {
        self.content_stale = true;
        self.content_notify.notify_one();

        let now = Timestamp::now();
        for container in self.state.containers.values_mut() {
            if let Some(create_error) = &mut container.create_error {
                create_error.at = now;
            }
        }

        for image in self.state.images.values_mut() {
            // The pull secret may have been created.
            if let ImageState::Failed(retry) = image {
                retry.at = now;
            }
        }

        if let crate::plan::VolumeState::Failed(retry) = &mut self.state.volumes {
            retry.at = now;
        }
        // A CSI driver that must unmount the volumes may be available again.
        for retry in [&mut self.state.release_error, &mut self.state.removal_error].into_iter().flatten() {
            retry.at = now;
        }
    }

    /// Whether the container's image is being looked up or pulled.
    pub(super) fn is_image_in_progress(&self, container: &str) -> bool {
        matches!(self.state.images.get(container), Some(ImageState::InProgress))
    }
}
