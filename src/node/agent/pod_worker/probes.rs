//! Runs the probes of a pod's containers and records their results.
//!
//! Mirrors Kubernetes' pkg/kubelet/prober/prober_manager.go.

use super::handle::PodHandle;
use super::{DesiredPod, WorkerContext};
use crate::plan::{EventMessage, InstanceState, PodWorkerState, instances, is_in_post_start};
use crate::probe::{
    Health, ProbeEvent, ProbeKind, ProbeResult, ProbeSettings, ProbeTasks, Prober, resolve_probe_target,
};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, Probe};
use raftsman_node_monitoring::metrics::{PodMetrics, ProbeOutcome};
use raftsman_node_objects::pod::{ContainerKind, Containers};
use raftsman_node_objects::time::{duration_from_secs, until};
use raftsman_runtime::interface::{PodStatus as ObservedPod, Pods};
use std::net::IpAddr;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};

const RESULT_CHANNEL_CAPACITY: usize = 16;

fn declared_probes(container: &Container) -> [(ProbeKind, Option<&Probe>); 3] {
    [
        (ProbeKind::Startup, container.startup_probe.as_ref()),
        (ProbeKind::Liveness, container.liveness_probe.as_ref()),
        (ProbeKind::Readiness, container.readiness_probe.as_ref()),
    ]
}

/// The pod's probe tasks, and the queue of their results.
pub struct Probes {
    handle: Arc<PodHandle>,
    pods: Arc<dyn Pods>,
    network_ready: watch::Receiver<bool>,

    metrics: Arc<PodMetrics>,
    tasks: ProbeTasks,
    sender: mpsc::Sender<ProbeEvent>,
    results: mpsc::Receiver<ProbeEvent>,
}

impl Probes {
    pub fn new(context: &WorkerContext, handle: &Arc<PodHandle>, metrics: Arc<PodMetrics>) -> Self {
        let (sender, results) = mpsc::channel(RESULT_CHANNEL_CAPACITY);

        Self {
            handle: Arc::clone(handle),
            pods: Arc::clone(&context.pods),
            network_ready: context.network_ready.clone(),
            metrics,
            tasks: ProbeTasks::default(),
            sender,
            results,
        }
    }

    /// Runs the probes of running containers and stops all others.
    pub fn reconcile(
        &mut self,
        state: &PodWorkerState,
        desired: &DesiredPod,
        observed: Option<&ObservedPod>,
        pod_ip: Option<IpAddr>,
    ) {
        // After a boot, containers are still recorded as running, and their probes would take the default route.
        let has_process = observed.is_some_and(|pod| pod.containers.iter().any(|container| container.pid.is_some()));
        if !has_process && !*self.network_ready.borrow() {
            return self.stop_all();
        }

        let pod = Arc::clone(&desired.pod);
        let terminating = desired.orphan || pod.metadata.deletion_timestamp.is_some();

        for (kind, container) in Containers::iter(&pod) {
            let all = instances(observed, state, &container.name);
            let newest = all.first().filter(|run| !is_in_post_start(state, &container.name, run));
            let since = newest.and_then(|run| match run.state {
                InstanceState::Running { since } => Some((run.attempt, since)),
                _ => None,
            });
            let stopping = state.container(&container.name).and_then(|container_state| container_state.stop.as_ref());
            let stopping = stopping.map(|stop| stop.attempt);

            let probed = since.filter(|_| kind != ContainerKind::Init);
            let Some((attempt, since)) = probed else {
                self.tasks.stop_container(&container.name);
                continue;
            };

            // Readiness probing continues during termination, so that clients learn when the container stops
            // responding.
            let terminating = terminating || stopping == Some(attempt);
            let container_state = state.container(&container.name);
            let started = container.startup_probe.is_none()
                || container_state.is_some_and(|container_state| container_state.started == Some(attempt));

            for (kind, probe) in declared_probes(container) {
                let Some(probe) = probe else { continue };
                let is_done = (kind == ProbeKind::Startup && started) || (terminating && kind != ProbeKind::Readiness);
                if is_done {
                    self.tasks.stop_probe(&container.name, kind);
                }
                if is_done || self.tasks.is_running(&container.name, kind, attempt) {
                    continue;
                }

                let prober = Prober {
                    pods: Arc::clone(&self.pods),
                    uid: self.handle.uid.clone(),
                    container: container.name.clone(),
                    attempt,
                    kind,
                    pod_ip,
                    target: resolve_probe_target(container, probe),
                    parameters: ProbeSettings::from_probe(probe),
                    age: until(Timestamp::now(), since),
                    started: self.tasks.startup_gate(&container.name, attempt, started),
                };
                self.tasks.start(prober, self.sender.clone());
            }
        }
    }

    pub fn stop_all(&mut self) {
        self.tasks = ProbeTasks::default();
    }

    /// Leaves only the readiness probe of a container that is being stopped.
    pub fn stop_liveness_and_startup(&mut self, container: &str) {
        self.tasks.stop_liveness_and_startup(container);
    }

    /// Waits for the next result. Cancel safe.
    pub async fn next_result(&mut self) -> Option<ProbeEvent> {
        self.results.recv().await
    }

    /// Records the pending results without blocking.
    pub fn drain(&mut self, state: &mut PodWorkerState) {
        while let Ok(event) = self.results.try_recv() {
            self.record(state, event);
        }
    }

    pub fn record(&mut self, state: &mut PodWorkerState, event: ProbeEvent) {
        let outcome = match event.outcome {
            ProbeResult::Success | ProbeResult::Warning(_) => ProbeOutcome::Successful,
            ProbeResult::Failure(_) => ProbeOutcome::Failed,
            ProbeResult::Error(_) => ProbeOutcome::Unknown,
        };
        self.metrics.record_probe(&event.container, event.kind.title(), outcome, event.duration);

        let pod = self.handle.current_pod();
        let name = event.container.as_str();

        match &event.outcome {
            ProbeResult::Success => {}
            ProbeResult::Warning(output) => {
                self.handle.emit_event(&pod, Some(name), EventMessage::probe_warning(event.kind.title(), output));
            }
            ProbeResult::Error(error) => {
                let text = format!("{} probe errored, and its result is ignored: {error}", event.kind.title());
                self.handle.emit_event(
                    &pod,
                    Some(name),
                    EventMessage { warning: true, reason: "Unhealthy".into(), text },
                );
            }
            ProbeResult::Failure(output) => {
                self.handle.emit_event(&pod, Some(name), EventMessage::unhealthy(event.kind.title(), output));
            }
        }

        let Some(health) = event.health else { return };
        let probe = Containers::find(&pod, name).and_then(|(_, container)| {
            declared_probes(container).into_iter().find(|(kind, _)| *kind == event.kind).and_then(|(_, probe)| probe)
        });
        let grace = probe.and_then(|probe| probe.termination_grace_period_seconds);
        let grace = grace.map(duration_from_secs);

        let attempt = event.attempt;
        let container_state = state.container_mut(name);
        match (event.kind, health) {
            (ProbeKind::Readiness, health) => container_state.ready = Some((attempt, health == Health::Healthy)),
            (ProbeKind::Startup, Health::Healthy) => {
                container_state.started = Some(attempt);
                self.tasks.open_startup_gate(name, attempt);
            }
            (ProbeKind::Liveness, Health::Healthy) => {}
            (kind, Health::Unhealthy) => {
                let kind = kind.title().to_lowercase();
                let message = format!("Container {name} failed {kind} probe, will be restarted");
                container_state.unhealthy = Some((attempt, message, grace));
            }
        }
    }
}
