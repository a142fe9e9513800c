//! Stops containers, and releases or removes pods.

use super::worker::{Worker, WorkerEvent};
use crate::plan::{EventMessage, PendingStop, Retry, StopCause, sandbox_removed_key};
use crate::span::spawn_in_span;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use raftsman_node_objects::time::saturating_add;
use raftsman_runtime::interface::RuntimeError;
use raftsman_util::panic_guard::{try_catch_async, try_catch_blocking};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

impl Worker {
    /// Starts the container's `preStop` hook in the background, at most once for each instance.
    pub(super) fn start_pre_stop(&mut self, pod: &Arc<Pod>, name: &str, attempt: u32, timeout: Duration) {
        let Some(hook) = super::hooks::pre_stop(pod, name) else { return };
        if self.state.container_mut(name).pre_stop_started.replace(attempt) == Some(attempt) {
            return;
        }

        self.probes.stop_liveness_and_startup(name);
        let finished = CancellationToken::new();
        self.pre_stop_finished.insert(name.to_owned(), finished.clone());

        let pods = Arc::clone(&self.context.pods);
        let pod = Arc::clone(pod);
        let uid = self.uid.clone();
        let name = name.to_owned();
        let is_on_host = pod.spec.as_ref().is_some_and(|spec| spec.host_network == Some(true));
        let address = self.addresses.first().copied().or(is_on_host.then_some(self.context.config.address));
        let emit = self.event_emitter();

        spawn_in_span(async move {
            let run = super::hooks::run(pods.as_ref(), &uid, &name, address, &hook, timeout);
            let result = try_catch_async(run).await.unwrap_or_else(|panic| {
                Err(panic.record("pod-worker", format!("running the preStop hook of container {name}")).to_string())
            });

            if let Err(error) = result {
                emit(&pod, Some(&name), EventMessage::hook_failed("PreStopHook", &error));
            }
            finished.cancel();
        });
    }

    pub(super) fn stop(
        &mut self,
        pod: &Arc<Pod>,
        name: String,
        attempt: u32,
        grace: Duration,
        message: String,
        cause: StopCause,
    ) {
        let now = Timestamp::now();
        let kill_at = saturating_add(now, grace);
        if cause == StopCause::PodTermination {
            self.state.terminating_since.get_or_insert(now);
        }

        let state = self.state.container_mut(&name);
        if cause == StopCause::Replaced {
            state.replaced = Some(attempt);
        }
        // Probes begin only after the `postStart` hook, whose failure has the same cause.
        if cause == StopCause::Unhealthy && state.pending_post_start != Some(attempt) {
            state.stopped_by_probe = Some(attempt);
        }
        let previous = state.stop.replace(PendingStop { attempt, kill_at });

        self.probes.stop_liveness_and_startup(&name);
        if previous.is_none_or(|stop| stop.attempt != attempt) {
            self.emit_event(pod, Some(&name), EventMessage::killing(message));
        }

        let pods = Arc::clone(&self.context.pods);
        let uid = self.uid.clone();
        let waker = self.event_sender.clone();

        if !grace.is_zero() {
            self.start_pre_stop(pod, &name, attempt, grace);
        }
        let hook_finished = self.pre_stop_finished.get(&name).cloned();

        let operations = Arc::clone(&self.context.metrics);
        let pod = Arc::clone(pod);
        let emit = self.event_emitter();

        spawn_in_span(async move {
            let stop = async {
                let start = Instant::now();
                if let Some(finished) = hook_finished {
                    // The hook's task reports its own failure or timeout.
                    let _ = tokio::time::timeout(grace, finished.cancelled()).await;
                }

                let remaining = grace.saturating_sub(start.elapsed());
                // As upstream: the container gets two seconds, however long the hook took.
                let remaining = if grace.is_zero() { remaining } else { remaining.max(Duration::from_secs(2)) };
                match operations.runtime_call("stop_container", pods.stop_container(&uid, &name, remaining)).await {
                    Ok(()) | Err(RuntimeError::NotFound(_)) => None,
                    Err(error) => Some(error.to_string()),
                }
            };

            let error = try_catch_async(stop).await.unwrap_or_else(|panic| {
                Some(panic.record("pod-worker", format!("stopping container {name}")).to_string())
            });
            if let Some(error) = &error {
                emit(&pod, None, EventMessage::failed_kill(error));
                tokio::time::sleep(Duration::from_secs(1)).await;
            }

            let _ = waker.send(WorkerEvent::Stopped { container: name, attempt, error }).await;
        });
    }

    /// Runs `stop_sandbox`, then releases the pod's volumes and devices. Returns the errors.
    async fn tear_down(
        &self,
        operation: &'static str,
        stop_sandbox: impl Future<Output = Result<(), RuntimeError>>,
    ) -> Vec<String> {
        if let Err(error) = self.unfence_volumes().await {
            return vec![error.0];
        }

        let mut errors = Vec::new();
        match self.context.metrics.runtime_call(operation, stop_sandbox).await {
            Ok(()) | Err(RuntimeError::NotFound(_)) => {}
            Err(error) => errors.push(error.to_string()),
        }

        // A process that could not be killed may still use its devices.
        if errors.is_empty() {
            errors.extend(self.context.devices.release(&self.uid).await.err().map(|error| error.0));
        }

        let kubelet_paths = self.context.volumes.kubelet_paths.clone();
        let uid = self.uid.clone();
        match try_catch_blocking(move || kubelet_paths.unexpose(&uid)).await {
            Ok(result) => errors.extend(result.err().map(|error| format!("failed to unmount a volume: {error}"))),
            Err(panic) => errors.push(panic.record("pod-worker", "unmounting volumes").to_string()),
        }

        errors.extend(self.context.volumes.drivers.tear_down_pod(&self.uid).await.err().map(|error| error.0));
        errors
    }

    /// Releases the pod's resources but keeps its records.
    pub(super) async fn release(&mut self, pod: &Pod) {
        (self.probes, self.storage_limit_task, self.token_task, self.csi_task) = Default::default();

        let mut errors = Vec::new();
        if let Err(error) = self.context.network.detach(&self.uid).await {
            errors.push(error.to_string());
        }
        errors.extend(self.tear_down("stop_podsandbox", self.context.pods.release_pod(&self.uid)).await);
        self.state.attached = false;

        if errors.is_empty() {
            self.state.release_error = None;
            return;
        }

        let error = errors.join("; ");
        self.emit_event(pod, None, EventMessage::failed_kill(&error));
        self.state.release_error =
            Some(Retry::next(self.state.release_error.as_ref(), Timestamp::now(), "FailedKillPod", error));
    }

    pub(super) async fn remove_sandbox(&mut self, pod: &Pod) {
        (self.probes, self.csi_task) = Default::default();

        let mut errors = Vec::new();
        if let Err(error) = self.context.network.detach(&self.uid).await {
            errors.push(error.to_string());
        }
        self.context.logs.drain(pod).await;
        errors.extend(self.tear_down("remove_podsandbox", self.context.pods.remove_pod(&self.uid)).await);

        if errors.is_empty() {
            self.state.removal_error = None;
            self.removed.store(true, Ordering::SeqCst);
            self.state.emitted_events.insert(sandbox_removed_key());
            return;
        }

        let error = errors.join("; ");
        self.emit_event(pod, None, EventMessage::failed_kill(&error));
        self.state.removal_error =
            Some(Retry::next(self.state.removal_error.as_ref(), Timestamp::now(), "FailedKillPod", error));
    }
}
