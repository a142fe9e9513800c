//! A pod's devices: prepared before containers start, injected into the containers that request them, and released when
//! the pod ends.

use super::handle::PodHandle;
use super::{WorkerContext, WorkerEvent};
use crate::plan::EventMessage;
use k8s_openapi::api::core::v1::{Container, Pod};
use parking_lot::RwLock;
use raftsman_node_devices::{DeviceError, DeviceManager};
use raftsman_node_objects::cache::ObjectCache;
use raftsman_runtime::interface::{ContainerPhase, ContainerSpec, PodStatus as ObservedPod, Pods};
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

/// The pod's use of DRA drivers and device plugins.
pub struct Devices {
    handle: Arc<PodHandle>,
    pods: Arc<dyn Pods>,
    cache: Arc<RwLock<ObjectCache>>,
    devices: Arc<DeviceManager>,
}

impl Devices {
    pub fn new(context: &WorkerContext, handle: &Arc<PodHandle>) -> Self {
        Self {
            handle: Arc::clone(handle),
            pods: Arc::clone(&context.pods),
            cache: Arc::clone(&context.cache),
            devices: Arc::clone(&context.devices),
        }
    }

    /// Why the pod must wait for its devices, if it must. They are prepared in the background, and the worker is woken
    /// when they are ready.
    pub fn blocker(&self, pod: &Arc<Pod>, observed: Option<&ObservedPod>) -> Option<String> {
        let has_started =
            observed.is_some() || pod.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Running"));

        let emit = self.handle.event_emitter();
        let waker = self.handle.waker.clone();
        let event_pod = Arc::clone(pod);
        let done = move |done: Result<(), DeviceError>| match done {
            Ok(()) => {
                let waker = waker.clone();
                task::spawn(async move { waker.send(WorkerEvent::ContentChanged).await });
            }
            Err(error) => emit(&event_pod, None, prepare_failed(&error)),
        };

        let ready = self.devices.ensure_prepared(pod, has_started, &self.cache.read(), done);
        let ready = ready.inspect_err(|error| self.handle.emit_event(pod, None, prepare_failed(error)));
        (!matches!(ready, Ok(true))).then(|| "the devices of its ResourceClaims are not prepared yet".to_owned())
    }

    /// Retries the creation of containers as soon as a plugin registers or a device becomes available.
    fn wake_on_device_change(&self, mut changes: watch::Receiver<()>) {
        let waker = self.handle.waker.clone();
        task::spawn(async move {
            if let Ok(Ok(())) = tokio::time::timeout(DEVICE_WAIT_TIMEOUT, changes.changed()).await {
                let _ = waker.send(WorkerEvent::ContentChanged).await;
            }
        });
    }

    /// Allocates the container's devices from device plugins, and adds them and those of its claims to its spec.
    pub async fn add_to_spec(
        &self,
        pod: &Pod,
        container: &Container,
        spec: &mut ContainerSpec,
    ) -> Result<(), DeviceError> {
        let devices = &self.devices;
        let changes = devices.device_plugins.subscribe();
        let injections = devices.device_plugins.prepare(&self.handle.uid, pod, container).await;
        let injections = injections.inspect_err(|_| self.wake_on_device_change(changes))?;

        let edits = devices.edits(&self.handle.uid, container, injections).await?;
        if !edits.skipped.is_empty() {
            let skipped = Vec::from_iter(edits.skipped.iter().copied()).join(", ");
            let text = format!("The container starts without CDI edits that this node does not support: {skipped}");
            self.handle.emit_event(pod, Some(&container.name), warning("UnsupportedCDIEdits", text));
        }

        edits.apply(spec, &self.pods.pod_dir(&self.handle.uid))
    }

    /// Unprepares a finished pod's devices before its terminal phase is reported, since the masters may then allocate
    /// them to another pod. If the driver fails, the phase is reported anyway.
    pub async fn release_if_finished(
        &self,
        pod: &Pod,
        observed: Option<&ObservedPod>,
        has_terminal_phase: impl FnOnce() -> bool,
    ) {
        let devices = &self.devices;

        // The stub of an orphaned pod declares no containers, so only the runtime can tell.
        let mut containers = observed.iter().flat_map(|observed| &observed.containers);
        let have_exited = containers.all(|container| matches!(container.phase, ContainerPhase::Exited { .. }));
        let has_finished = || have_exited && has_terminal_phase();

        if devices.needs_unprepare(&self.handle.uid)
            && has_finished()
            && let Err(error) = devices.release(&self.handle.uid).await
        {
            self.handle.emit_event(pod, None, EventMessage::failed_kill(&error.to_string()));
        }
    }

    /// Releases all devices of the pod. None of its processes may still run.
    pub async fn release(&self) -> Result<(), DeviceError> {
        self.devices.release(&self.handle.uid).await
    }
}
