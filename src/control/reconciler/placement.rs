//! What controllers ask the scheduler before they give up a pod.

use crate::Now;
use raftsman_state::{Object, View};

/// The scheduler's filters, applied to a pod that does not exist yet. The responses may lag `view` by one scheduling
/// plan, and are negative before the first.
pub trait PlacementCheck: Send + Sync + 'static {
    /// Whether a replacement of the pod fits on another node. If so, later calls count that capacity as used until the
    /// replacement has had time to take it.
    fn reserve_replacement(&self, view: &View, pod: &Object, now: &Now) -> bool;

    /// Whether an additional pod like this one fits on the node, without preemption.
    fn fits_copy(&self, view: &View, pod: &Object, node: &str) -> bool;

    /// Whether the scheduler has a profile of this `spec.schedulerName`. If not, its filters say nothing about the pod.
    fn has_profile(&self, scheduler_name: &str) -> bool;
}

/// The same response for every pod, for tests and simulations.
pub struct FixedPlacement {
    pub fits: bool,
}

impl PlacementCheck for FixedPlacement {
    fn reserve_replacement(&self, _view: &View, _pod: &Object, _now: &Now) -> bool {
        self.fits
    }

    fn fits_copy(&self, _view: &View, _pod: &Object, _node: &str) -> bool {
        self.fits
    }

    fn has_profile(&self, scheduler_name: &str) -> bool {
        scheduler_name == "default-scheduler"
    }
}
