//! Volume fencing in the pod worker: fences the pod's volumes before its containers start, and ends the pod once they
//! have been shut down.

use super::worker::{DesiredPod, Worker};
use crate::plan::{EventMessage, Termination};
use k8s_openapi::api::core::v1::Pod;
use raftsman_node_objects::pod::is_terminal;
use raftsman_node_volumes::{self as volumes, FencingOutcome, PodFencing, VolumeError};
use raftsman_runtime::interface::PodStatus as ObservedPod;
use std::sync::Arc;
use std::time::Duration;

/// `status.reason` of a pod whose volume was shut down.
const VOLUME_SHUT_DOWN: &str = "VolumeShutDown";

impl Worker {
    pub(super) fn pod_fencing(&self, pod: &Pod, observed: Option<&ObservedPod>) -> PodFencing {
        let is_fenced = observed.map_or_else(|| self.context.fencing.fences(pod), |pod| pod.spec.fenced);
        let lease = self.context.epochs.current();
        let admitted_epoch = observed.and_then(|pod| pod.fence).map(|fence| fence.epoch);
        let is_granted = [self.state.granted_epoch, admitted_epoch].contains(&Some(lease.epoch));
        let granted_epoch = (is_granted && !lease.thawed).then_some(lease.epoch);
        PodFencing { pods: Arc::clone(&self.context.pods), is_fenced, granted_epoch }
    }

    /// Describes the wait for the grant that a new pod needs to mount a fenced volume. This is not an error.
    pub(super) fn grant_blocker(&self, pod: &Pod, observed: Option<&ObservedPod>) -> Option<String> {
        let fencing = self.pod_fencing(pod, observed);
        let needs_grant = observed.is_none() && fencing.is_fenced && fencing.granted_epoch.is_none();
        (needs_grant && volumes::has_fenceable_volumes(pod, &self.context.cache.read()))
            .then(|| "waiting for a leader's fencing grant".to_owned())
    }

    pub(super) async fn fence_volumes(&mut self, pod: &Pod, observed: Option<&ObservedPod>) -> Result<(), VolumeError> {
        let fencing = self.pod_fencing(pod, observed);
        let outcomes = self.context.volumes.drivers.fence_volumes(&self.uid, &fencing).await?;

        for (volume, outcome) in outcomes {
            let event = match outcome {
                FencingOutcome::Fenced => EventMessage::volume_fenced(&volume),
                FencingOutcome::Unfenced(reason) => EventMessage::volume_not_fenced(&volume, &reason),
                FencingOutcome::ShutDown => {
                    self.terminate(termination());
                    return Err(VolumeError(format!("the file system of volume {volume:?} has been shut down")));
                }
            };

            if self.state.emitted_events.insert((volume, event.reason.to_string(), 0)) {
                self.emit_event(pod, None, event);
                // A pending expansion waits until the volume is fenced.
                self.content_notify.notify_one();
            }
        }

        Ok(())
    }

    /// Unregisters the pod's volumes from its supervisor. Its containers must be stopped or frozen.
    pub(super) async fn unfence_volumes(&self) -> Result<(), VolumeError> {
        self.context.volumes.drivers.unfence_volumes(&self.uid, self.context.pods.as_ref()).await
    }

    /// Fails the pod if its supervisor has shut down its volumes. Its replacement mounts them again.
    pub(super) fn terminate_if_volumes_shut_down(&mut self, desired: &DesiredPod, observed: Option<&ObservedPod>) {
        if observed.and_then(|pod| pod.fence).is_some_and(|fence| fence.volumes_shut_down) {
            self.terminate_unless_ending(desired);
        }
    }

    /// The same if only the volume's record shows it, because the supervisor never received the volume.
    pub(super) fn terminate_if_mount_is_shut_down(&mut self) {
        if self.context.volumes.drivers.has_shut_down_volume(&self.uid, self.context.pods.as_ref()) {
            let desired = self.desired.borrow().clone();
            self.terminate_unless_ending(&desired);
        }
    }

    fn terminate_unless_ending(&mut self, desired: &DesiredPod) {
        let is_ending =
            desired.orphan || self.state.termination.is_some() || desired.pod.status.as_ref().is_some_and(is_terminal);
        if !is_ending {
            self.terminate(termination());
        }
    }
}

fn termination() -> Termination {
    Termination {
        reason: VOLUME_SHUT_DOWN,
        message: "The node shut down the file systems of the pod's fenced volumes when its fencing lease ended."
            .to_owned(),
        grace: Duration::ZERO,
        is_disruption: true,
        is_final: true,
    }
}
