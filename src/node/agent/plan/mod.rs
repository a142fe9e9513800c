//! Pod lifecycle planner, like the kubelet's `computePodActions` and `generateAPIPodStatus`. No I/O: time is passed in.
//!
//! [`plan`] takes the desired pod, the runtime's observed state and the pod worker's state (backoff, images, probes),
//! and returns the actions due now and when to plan again. [`status`] derives the `core/v1` PodStatus from the same
//! input.

mod action;
mod admission;
mod allocation;
mod backoff;
mod conditions;
mod container_status;
mod events;
mod fencing;
mod first_sync;
mod instance;
mod next_step;
mod phase;
mod planner;
mod replacement;
mod resize;
mod restart;
mod status;
mod stop;
mod worker_state;

pub use action::{Plan, PodAction, PodEvent, StopCause};
pub use admission::{PodFootprint, Rejection, admit, admit_resize};
pub use allocation::{Allocation, PendingResize, ResizeReason, ResizeState, resize_rank, resize_summary};
pub use backoff::{BackoffKey, pull_delay, pull_error_period};
pub use events::EventMessage;
pub use fencing::FenceState;
pub use instance::{Instance, InstanceState, instances};
pub(crate) use next_step::crash_streak;
pub use planner::{CONTAINER_REMOVED_KEY, SYSCTL_FORBIDDEN, plan};
pub(crate) use planner::{is_in_post_start, sandbox_removed_key};
pub use replacement::status_deferred_until;
pub use resize::is_resize_condition;
pub use status::status;
pub use stop::EVICTED;
pub use worker_state::{FailedStart, ImageState, PendingStop, PodWorkerState, Retry, Termination, VolumeState};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use raftsman_config::PerFamily;
use raftsman_node_objects::time::from_system_time;
use raftsman_runtime::interface::PodStatus as ObservedPod;
use std::net::IpAddr;

#[derive(Clone, Copy)]
pub struct PlanInput<'a> {
    /// The desired pod.
    pub pod: &'a Pod,
    /// The masters no longer have this pod: remove it without reporting status.
    pub orphan: bool,
    /// The pod may be outdated: the agent has not synced with a master since it started.
    pub unsynced: bool,
    /// The pod is `unsynced`, and a replacement can run only on this node.
    pub pinned_before_sync: bool,
    /// The runtime's state of the pod; `None` if it has none.
    pub observed: Option<&'a ObservedPod>,
    /// The pod worker's in-memory state.
    pub state: &'a PodWorkerState,
    /// The node's own network is configured.
    pub network_ready: bool,
    /// State of the node's fencing lease.
    pub fence: FenceState,
    /// The node's addresses.
    pub host_ips: PerFamily<IpAddr>,
    pub now: Timestamp,
}

impl PlanInput<'_> {
    /// Whether the pod is being deleted or is an orphan.
    pub fn is_terminating(&self) -> bool {
        self.orphan || self.pod.metadata.deletion_timestamp.is_some()
    }

    /// Whether the container instance ran in the pod's current sandbox. The effects of one from before the last reboot
    /// are gone with the old namespaces.
    pub fn is_in_current_sandbox(&self, run: &Instance) -> bool {
        let Some(since) = self.observed.and_then(|pod| pod.sandbox_created_at) else {
            return true;
        };
        match &run.state {
            InstanceState::Created | InstanceState::Running { .. } => true,
            InstanceState::Exited { started, finished, .. } => started.unwrap_or(*finished) >= from_system_time(since),
        }
    }

    pub fn host_network(&self) -> bool {
        self.pod.spec.as_ref().and_then(|spec| spec.host_network).unwrap_or(false)
    }
}

#[cfg(test)]
pub(crate) mod fixture;

#[cfg(test)]
mod tests;
