//! Fences a pod's volumes before its containers start, and ends the pod once they have been shut down.

use super::csi::CsiMaintainer;
use crate::plan::{EventMessage, PodWorkerState, Termination};
use crate::pod_worker::handle::PodHandle;
use crate::pod_worker::{DesiredPod, WorkerContext};
use k8s_openapi::api::core::v1::Pod;
use raftsman_node_objects::pod::is_terminal;
use raftsman_node_volumes::{FencingError, FencingOutcome, PodFencing, VolumeError, VolumeHost};
use raftsman_runtime::interface::{PodStatus as ObservedPod, Pods};
use std::sync::Arc;
use std::time::Duration;

/// `status.reason` of a pod whose volume was shut down.
const VOLUME_SHUT_DOWN: &str = "VolumeShutDown";

/// Registers the pod's volumes with its supervisor, which shuts them down when the fencing lease ends.
pub struct VolumeFence {
    handle: Arc<PodHandle>,
    pods: Arc<dyn Pods>,
    volumes: Arc<VolumeHost>,
}

impl VolumeFence {
    pub fn new(context: &WorkerContext, handle: &Arc<PodHandle>) -> Self {
        Self { handle: Arc::clone(handle), pods: Arc::clone(&context.pods), volumes: Arc::clone(&context.volumes) }
    }

    pub async fn fence(
        &self,
        state: &mut PodWorkerState,
        pod: &Pod,
        fencing: &PodFencing,
        csi: &CsiMaintainer,
    ) -> Result<(), VolumeError> {
        let outcomes = self.volumes.drivers.fence_volumes(&self.handle.uid, fencing).await?;

        for (volume, outcome) in outcomes {
            let event = match outcome {
                FencingOutcome::Fenced => EventMessage::volume_fenced(&volume),
                FencingOutcome::Unfenced(reason) => EventMessage::volume_not_fenced(&volume, &reason),
                FencingOutcome::ShutDown => {
                    self.handle.terminate(state, termination());
                    return Err(FencingError::ShutDown { volume }.into());
                }
            };

            if state.emitted_events.insert((volume, event.reason.to_string(), 0)) {
                self.handle.emit_event(pod, None, event);
                // A pending expansion waits until the volume is fenced.
                csi.wake();
            }
        }

        Ok(())
    }

    /// Unregisters the pod's volumes from its supervisor. Its containers must be stopped or frozen.
    pub async fn unfence(&self) -> Result<(), VolumeError> {
        self.volumes.drivers.unfence_volumes(&self.handle.uid, self.pods.as_ref()).await
    }

    /// Fails the pod if its supervisor has shut down its volumes. Its replacement mounts them again.
    pub fn terminate_if_shut_down(
        &self,
        state: &mut PodWorkerState,
        desired: &DesiredPod,
        observed: Option<&ObservedPod>,
    ) {
        if observed.and_then(|pod| pod.fence).is_some_and(|fence| fence.volumes_shut_down) {
            self.terminate_unless_ending(state, desired);
        }
    }

    /// The same if only the volume's record shows it, because the supervisor never received the volume.
    pub fn terminate_if_mount_is_shut_down(&self, state: &mut PodWorkerState) {
        if self.volumes.drivers.has_shut_down_volume(&self.handle.uid, self.pods.as_ref()) {
            let desired = self.handle.desired.borrow().clone();
            self.terminate_unless_ending(state, &desired);
        }
    }

    fn terminate_unless_ending(&self, state: &mut PodWorkerState, desired: &DesiredPod) {
        let is_ending =
            desired.orphan || state.termination.is_some() || desired.pod.status.as_ref().is_some_and(is_terminal);
        if !is_ending {
            self.handle.terminate(state, termination());
        }
    }
}

fn termination() -> Termination {
    Termination {
        reason: VOLUME_SHUT_DOWN,
        message: "The node shut down the file systems of the pod's fenced or replicated volumes when its lease ended."
            .to_owned(),
        grace: Duration::ZERO,
        is_disruption: true,
        is_final: true,
    }
}
