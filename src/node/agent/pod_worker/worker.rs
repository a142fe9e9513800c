//! The pod worker: observes the pod, plans, executes, reports its status, and waits for the next event.

use super::adopt::adopt;
use super::containers::{ContainerInstance, ContainerRunner, Hooks, StartResources, StopRequest};
use super::devices::Devices;
use super::fencing::Fencing;
use super::handle::PodHandle;
use super::images::ImagePuller;
use super::network::PodNetwork;
use super::observer::Observer;
use super::probes::Probes;
use super::report::StatusReporter;
use super::sandbox::{Sandbox, SandboxResources};
use super::termination_record::TerminationRecord;
use super::volumes::Volumes;
use super::{DesiredPod, WorkerContext, WorkerEvent};
use crate::plan::{
    EventMessage, ImageState, PlanInput, PodAction, PodWorkerState, Rejection, VolumeState, plan, status,
    status_deferred_until,
};
use jiff::Timestamp;
use raftsman_api::pod::is_terminal_phase;
use raftsman_node_monitoring::metrics::OperationMetrics;
use raftsman_node_objects::pod::is_terminal;
use raftsman_node_objects::time::until;
use raftsman_runtime::interface::{ContainerPhase, PodStatus as ObservedPod, RuntimeError};
use raftsman_util::panic_guard::{Backoff, try_catch_async};
use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, watch};

const RETRY_DELAY: Duration = Duration::from_secs(1);
/// After this many consecutive rounds with actions, the worker sleeps between rounds.
const MAX_ROUNDS: u32 = 32;
const EVENT_CHANNEL_CAPACITY: usize = 64;

/// Drives one pod towards its desired state, from its admission until nothing of it remains on the node.
///
/// The worker owns a [`PodWorkerState`], which holds what the runtime does not record (backoffs, probe results, work in
/// progress), and one component for each aspect of the pod. A component keeps its own tasks and handles, and borrows the
/// state and any other component only for the length of a call. Background tasks never touch the state: they send their
/// results to the worker.
///
/// A step reads the desired pod and the runtime's view of it, and passes both to the pure function [`plan`]. If the plan
/// has actions, the worker reports the status, executes them in order, and begins the next step at once. If it has none,
/// the worker reconciles probes and volume tasks, reports the status, and sleeps until an input changes or the plan's
/// timer expires. Pulls, volume setup, hooks and stops run in the background, so they do not delay a deletion.
///
/// A failed action does not end the step. It usually emits an Event and records a [`Retry`] in the state, from which later
/// plans derive the backoff and the status. A panic ends only the current step: the worker emits an Event, backs off,
/// discards the state that it can rediscover, and adopts the pod again.
///
/// Dropping the worker aborts its probes and periodic tasks, but leaves the containers running. After an agent restart, a
/// new worker adopts them from the runtime's records and takes their readiness from the last reported status.
///
/// Corresponds to Kubernetes' pkg/kubelet/pod_workers.go, to `SyncPod` in pkg/kubelet/kubelet.go, and to the execution of
/// actions in pkg/kubelet/kuberuntime/kuberuntime_manager.go.
pub struct Worker {
    handle: Arc<PodHandle>,
    desired: watch::Receiver<DesiredPod>,
    events: mpsc::Receiver<WorkerEvent>,
    state: PodWorkerState,
    /// Set once the pod is in a terminal phase and nothing of it runs.
    finished: Arc<AtomicBool>,
    /// The current activity, for log messages.
    activity: Cow<'static, str>,
    metrics: Arc<OperationMetrics>,

    status: StatusReporter,
    observer: Observer,
    probes: Probes,
    volumes: Volumes,
    sandbox: Sandbox,
    network: PodNetwork,
    containers: ContainerRunner,
    images: ImagePuller,
    devices: Devices,
    fencing: Fencing,
}

/// The inputs of one step, as read at its start.
struct Step {
    start: Instant,
    desired: DesiredPod,
    observed: Option<ObservedPod>,
    network_ready: bool,
}

/// The node's conditions whose change wakes a worker.
struct NodeChanges {
    network_ready: watch::Receiver<bool>,
    synced_epoch: watch::Receiver<u32>,
    masters: watch::Receiver<usize>,
}

impl Worker {
    /// `rejected` is the reason why the node did not admit the pod, if any.
    pub fn new(
        context: &WorkerContext,
        uid: String,
        desired: watch::Receiver<DesiredPod>,
        rejected: Option<Rejection>,
    ) -> Self {
        let (waker, events) = mpsc::channel(EVENT_CHANNEL_CAPACITY);
        let termination_record = TerminationRecord::new(&context.config.data_dir, &uid);
        let outbox = Arc::clone(&context.outbox);
        let handle = Arc::new(PodHandle { uid, desired: desired.clone(), waker, outbox, termination_record });
        let pod_metrics = context.pod_inventory.register();

        Self {
            desired,
            events,
            state: PodWorkerState { rejected, ..PodWorkerState::new(Timestamp::now()) },
            finished: Arc::default(),
            activity: Cow::Borrowed("reading its state"),
            metrics: Arc::clone(&context.metrics),
            status: StatusReporter::new(context, &handle),
            observer: Observer::new(context, &handle, Arc::clone(&pod_metrics)),
            probes: Probes::new(context, &handle, pod_metrics),
            volumes: Volumes::new(context, &handle),
            sandbox: Sandbox::new(context, &handle),
            network: PodNetwork::new(context, &handle),
            containers: ContainerRunner::new(context, &handle),
            images: ImagePuller::new(context, &handle),
            devices: Devices::new(context, &handle),
            fencing: Fencing::new(context, &handle),
            handle,
        }
    }

    pub fn waker(&self) -> mpsc::Sender<WorkerEvent> {
        self.handle.waker.clone()
    }

    /// A flag that is set once the pod is in a terminal phase and nothing of it runs.
    pub fn finished(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.finished)
    }

    /// Runs until the pod is fully removed.
    pub async fn run(mut self) {
        let mut backoff = Backoff::default();
        self.handle.resume_termination(&mut self.state);

        while let Err(panic) = try_catch_async(self.sync_loop()).await {
            let pod = self.handle.current_pod();
            let panic = panic.record("pod-worker", &self.activity);
            self.handle.emit_event(&pod, None, EventMessage::internal_error(&self.activity, &panic.to_string()));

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

        self.probes.stop_all();
        self.volumes.reset();
    }

    async fn sync_loop(&mut self) {
        let mut node = NodeChanges {
            network_ready: self.network.subscribe_ready(),
            synced_epoch: self.fencing.subscribe_synced_epoch(),
            masters: self.fencing.subscribe_masters(),
        };
        let mut adopted = false;
        let mut rounds = 0_u32;

        loop {
            let step = match self.observe(&mut node).await {
                Ok(step) => step,
                Err(error) => {
                    tracing::warn!(%error, "failed to get pod status from the runtime");
                    tokio::time::sleep(RETRY_DELAY).await;
                    continue;
                }
            };

            if !std::mem::replace(&mut adopted, true) {
                adopt(&mut self.state, &step.desired.pod, step.observed.as_ref(), &self.volumes);
            }
            self.apply_observation(&step).await;

            let plan = plan(&self.input(&step));
            if plan.actions.is_empty() {
                rounds = 0;
                let report_due = self.maintain(&step).await;
                self.wait(plan.wake_at.into_iter().chain(report_due).min(), &mut node).await;
                continue;
            }

            // Avoid a busy loop if an action reports success but has no effect.
            rounds += 1;
            if rounds > MAX_ROUNDS {
                tokio::time::sleep(RETRY_DELAY).await;
            }

            self.execute_all(&step, plan.actions).await;
            if self.state.removal_reported {
                return;
            }
            self.drain();
        }
    }

    async fn observe(&mut self, node: &mut NodeChanges) -> Result<Step, RuntimeError> {
        self.activity = Cow::Borrowed("reading its state");
        let desired = self.desired.borrow_and_update().clone();
        let network_ready = *node.network_ready.borrow_and_update();
        node.synced_epoch.mark_unchanged();
        self.state.resizing.clone_from(&desired.resizing);

        let start = Instant::now();
        let observed = self.observer.observe(&desired.pod, self.volumes.paths()).await;
        if observed.is_err() && (desired.orphan || desired.pod.metadata.deletion_timestamp.is_some()) {
            self.observer.remove_if_damaged().await?;
        }
        let observed = observed?;

        Ok(Step { start, desired, observed, network_ready })
    }

    /// Brings the state and the components up to date before planning.
    async fn apply_observation(&mut self, step: &Step) {
        let pod = &step.desired.pod;
        let observed = step.observed.as_ref();

        self.network.update_addresses(pod, observed);
        ImagePuller::discard_stale(&mut self.state, pod);
        self.volumes.check_for_new_volumes(&mut self.state, pod);
        self.volumes.terminate_if_shut_down(&mut self.state, &step.desired, observed);
        self.apply_phase(step);
        self.volumes.publish_finished(observed, || is_terminal(&status(&self.input(step))));

        self.devices.release_if_finished(pod, observed, || is_terminal(&status(&self.input(step)))).await;
    }

    /// Publishes whether the pod has finished, and maps its host ports until then.
    fn apply_phase(&mut self, step: &Step) {
        let pod = &step.desired.pod;
        let observed = step.observed.as_ref();

        let computed_phase = self.state.status.as_ref().and_then(|status| status.phase.as_ref());
        let stored_phase = pod.status.as_ref().and_then(|status| status.phase.as_ref());
        let has_terminal_phase = computed_phase.into_iter().chain(stored_phase).any(|phase| is_terminal_phase(phase));

        let mut containers = observed.iter().flat_map(|observed| &observed.containers);
        let any_running = containers.any(|container| matches!(container.phase, ContainerPhase::Running { .. }));
        self.finished.store(has_terminal_phase && !any_running, Ordering::SeqCst);

        let is_finished = self.state.terminal.is_some() || has_terminal_phase;
        self.network.map_host_ports(&mut self.state, pod, observed.filter(|_| !is_finished));
    }

    fn input<'a>(&'a self, step: &'a Step) -> PlanInput<'a> {
        let desired = &step.desired;
        let observed = step.observed.as_ref();

        PlanInput {
            pod: &desired.pod,
            orphan: desired.orphan,
            unsynced: desired.unsynced,
            pinned_before_sync: self.fencing.is_pinned_before_sync(desired),
            observed,
            state: &self.state,
            network_ready: step.network_ready,
            fence: self.fencing.fence_state(desired, observed),
            host_ips: self.network.host_ips(),
            now: Timestamp::now(),
        }
    }

    async fn execute_all(&mut self, step: &Step, actions: Vec<PodAction>) {
        // Report before acting, so that users see ContainerCreating.
        self.report(step);

        for action in actions {
            self.activity = Cow::Owned(action.describe());
            self.execute(step, action).await;
        }

        let operation = if step.observed.is_some() { "update" } else { "create" };
        self.metrics.record_worker_round(operation, step.start);
    }

    async fn execute(&mut self, step: &Step, action: PodAction) {
        let Self { state, probes, volumes, sandbox, network, containers, devices, fencing, .. } = self;
        let pod = &step.desired.pod;
        let observed = step.observed.as_ref();
        let pod_ip = network.pod_ip();
        let instance = |name, attempt| ContainerInstance { pod, name, attempt, pod_ip };

        match action {
            PodAction::SetUpVolumes => volumes.set_up(state, pod, observed, fencing, devices),
            PodAction::CreateSandbox => sandbox.create(state, pod, observed, network).await,
            PodAction::AttachNetwork => network.attach(state, observed).await,
            PodAction::EnsureImage { container } => self.images.ensure(state, pod, container),
            PodAction::Start { container, attempt } => {
                let resources = StartResources { addresses: network.addresses(), volumes, devices, fencing };
                containers.start(state, &instance(&container, attempt), observed, resources).await;
            }
            PodAction::RunPreStop { container, attempt, timeout } => {
                containers.run_pre_stop(state, &instance(&container, attempt), timeout, probes);
            }
            PodAction::Stop { container, attempt, grace, message, cause } => {
                containers.stop(state, &instance(&container, attempt), StopRequest { grace, message, cause }, probes);
            }
            PodAction::Resize(resize) => sandbox.resize(state, pod, &resize).await,
            PodAction::RemoveContainer { container, attempt } => {
                containers.remove(state, &instance(&container, attempt)).await;
            }
            PodAction::RequestGrant { epoch } => fencing.request_grant(state, pod, epoch),
            PodAction::Admit { epoch } => fencing.admit(state, pod, epoch).await,
            PodAction::Release => {
                probes.stop_all();
                volumes.stop_tasks();
                sandbox.release(state, pod, SandboxResources { network, volumes, devices }).await;
            }
            PodAction::RemoveSandbox => {
                probes.stop_all();
                volumes.stop_tasks();
                sandbox.remove(state, pod, SandboxResources { network, volumes, devices }).await;
            }
            PodAction::ReportRemoved => {
                if !step.desired.orphan {
                    self.status.report_removed(pod);
                }
                self.handle.termination_record.remove();
                state.removal_reported = true;
            }
            PodAction::EmitEvent { event, key } => {
                state.emitted_events.insert(key);
                self.handle.emit(pod, event);
            }
            PodAction::MarkTerminal { reason, message } => state.terminal = Some((reason, message)),
        }
    }

    /// Completes a step whose plan has no actions. If the status report is deferred, returns when it is due.
    async fn maintain(&mut self, step: &Step) -> Option<Timestamp> {
        let desired = &step.desired;
        let observed = step.observed.as_ref();
        self.activity = Cow::Borrowed("reconciling its probes and volumes");

        if self.input(step).is_frozen() {
            // A frozen container cannot respond, and must not fail its probes for that.
            self.probes.stop_all();
        } else {
            self.probes.reconcile(&self.state, desired, observed, self.network.pod_ip());
        }
        self.volumes.reconcile_tasks(&self.state, desired, observed);
        self.fencing.reconcile(&mut self.state, desired, observed).await;
        self.volumes.refresh_mounted_files(&self.state, desired, observed).await;

        let report_due = self.report(step);
        // The phase may have become terminal.
        self.apply_phase(step);
        self.metrics.record_worker_round("sync", step.start);

        report_due
    }

    /// Reports the pod's status. If the report is deferred, returns when it is due.
    fn report(&mut self, step: &Step) -> Option<Timestamp> {
        if !StatusReporter::is_reporting(&self.state, &step.desired, step.observed.as_ref()) {
            return None;
        }

        let input = self.input(step);
        let due = status_deferred_until(&input);
        if due.is_none() {
            let status = status(&input);
            self.status.report(&mut self.state, &step.desired, status);
        }

        due
    }

    async fn wait(&mut self, wake_at: Option<Timestamp>, node: &mut NodeChanges) {
        let delay = wake_at.map(|at| until(at, Timestamp::now()));
        let timer = async {
            match delay {
                Some(delay) => tokio::time::sleep(delay).await,
                None => std::future::pending().await,
            }
        };

        tokio::select! {
            () = timer => {}
            Ok(()) = node.network_ready.changed() => {}
            Ok(()) = node.masters.changed() => {}
            Ok(()) = node.synced_epoch.changed() => {}
            Ok(()) = self.desired.changed() => {}
            Some(event) = self.events.recv() => self.handle_event(event),
            Some(event) = self.probes.next_result() => self.probes.record(&mut self.state, event),
        }

        self.drain();
    }

    /// Handles pending events without blocking.
    fn drain(&mut self) {
        while let Ok(event) = self.events.try_recv() {
            self.handle_event(event);
        }
        self.probes.drain(&mut self.state);
    }

    fn handle_event(&mut self, event: WorkerEvent) {
        let state = &mut self.state;

        match event {
            WorkerEvent::Runtime => {}
            WorkerEvent::Grant(request) => Fencing::on_grant(state, &request),
            WorkerEvent::ContentChanged => {
                self.volumes.on_content_changed();
                retry_now(state);
            }
            WorkerEvent::Volumes(result) => self.volumes.on_setup_result(state, result),
            WorkerEvent::StorageMeasured(finding) => self.volumes.on_storage_finding(state, finding),
            WorkerEvent::Terminate(termination) => self.handle.terminate(state, termination),
            WorkerEvent::Image { container, image, result } => self.images.on_result(state, container, &image, *result),
            WorkerEvent::PostStartFinished { container, attempt, succeeded: true } => {
                Hooks::on_post_start_finished(state, &container, attempt);
            }
            WorkerEvent::PostStartFinished { container, attempt, succeeded: false } => {
                Hooks::on_post_start_failed(state, &container, attempt);
            }
            WorkerEvent::Stopped { container, attempt, error } => {
                ContainerRunner::on_stopped(state, &container, attempt, error)
            }
        }
    }
}

/// Ends the backoff of everything that may have been waiting for a referenced object.
fn retry_now(state: &mut PodWorkerState) {
    let now = Timestamp::now();
    for container in state.containers.values_mut() {
        if let Some(create_error) = &mut container.create_error {
            create_error.at = now;
        }
    }

    for image in state.images.values_mut() {
        // The pull secret may have been created.
        if let ImageState::Failed(retry) = image {
            retry.at = now;
        }
    }

    if let VolumeState::Failed(retry) = &mut state.volumes {
        retry.at = now;
    }
    // A CSI driver that must unmount the volumes may be available again.
    for retry in [&mut state.release_error, &mut state.removal_error].into_iter().flatten() {
        retry.at = now;
    }
}
