//! Maintains the condition `raftsman.io/Replaced` of pods that stay on a lost node.
//!
//! The condition is also the record that a pod has a replacement, so a new leader continues from it.

use super::lookup::PodContext;
use super::period::Outcome;
use super::watched_since;
use crate::fencing;
use crate::node_lifecycle::ready_transition_time;
use k8s_openapi::api::core::v1::PodCondition;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use raftsman_api::fencing::{REPLACED_CONDITION, RETURNED_REASON, Rules};
use raftsman_apimachinery::conditions;
use raftsman_reconciler::pod_summary::FailoverState;
use raftsman_reconciler::{Action, Plan, PodSummary, TypeMeta, objects};
use serde_json::json;
use std::time::Duration;

/// How long the replacement stays for a returned pod that is not ready. That may be why it is not, as with a lock.
const RETURN_TIMEOUT: Duration = Duration::from_secs(300);

/// Shows why the pod stays for `period`, with an Event when that changes.
pub(super) fn show(context: &PodContext<'_>, outcome: &Outcome, period: Duration) -> Vec<Action> {
    let seconds = period.as_secs();
    let object = context.object;

    let (patch, event) = match outcome {
        Outcome::Replaced => {
            let message = "the pod has a replacement, but keeps its volumes in case its node returns";
            let event = format!("The pod is replaced, and is deleted unless its node returns within {seconds} s");

            (
                update(context, "True", "NodeLost", message),
                objects::normal_event(object, TypeMeta::POD, "Replaced", event),
            )
        }
        Outcome::Waits(reason) => {
            let event = format!("The pod waits up to {seconds} s for its node: {reason}");
            let event = objects::warning_event(object, TypeMeta::POD, "FailoverDelayed", event);

            // A leader of 0.2.0 would never remove the condition.
            if fencing::rules(context.view) == Rules::Level4 {
                return if is_new_outage(context) { vec![event] } else { Vec::new() };
            }

            (update(context, "False", reason.name(), &reason.to_string()), event)
        }
    };

    patch.map(|patch| vec![patch, event]).unwrap_or_default()
}

/// Whether the node was lost so recently that this is no recheck.
fn is_new_outage(context: &PodContext<'_>) -> bool {
    let since = ready_transition_time(context.node);
    since.is_none_or(|since| context.now.since(since) < super::period::OTHER_NODE_RECHECK_INTERVAL)
}

/// For a pod whose node is not tainted as lost. A replaced pod counts again once it is ready, so that its Service does not
/// lose an endpoint. Its owner then removes the replacement and the condition.
pub(super) fn plan_return(context: &PodContext<'_>, plan: &mut Plan) {
    let pod = PodSummary::of(context.object);

    match pod.failover {
        Some(FailoverState::Waiting) => {
            let mut all = stored_conditions(context);
            conditions::remove(&mut all, REPLACED_CONDITION);
            plan.push(patch(context, all.as_deref()));
        }
        Some(FailoverState::Replaced) if fencing::is_ready(context.node) => {
            let since = ready_transition_time(context.node);
            let ready_for = since.map_or(context.now.mono, |since| watched_since(since, context.now));

            if pod.ready || ready_for >= RETURN_TIMEOUT {
                let message = "the pod's node is back, so its replacement is removed";
                plan.chain(update(context, "False", RETURNED_REASON, message).into_iter().collect());
            } else {
                plan.requeue(RETURN_TIMEOUT - ready_for);
            }
        }
        _ => {}
    }
}

/// `None` if the pod has this condition already.
fn update(context: &PodContext<'_>, status: &str, reason: &str, message: &str) -> Option<Action> {
    let condition = PodCondition {
        type_: REPLACED_CONDITION.to_owned(),
        status: status.to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message.to_owned()),
        last_transition_time: Some(Time(context.now.time)),
        ..PodCondition::default()
    };

    let stored = stored_conditions(context);
    let mut updated = stored.clone();
    conditions::set(&mut updated, condition);

    (updated != stored).then(|| patch(context, updated.as_deref()))
}

fn stored_conditions(context: &PodContext<'_>) -> Option<Vec<PodCondition>> {
    context.pod.status.as_ref()?.conditions.clone()
}

fn patch(context: &PodContext<'_>, conditions: Option<&[PodCondition]>) -> Action {
    Action::patch_status(context.object, json!({ "status": { "conditions": conditions } }))
}
