//! Resets a stale `DisruptionTarget` condition on pods whose disruption never happened.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, PodCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use raftsman_apimachinery::conditions;
use raftsman_reconciler::objects;
use raftsman_reconciler::{Action, Now, Plan, PodSummary, WorkKey, pods};
use raftsman_state::{Object, View};
use serde_json::json;
use std::time::Duration;

/// Upstream's `stalePodDisruptionTimeout`.
const STALE_DISRUPTION_TIMEOUT: Duration = Duration::from_secs(120);

/// Since when an active pod has had the condition. A condition set by the pod's node is never reset.
pub(super) fn disrupted_since(object: &Object) -> Option<Timestamp> {
    let pod = PodSummary::of(object);
    pod.disrupted_since.filter(|_| pod.is_active())
}

pub(super) fn reset(view: &View, key: &WorkKey, now: &Now) -> Plan {
    let mut plan = Plan::none();
    let Some((object, pod)) = objects::get::<Pod>(view, key) else {
        return plan;
    };
    let Some(since) = disrupted_since(&object) else {
        return plan;
    };

    let left = STALE_DISRUPTION_TIMEOUT.saturating_sub(now.since(since));
    if !left.is_zero() {
        plan.requeue(left);
        return plan;
    }

    let mut all = pod.status.as_ref().and_then(|status| status.conditions.clone());
    let cleared = PodCondition {
        type_: pods::DISRUPTION_TARGET.to_owned(),
        status: "False".to_owned(),
        last_transition_time: Some(Time(now.time)),
        ..PodCondition::default()
    };
    conditions::set(&mut all, cleared);

    plan.push(Action::patch_status(&object, json!({ "status": { "conditions": all } })));
    plan
}
