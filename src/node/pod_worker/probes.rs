//! Pod worker: manages probes and refreshes mounted files.

use super::worker::{DesiredPod, DownwardSnapshot, Worker};
use crate::plan::{EventMessage, InstanceState, VolumeState, instances, is_in_post_start};
use crate::probe::{Health, ProbeEvent, ProbeKind, ProbeResult, ProbeSettings, ProbeTasks, Prober, resolve_target};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, Probe};
use raftsman_node_monitoring::metrics::ProbeOutcome;
use raftsman_node_objects::pod::{ContainerKind, Containers};
use raftsman_node_objects::time::{duration_from_secs, until};
use raftsman_node_volumes as volumes;
use raftsman_runtime::interface::PodStatus as ObservedPod;
use raftsman_util::panic_guard::try_catch_blocking;
use std::sync::Arc;

fn declared_probes(container: &Container) -> [(ProbeKind, Option<&Probe>); 3] {
    [
        (ProbeKind::Startup, container.startup_probe.as_ref()),
        (ProbeKind::Liveness, container.liveness_probe.as_ref()),
        (ProbeKind::Readiness, container.readiness_probe.as_ref()),
    ]
}

impl Worker {
    /// Runs the probes of running containers and stops all others.
    pub(super) fn reconcile_probes(&mut self, desired: &DesiredPod, observed: Option<&ObservedPod>) {
        if self.input(desired, observed, true).is_frozen() {
            // A frozen container cannot respond, and must not fail its probes for that.
            return self.probes = ProbeTasks::default();
        }

        // After a boot, containers are still recorded as running, and their probes would take the default route.
        let has_process = observed.is_some_and(|pod| pod.containers.iter().any(|container| container.pid.is_some()));
        if !has_process && !*self.context.network_ready.borrow() {
            return self.probes = ProbeTasks::default();
        }

        let pod = Arc::clone(&desired.pod);
        let terminating = desired.orphan || pod.metadata.deletion_timestamp.is_some();
        let pod_ip = self.addresses.first().copied();

        for (kind, container) in Containers::iter(&pod) {
            let all = instances(observed, &self.state, &container.name);
            let newest = all.first().filter(|run| !is_in_post_start(&self.state, &container.name, run));
            let since = newest.and_then(|run| match run.state {
                InstanceState::Running { since } => Some((run.attempt, since)),
                _ => None,
            });
            let stopping =
                self.state.container(&container.name).and_then(|container_state| container_state.stop.as_ref());
            let stopping = stopping.map(|stop| stop.attempt);

            let probed = since.filter(|_| kind != ContainerKind::Init);
            let Some((attempt, since)) = probed else {
                self.probes.stop_container(&container.name);
                continue;
            };

            // Readiness probing continues during termination, so that clients learn when the container stops
            // responding.
            let terminating = terminating || stopping == Some(attempt);
            let container_state = self.state.container(&container.name);
            let started = container.startup_probe.is_none()
                || container_state.is_some_and(|container_state| container_state.started == Some(attempt));

            for (kind, probe) in declared_probes(container) {
                let Some(probe) = probe else { continue };
                let is_done = (kind == ProbeKind::Startup && started) || (terminating && kind != ProbeKind::Readiness);
                if is_done {
                    self.probes.stop_probe(&container.name, kind);
                }
                if is_done || self.probes.is_running(&container.name, kind, attempt) {
                    continue;
                }

                let prober = Prober {
                    pods: Arc::clone(&self.context.pods),
                    uid: self.uid.clone(),
                    container: container.name.clone(),
                    attempt,
                    kind,
                    pod_ip,
                    target: resolve_target(container, probe),
                    parameters: ProbeSettings::from_probe(probe),
                    age: until(Timestamp::now(), since),
                    started: self.probes.startup_gate(&container.name, attempt, started),
                };
                self.probes.start(prober, self.probe_events.0.clone());
            }
        }
    }

    pub(super) fn on_probe_event(&mut self, event: ProbeEvent) {
        let outcome = match event.outcome {
            ProbeResult::Success | ProbeResult::Warning(_) => ProbeOutcome::Successful,
            ProbeResult::Failure(_) => ProbeOutcome::Failed,
            ProbeResult::Error(_) => ProbeOutcome::Unknown,
        };
        self.metrics.record_probe(&event.container, event.kind.title(), outcome, event.duration);

        let pod = Arc::clone(&self.desired.borrow().pod);
        let name = event.container.as_str();

        match &event.outcome {
            ProbeResult::Success => {}
            ProbeResult::Warning(output) => {
                self.emit_event(&pod, Some(name), EventMessage::probe_warning(event.kind.title(), output));
            }
            ProbeResult::Error(error) => {
                let text = format!("{} probe errored, and its result is ignored: {error}", event.kind.title());
                self.emit_event(&pod, Some(name), EventMessage { warning: true, reason: "Unhealthy".into(), text });
            }
            ProbeResult::Failure(output) => {
                self.emit_event(&pod, Some(name), EventMessage::unhealthy(event.kind.title(), output));
            }
        }

        let Some(health) = event.health else { return };
        let probe = Containers::find(&pod, name).and_then(|(_, container)| {
            declared_probes(container).into_iter().find(|(kind, _)| *kind == event.kind).and_then(|(_, probe)| probe)
        });
        let grace = probe.and_then(|probe| probe.termination_grace_period_seconds);
        let grace = grace.map(duration_from_secs);

        let attempt = event.attempt;
        let state = self.state.container_mut(name);
        match (event.kind, health) {
            (ProbeKind::Readiness, health) => state.ready = Some((attempt, health == Health::Healthy)),
            (ProbeKind::Startup, Health::Healthy) => {
                state.started = Some(attempt);
                self.probes.open_startup_gate(name, attempt);
            }
            (ProbeKind::Liveness, Health::Healthy) => {}
            (kind, Health::Unhealthy) => {
                let kind = kind.title().to_lowercase();
                let message = format!("Container {name} failed {kind} probe, will be restarted");
                state.unhealthy = Some((attempt, message, grace));
            }
        }
    }

    /// Refreshes mounted files if their source has changed.
    pub(super) async fn refresh_mounted_files(&mut self, desired: &DesiredPod, observed: Option<&ObservedPod>) {
        // Downward API files depend on the pod itself.
        let shown = DownwardSnapshot::from_pod(&desired.pod);
        self.content_stale |= self.downward_snapshot != shown;
        let gone = observed.is_none_or(|observed| observed.released);
        if !self.content_stale || self.state.volumes != VolumeState::Ready || gone {
            return;
        }

        self.content_stale = false;
        self.downward_snapshot = shown;

        let facts = self.context.downward_info(observed.map_or(&[][..], |observed| &observed.addresses[..]));
        let dir = self.context.pods.pod_dir(&self.uid);
        let cache = Arc::clone(&self.context.cache);
        let pod = Arc::clone(&desired.pod);
        let host = Arc::clone(&self.context.volumes);
        let tokens = self.tokens.issued();
        let work = move || volumes::refresh(&pod, &facts, &dir, &host, &cache, &tokens);

        match try_catch_blocking(work).await {
            Ok(Ok(())) => {}
            // Deleting a namespace deletes its ConfigMaps and Secrets while its pods are still stopping.
            Ok(Err(error)) if desired.orphan || desired.pod.metadata.deletion_timestamp.is_some() => {
                tracing::debug!(%error, "failed to refresh mounted files of a terminating pod")
            }
            Ok(Err(error)) => {
                tracing::warn!(%error, "failed to refresh mounted files")
            }
            Err(panic) => drop(panic.record("pod-worker", "refreshing mounted files")),
        }
    }
}
