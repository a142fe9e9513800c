//! Which cached pods a node starts before it has reached a master.

use crate::fencing::has_identity;
use k8s_openapi::api::core::v1::Pod;
use std::net::IpAddr;

/// Whether an unfenced pod waits. `is_pinned` says that no other host can be running it or its replacement.
pub fn waits_for_master(pod: &Pod, is_pinned: bool) -> bool {
    let policy = pod.spec.as_ref().and_then(|spec| spec.restart_policy.as_deref());
    let runs_to_completion = matches!(policy, Some("Never" | "OnFailure"));

    runs_to_completion || (has_identity(pod) && !is_pinned)
}

/// Whether the pod last ran at another address. This host may then be a clone, with a copy of the pod's local volumes.
pub fn ran_elsewhere(pod: &Pod, own_addresses: &[Option<IpAddr>]) -> bool {
    let recorded = pod.status.as_ref().and_then(|status| status.host_ip.as_ref()?.parse::<IpAddr>().ok());
    recorded.is_some() && !own_addresses.contains(&recorded)
}
