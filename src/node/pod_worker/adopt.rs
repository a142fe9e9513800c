//! Adopts a running pod after an agent restart.

use super::worker::Worker;
use crate::plan::{Retry, VolumeState, instances};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ContainerStatus, Pod};
use raftsman_node_objects::pod::Containers;
use raftsman_runtime::interface::PodStatus as ObservedPod;

impl Worker {
    /// Restores worker state for running instances, taking readiness from their last reported status.
    pub(super) fn adopt(&mut self, pod: &Pod, observed: Option<&ObservedPod>) {
        let status = pod.status.as_ref();
        let init = status.and_then(|status| status.init_container_statuses.as_deref()).unwrap_or_default();
        let main = status.and_then(|status| status.container_statuses.as_deref()).unwrap_or_default();
        let reported: Vec<&ContainerStatus> = init.iter().chain(main).collect();

        if observed.is_some_and(|observed| observed.released) && self.context.volumes.drivers.has_volumes(&self.uid) {
            let message = "the pod's volumes are still mounted".to_owned();
            self.state.release_error = Some(Retry::next(None, Timestamp::now(), "FailedKillPod", message));
        }
        if observed.is_none_or(|observed| observed.containers.is_empty()) {
            return;
        }

        for (_, container) in Containers::iter(pod) {
            let all = instances(observed, &self.state, &container.name);
            let Some(run) = all.first().filter(|run| run.is_running()) else {
                continue;
            };

            let state = self.state.container_mut(&container.name);
            // Instances from earlier versions record no image.
            let image = Some(run.image.clone()).filter(|image| !image.is_empty()).or_else(|| container.image.clone());
            state.images.insert(run.attempt, image.unwrap_or_default());

            let id = run.id.as_ref().map(|id| format!("raftsman://{id}"));
            let Some(status) =
                reported.iter().find(|status| status.name == container.name && status.container_id == id)
            else {
                continue;
            };
            state.ready = Some((run.attempt, status.ready));
            state.started = (status.started == Some(true)).then_some(run.attempt);
        }

        // The first plan sets up volumes again, which is a no-op for those already mounted.
        self.state.volumes = VolumeState::Absent;
    }
}
