//! How far a pod has got, according to its status.

use k8s_openapi::api::core::v1::{Pod, PodStatus};
use raftsman_api::fencing::has_grant;

/// Whether the pod has started, as far as the masters know.
pub fn has_started(pod: &Pod) -> bool {
    let status = pod.status.as_ref();
    let past_pending = status.and_then(|status| status.phase.as_deref()).is_some_and(|phase| phase != "Pending");
    past_pending || has_grant(pod) || status.is_some_and(|status| status.start_time.is_some())
}

/// Whether the phase is `Succeeded` or `Failed`.
pub fn is_terminal(status: &PodStatus) -> bool {
    status.phase.as_deref().is_some_and(raftsman_api::pod::is_terminal_phase)
}
