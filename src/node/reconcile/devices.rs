//! Devices that a pod claims: prepared before its containers, given to those that name them, and taken back at its end.

use super::worker::{Wake, Wanted, Worker};
use crate::devices::DeviceError;
use crate::plan::{Containers, Message, is_final, runs, status};
use k8s_openapi::api::core::v1::{Container, Pod};
use raftsman_runtime::border::{ContainerSpec, PodStatus as Observed};
use std::sync::Arc;

fn warning(reason: &'static str, text: String) -> Message {
    Message { warning: true, reason: reason.into(), text }
}

fn unprepared(error: &DeviceError) -> Message {
    warning("FailedPrepareDynamicResources", format!("Failed to prepare dynamic resources: {error}"))
}

impl Worker {
    /// What the pod waits for while its devices are not ready. They are asked for beside the worker, which is woken when they are.
    pub(super) fn awaited_devices(&self, pod: &Arc<Pod>, observed: Option<&Observed>) -> Option<String> {
        let begun =
            observed.is_some() || pod.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Running"));
        let (teller, waker, told) = (self.teller(), self.waker.clone(), Arc::clone(pod));
        let done = move |done: Result<(), DeviceError>| match done {
            Ok(()) => {
                let waker = waker.clone();
                tokio::spawn(async move { waker.send(Wake::Content).await });
            }
            Err(error) => teller(&told, None, unprepared(&error)),
        };
        let ready = self.shared.volumes.drivers.devices.want(pod, begun, &self.shared.world.read(), done);
        let ready = ready.inspect_err(|error| self.teller()(pod, None, unprepared(error)));
        (ready != Ok(true)).then(|| "the devices of its claims are not prepared yet".to_owned())
    }

    /// Adds to a run what its container gets of the pod's devices.
    pub(super) async fn add_devices(
        &self,
        pod: &Pod,
        container: &Container,
        spec: &mut ContainerSpec,
    ) -> Result<(), String> {
        let edits = self.shared.volumes.drivers.devices.edits(&self.uid, container).await.map_err(|error| error.0)?;
        if !edits.skipped.is_empty() {
            let skipped = Vec::from_iter(edits.skipped.iter().copied()).join(", ");
            let text =
                format!("The container starts without what this node does not carry out of its CDI devices: {skipped}");
            self.teller()(pod, Some(&container.name), warning("UnsupportedCDIEdits", text));
        }
        edits.apply(spec);
        Ok(())
    }

    /// Takes back the devices of a pod that has ended, before the masters hear that nothing of it runs and give them to another
    /// one. If the driver fails they hear of it all the same.
    pub(super) async fn end_devices(&self, wanted: &Wanted, observed: Option<&Observed>, network_ready: bool) {
        let (devices, pod) = (&self.shared.volumes.drivers.devices, &wanted.pod);
        let is_running = |name: &str| runs(observed, &self.memory, name).iter().any(|run| run.running());
        let has_ended = || {
            !Containers::of(pod).any(|(_, container)| is_running(&container.name))
                && is_final(&status(&self.input(wanted, observed, network_ready)))
        };
        if devices.holds(&self.uid)
            && has_ended()
            && let Err(error) = devices.give_back(&self.uid).await
        {
            self.teller()(pod, None, Message::failed_kill(&error.0));
        }
    }
}
