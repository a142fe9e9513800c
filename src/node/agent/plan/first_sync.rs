//! Decides which pods from the on-disk cache must not start before the agent's first sync with a master.

use super::PlanInput;
use raftsman_api::lineage::boot::waits_for_master;
use raftsman_runtime::interface::ContainerPhase;

/// Whether the pod waits for the first sync. While the agent was down, a controller may have replaced it: a pod that
/// runs to completion would do its work twice, and a pod with an identity would run beside its replacement. A fenced
/// pod waits for its grant instead, which a thaw can give without masters. One with a volume lease starts only if its
/// attachments were not revoked, which they are before any replacement starts.
pub(super) fn waits_for_sync(input: &PlanInput<'_>) -> bool {
    // The cache lacks the end of a pod that was evicted without masters. Nothing would unmount its volumes a second time.
    if input.unsynced && input.observed.is_some_and(|pod| pod.released) {
        return true;
    }

    if !input.unsynced || input.fence.fenced || input.has_only_volume_lease() || has_run_in_sandbox(input) {
        return false;
    }

    waits_for_master(input.pod, input.pinned_before_sync)
}

/// Whether a container has started in the current sandbox. A ready sandbox does not show this, because the runtime
/// recreates all sandboxes at boot.
fn has_run_in_sandbox(input: &PlanInput<'_>) -> bool {
    let created_at = input.observed.and_then(|pod| pod.sandbox_created_at);
    input.observed.iter().flat_map(|pod| &pod.containers).any(|run| match run.phase {
        // An instance from before the boot is shown as running until the new supervisor has recorded its exit.
        ContainerPhase::Running { started_at } | ContainerPhase::Exited { started_at: Some(started_at), .. } => {
            created_at.is_none_or(|created_at| started_at >= created_at)
        }
        ContainerPhase::Created | ContainerPhase::Exited { started_at: None, .. } => false,
    })
}
