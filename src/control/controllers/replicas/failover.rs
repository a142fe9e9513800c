//! Replicas that are replaced early, but kept for their scratch volumes in case their node returns.
//!
//! The taint eviction controller marks such a pod as replaced, and it then counts as terminating. If it marks the pod as
//! returned, the owner has one pod too many, and removes the replacement.

use super::Owner;
use k8s_openapi::api::core::v1::Pod;
use raftsman_api::fencing::REPLACED_CONDITION;
use raftsman_apimachinery::conditions;
use raftsman_reconciler::plan::BURST;
use raftsman_reconciler::pod_summary::{FailoverState, SummarizedPod};
use raftsman_reconciler::{Action, Plan, PodSummary, objects, pods};
use raftsman_state::Object;
use serde_json::json;
use std::cmp::Reverse;

fn has_returned(pod: &PodSummary) -> bool {
    pod.failover == Some(FailoverState::Returned)
}

/// While a pod has returned, the youngest others are deleted first. The usual ranking could delete a replica that never
/// failed, and with it the data that this is meant to keep.
pub(super) fn rank_replacements_first(active: &mut [SummarizedPod<'_>]) {
    if active.iter().any(|(_, pod)| has_returned(pod)) {
        active.sort_by_key(|(_, pod)| (has_returned(pod), Reverse(pod.created)));
    }
}

/// Deletes the replaced pods that the owner could not take back, as after a rollout. Makes returned pods ordinary
/// replicas once their replacements are gone.
pub(super) fn clean_up(plan: &mut Plan, owner: &Owner, active: &[SummarizedPod<'_>], others: &[SummarizedPod<'_>]) {
    let desired = usize::try_from(owner.replicas).unwrap_or(0);

    let replaced = others.iter().filter(|(_, pod)| pod.is_active());
    for (object, _) in replaced.skip(desired).take(BURST) {
        plan.chain(pods::delete_actions(&owner.subject, object));
    }

    if active.len() <= desired {
        for (object, _) in active.iter().filter(|(_, pod)| has_returned(pod)).take(BURST) {
            plan.chain(remove_condition(object).into_iter().collect());
        }
    }
}

fn remove_condition(object: &Object) -> Option<Action> {
    let mut all = objects::decode::<Pod>(object)?.status.as_ref()?.conditions.clone();
    conditions::remove(&mut all, REPLACED_CONDITION);

    Some(Action::patch_status(object, json!({ "status": { "conditions": all } })))
}
