//! Adopts a running pod after an agent restart.

use super::worker::Worker;
use crate::plan::{Containers, VolumeState, instances};
use k8s_openapi::api::core::v1::{ContainerStatus, Pod};
use raftsman_runtime::interface::{ContainerPhase, PodStatus as ObservedPod};

/// Whether the container's newest instance started in an earlier sandbox, that is, before the host rebooted.
fn predates_reboot(observed: &ObservedPod, name: &str) -> bool {
    let newest = observed.containers.iter().filter(|run| run.name == name).max_by_key(|run| run.attempt);
    let started = newest.and_then(|run| match &run.phase {
        ContainerPhase::Created => None,
        ContainerPhase::Running { started_at } => Some(*started_at),
        ContainerPhase::Exited { started_at, .. } => *started_at,
    });
    started.zip(observed.sandbox_created_at).is_some_and(|(started, created)| started < created)
}

impl Worker {
    /// Restores worker state for running instances, taking readiness from their last reported status.
    pub(super) fn adopt(&mut self, pod: &Pod, observed: Option<&ObservedPod>) {
        let status = pod.status.as_ref();
        let init = status.and_then(|status| status.init_container_statuses.as_deref()).unwrap_or_default();
        let main = status.and_then(|status| status.container_statuses.as_deref()).unwrap_or_default();
        let reported: Vec<&ContainerStatus> = init.iter().chain(main).collect();
        if observed.is_none_or(|observed| observed.containers.is_empty()) {
            return;
        }
        for (_, container) in Containers::iter(pod) {
            if observed.is_some_and(|observed| predates_reboot(observed, &container.name)) {
                // A reboot is not a crash: restart without backoff, whatever the restart count, as the kubelet does.
                self.state.container_mut(&container.name).crash_streak = Some(0);
            }
            let all = instances(observed, &self.state, &container.name);
            let Some(run) = all.first().filter(|run| run.is_running()) else {
                continue;
            };
            let state = self.state.container_mut(&container.name);
            // Restarts from before this agent started count as short runs.
            state.crash_streak = state.crash_streak.or(Some(run.attempt));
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::fixture::{exited, running, sandbox, system_time};

    #[test]
    fn only_instance_from_earlier_sandbox_predates_reboot() {
        let check =
            |runs| predates_reboot(&ObservedPod { sandbox_created_at: Some(system_time(50)), ..sandbox(runs) }, "c");
        assert!(check(vec![exited("c", 8, 10, 52, 137)]));
        assert!(check(vec![running("c", 8, 10)]), "its exit is not recorded yet");
        assert!(!check(vec![exited("c", 8, 10, 52, 137), exited("c", 9, 53, 54, 1)]), "it crashed after the reboot");
        assert!(!check(vec![running("c", 8, 60)]));
        assert!(!check(vec![exited("other", 8, 10, 52, 137)]));
        assert!(!predates_reboot(&sandbox(vec![exited("c", 8, 10, 52, 137)]), "c"), "the sandbox's age is unknown");
    }
}
