//! Devices in the pod worker: prepared before containers start, injected into the containers that request them, and
//! released when the pod ends.

use super::worker::{DesiredPod, Worker, WorkerEvent};
use crate::plan::{EventMessage, status};
use k8s_openapi::api::core::v1::{Container, Pod};
use raftsman_node_devices::DeviceError;
use raftsman_node_objects::pod::is_terminal;
use raftsman_runtime::interface::{ContainerPhase, ContainerSpec, PodStatus as ObservedPod};
use raftsman_util::task;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// How long a failed allocation waits to be woken early. The retry after the backoff starts a new wait.
const DEVICE_WAIT_TIMEOUT: Duration = Duration::from_secs(300);

fn warning(reason: &'static str, text: String) -> EventMessage {
    EventMessage { warning: true, reason: reason.into(), text }
}

fn prepare_failed(error: &DeviceError) -> EventMessage {
    warning("FailedPrepareDynamicResources", format!("Failed to prepare dynamic resources: {error}"))
}

impl Worker {
    /// Why the pod must wait for its devices, if it must. They are prepared in the background, and the worker is woken
    /// when they are ready.
    pub(super) fn devices_blocker(&self, pod: &Arc<Pod>, observed: Option<&ObservedPod>) -> Option<String> {
        let has_started =
            observed.is_some() || pod.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Running"));

        let emit = self.event_emitter();
        let waker = self.event_sender.clone();
        let event_pod = Arc::clone(pod);
        let done = move |done: Result<(), DeviceError>| match done {
            Ok(()) => {
                let waker = waker.clone();
                task::spawn(async move { waker.send(WorkerEvent::ContentChanged).await });
            }
            Err(error) => emit(&event_pod, None, prepare_failed(&error)),
        };

        let ready = self.context.devices.ensure_prepared(pod, has_started, &self.context.cache.read(), done);
        let ready = ready.inspect_err(|error| self.event_emitter()(pod, None, prepare_failed(error)));
        (ready != Ok(true)).then(|| "the devices of its ResourceClaims are not prepared yet".to_owned())
    }

    /// Retries the creation of containers as soon as a plugin registers or a device becomes available.
    fn wake_on_device_change(&self, mut changes: watch::Receiver<()>) {
        let waker = self.event_sender.clone();
        task::spawn(async move {
            if let Ok(Ok(())) = tokio::time::timeout(DEVICE_WAIT_TIMEOUT, changes.changed()).await {
                let _ = waker.send(WorkerEvent::ContentChanged).await;
            }
        });
    }

    /// Allocates the container's devices from device plugins, and adds them and those of its claims to its spec.
    pub(super) async fn add_devices(
        &self,
        pod: &Pod,
        container: &Container,
        spec: &mut ContainerSpec,
    ) -> Result<(), String> {
        let devices = &self.context.devices;
        let changes = devices.device_plugins.subscribe();
        let injections = devices.device_plugins.prepare(&self.uid, pod, container).await;
        let injections = injections.inspect_err(|_| self.wake_on_device_change(changes)).map_err(|error| error.0)?;

        let edits = devices.edits(&self.uid, container, injections).await.map_err(|error| error.0)?;
        if !edits.skipped.is_empty() {
            let skipped = Vec::from_iter(edits.skipped.iter().copied()).join(", ");
            let text = format!("The container starts without CDI edits that this node does not support: {skipped}");
            self.event_emitter()(pod, Some(&container.name), warning("UnsupportedCDIEdits", text));
        }

        edits.apply(spec, &self.context.pods.pod_dir(&self.uid)).map_err(|error| error.0)
    }

    /// Unprepares a finished pod's devices before its terminal phase is reported, since the masters may then allocate
    /// them to another pod. If the driver fails, the phase is reported anyway.
    pub(super) async fn release_devices_if_finished(
        &self,
        desired: &DesiredPod,
        observed: Option<&ObservedPod>,
        network_ready: bool,
    ) {
        let devices = &self.context.devices;
        let pod = &desired.pod;

        // The stub of an orphaned pod declares no containers, so only the runtime can tell.
        let mut containers = observed.iter().flat_map(|observed| &observed.containers);
        let have_exited = containers.all(|container| matches!(container.phase, ContainerPhase::Exited { .. }));
        let has_finished = || have_exited && is_terminal(&status(&self.input(desired, observed, network_ready)));

        if devices.needs_unprepare(&self.uid)
            && has_finished()
            && let Err(error) = devices.release(&self.uid).await
        {
            self.event_emitter()(pod, None, EventMessage::failed_kill(&error.0));
        }
    }
}
