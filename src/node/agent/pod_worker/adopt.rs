//! Adopts a running pod after an agent restart.

use super::volumes::Volumes;
use crate::plan::{PodWorkerState, Retry, VolumeState, instances};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ContainerStatus, Pod};
use raftsman_node_objects::pod::Containers;
use raftsman_runtime::interface::PodStatus as ObservedPod;

/// Restores worker state for running instances, taking readiness from their last reported status.
pub fn adopt(state: &mut PodWorkerState, pod: &Pod, observed: Option<&ObservedPod>, volumes: &Volumes) {
    let status = pod.status.as_ref();
    let init = status.and_then(|status| status.init_container_statuses.as_deref()).unwrap_or_default();
    let main = status.and_then(|status| status.container_statuses.as_deref()).unwrap_or_default();
    let reported: Vec<&ContainerStatus> = init.iter().chain(main).collect();

    if observed.is_some_and(|observed| observed.released) && volumes.has_csi_mounts() {
        let message = "the pod's volumes are still mounted".to_owned();
        state.release_error = Some(Retry::next(None, Timestamp::now(), "FailedKillPod", message));
    }
    if observed.is_none_or(|observed| observed.containers.is_empty()) {
        return;
    }

    for (_, container) in Containers::iter(pod) {
        let all = instances(observed, state, &container.name);
        let Some(run) = all.first().filter(|run| run.is_running()) else {
            continue;
        };

        let container_state = state.container_mut(&container.name);
        // The stored record of an instance that release 0.1 started may name no image. That must not restart it.
        let image = Some(run.image.clone()).filter(|image| !image.is_empty()).or_else(|| container.image.clone());
        container_state.images.insert(run.attempt, image.unwrap_or_default());

        let id = run.id.as_ref().map(|id| format!("raftsman://{id}"));
        let Some(status) = reported.iter().find(|status| status.name == container.name && status.container_id == id)
        else {
            continue;
        };
        container_state.ready = Some((run.attempt, status.ready));
        container_state.started = (status.started == Some(true)).then_some(run.attempt);
    }

    // The first plan sets up volumes again, which is a no-op for those already mounted.
    state.volumes = VolumeState::Absent;
}
