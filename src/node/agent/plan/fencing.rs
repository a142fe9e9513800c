//! Fencing in the planner: decides whether a fenced pod may run, and obtains the grant that lets it.

use super::{Plan, PlanInput, PodAction};
use raftsman_runtime::interface::FenceStatus;

/// The current state of the node's fencing lease, as it applies to one pod.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FenceState {
    /// Whether the pod is subject to fencing.
    pub fenced: bool,
    /// The lease's epoch; `None` while the lease is not valid.
    pub lease_epoch: Option<u32>,
    /// The latest epoch in which the node fully synced with the masters. A grant may be requested only for this epoch.
    pub synced_epoch: u32,
}

impl FenceState {
    /// Whether the pod is fenced and lacks a grant for the current lease epoch.
    pub fn is_frozen(&self, observed: Option<&FenceStatus>) -> bool {
        let admitted = observed.map_or(0, |status| status.epoch);
        self.fenced && (admitted == 0 || self.lease_epoch != Some(admitted))
    }
}

impl PlanInput<'_> {
    pub fn is_frozen(&self) -> bool {
        let status = self.observed.and_then(|pod| pod.fence.as_ref());

        self.fence.is_frozen(status) || (self.has_only_volume_lease() && status.is_none_or(|status| status.epoch == 0))
    }

    /// Whether the pod needs no grant, because its supervisor admits it whenever its replicated volumes do.
    pub(super) fn has_only_volume_lease(&self) -> bool {
        self.observed.is_some_and(|pod| pod.spec.has_volume_lease && !pod.spec.fenced)
    }
}

/// Plans the next step towards a grant, if one is due: request it, then pass it to the pod's supervisor.
pub(super) fn plan_grant(input: &PlanInput<'_>, plan: &mut Plan) {
    let Some(epoch) = input.fence.lease_epoch.filter(|epoch| input.is_frozen() && *epoch == input.fence.synced_epoch)
    else {
        return;
    };
    if input.orphan {
        return;
    }

    if input.state.granted_epoch != Some(epoch) {
        if input.state.grant_request.as_ref().is_none_or(|(requested, _)| *requested != epoch) {
            plan.push(PodAction::RequestGrant { epoch });
        }
        return;
    }

    if input.observed.is_some_and(|pod| pod.ready) {
        match &input.state.grant_error {
            Some(retry) if retry.at > input.now => plan.wake_by(retry.at),
            _ => plan.push(PodAction::Admit { epoch }),
        }
    }
}
