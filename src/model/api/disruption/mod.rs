//! PodDisruptionBudget checks: whether a pod may be evicted, and the budget's resulting status. Pure logic, shared by
//! the eviction subresource and the disruption controller.
//!
//! Mirrors Kubernetes' `pkg/registry/core/pod/storage/eviction.go`.

use crate::pod::{PodState, is_ready, is_terminal};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use raftsman_apimachinery::selector::Selector;
use raftsman_apimachinery::status::Status;
use serde_json::json;

/// Condition type in a budget's status.
pub const DISRUPTION_ALLOWED: &str = "DisruptionAllowed";
/// Condition reason while the controller cannot determine the expected number of pods.
pub const SYNC_FAILED: &str = "SyncFailed";
/// An evicted pod that still exists after this time counts as healthy again.
pub const DELETION_TIMEOUT: SignedDuration = SignedDuration::from_mins(2);
/// Maximum number of evictions that the controller has not confirmed yet.
const MAX_DISRUPTED_PODS: usize = 2000;

#[derive(Debug, Clone, PartialEq)]
pub enum EvictionDecision {
    /// No budget applies.
    Allowed,
    /// The pod is not ready, so evicting it costs the budget nothing. The deletion must be conditional on the observed
    /// revision.
    AllowedAtRevision,
    /// The index of the budget to charge, and its new status. Write the status before deleting the pod, and only if the
    /// budget is unchanged; otherwise check again.
    ConsumesBudget(usize, Box<PodDisruptionBudgetStatus>),
    /// Denied, temporarily or permanently.
    Denied(Box<Status>),
}

/// Whether the budget selects the pod. A missing selector matches no pods, an empty one matches all.
pub fn covers<'a>(budget: &PodDisruptionBudget, label: impl Fn(&str) -> Option<&'a str>) -> bool {
    selector(budget).is_some_and(|selector| selector.matches(label))
}

/// The budget's pod selector. `None` matches no pods.
pub fn selector(budget: &PodDisruptionBudget) -> Option<Selector> {
    Selector::from_label_selector(budget.spec.as_ref()?.selector.as_ref()?).ok()
}

/// Decides whether a pod may be evicted, given the budgets of its namespace.
pub fn check_eviction(pod: &Pod, budgets: &[&PodDisruptionBudget], now: Timestamp) -> EvictionDecision {
    if is_terminal(pod) || pod.phase() == "Pending" || pod.metadata.deletion_timestamp.is_some() {
        return EvictionDecision::Allowed;
    }

    let labels = pod.metadata.labels.as_ref();
    let label = |key: &str| labels?.get(key).map(String::as_str);
    let mut covering = budgets.iter().enumerate().filter(|(_, budget)| covers(budget, label));
    let Some((index, budget)) = covering.next() else {
        return EvictionDecision::Allowed;
    };
    if covering.next().is_some() {
        let message =
            "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support.";
        return EvictionDecision::Denied(Box::new(Status::new(500, "", message)));
    }

    let current = budget.status.clone().unwrap_or_default();
    if !is_ready(pod) {
        let policy = budget.spec.as_ref().and_then(|spec| spec.unhealthy_pod_eviction_policy.as_deref());
        let healthy = current.current_healthy.unwrap_or(0);
        let desired = current.desired_healthy.unwrap_or(0);
        if policy == Some("AlwaysAllow") || healthy >= desired && desired > 0 {
            return EvictionDecision::AllowedAtRevision;
        }
    }

    match check_and_decrement(budget, current, pod.metadata.name.as_deref().unwrap_or(""), now) {
        Ok(status) => EvictionDecision::ConsumesBudget(index, Box::new(status)),
        Err(error) => EvictionDecision::Denied(error),
    }
}

/// Consumes one disruption from the budget.
fn check_and_decrement(
    budget: &PodDisruptionBudget,
    mut status: PodDisruptionBudgetStatus,
    pod: &str,
    now: Timestamp,
) -> Result<PodDisruptionBudgetStatus, Box<Status>> {
    let name = budget.metadata.name.as_deref().unwrap_or("");
    if status.observed_generation.unwrap_or(0) < budget.metadata.generation.unwrap_or(0) {
        let cause = format!("The disruption budget {name} is still being processed by the server.");
        return Err(Box::new(too_many_requests(&cause, 10)));
    }

    let forbidden = |cause: &str| Box::new(Status::forbidden("policy", "poddisruptionbudget", name, cause));
    let allowed = status.disruptions_allowed.unwrap_or(0);
    if allowed < 0 {
        return Err(forbidden("pdb disruptions allowed is negative"));
    }
    if status.disrupted_pods.as_ref().is_some_and(|pods| pods.len() > MAX_DISRUPTED_PODS) {
        return Err(forbidden("DisruptedPods map too big - too many evictions not confirmed by PDB controller"));
    }
    if allowed == 0 {
        return Err(Box::new(too_many_requests(&exhausted_message(name, &status), 0)));
    }

    status.disruptions_allowed = Some(allowed - 1);
    if allowed == 1 {
        update_allowed_condition(&mut status, now);
    }
    status.disrupted_pods.get_or_insert_default().insert(pod.to_owned(), Time(now));

    Ok(status)
}

/// Explains why a budget allows no more disruptions.
fn exhausted_message(name: &str, status: &PodDisruptionBudgetStatus) -> String {
    let condition = status.conditions.iter().flatten().find(|condition| condition.type_ == DISRUPTION_ALLOWED);
    let condition = condition.filter(|condition| condition.status == "False" && !condition.message.is_empty());
    let desired = status.desired_healthy.unwrap_or(0);
    let healthy = status.current_healthy.unwrap_or(0);
    let prefix = format!("The disruption budget {name} does not allow evicting pods currently");

    match condition {
        Some(failed) if failed.reason == SYNC_FAILED => {
            format!("{prefix} because it failed sync: {}", failed.message)
        }
        _ if healthy <= desired => {
            format!("The disruption budget {name} needs {desired} healthy pods and has {healthy} currently")
        }
        Some(condition) => format!("{prefix} ({}): {}", condition.reason, condition.message),
        None => prefix,
    }
}

/// 429, with the cause that makes `kubectl drain` retry.
fn too_many_requests(cause: &str, retry_after_seconds: u32) -> Status {
    let message = "Cannot evict pod as it would violate the pod's disruption budget.";
    let mut details = json!({ "causes": [{ "reason": "DisruptionBudget", "message": cause }] });
    if retry_after_seconds > 0 {
        details["retryAfterSeconds"] = retry_after_seconds.into();
    }
    Status { details: Some(details), ..Status::new(429, "TooManyRequests", message) }
}

/// Updates the `DisruptionAllowed` condition from `disruptionsAllowed`.
pub fn update_allowed_condition(status: &mut PodDisruptionBudgetStatus, now: Timestamp) {
    let allowed = status.disruptions_allowed.unwrap_or(0) > 0;
    let (value, reason) = if allowed { ("True", "SufficientPods") } else { ("False", "InsufficientPods") };
    set_allowed_condition(status, value, reason, String::new(), now);
}

/// Sets the `DisruptionAllowed` condition, keeping `lastTransitionTime` if its status is unchanged.
pub fn set_allowed_condition(
    status: &mut PodDisruptionBudgetStatus,
    value: &str,
    reason: &str,
    message: String,
    now: Timestamp,
) {
    let condition = Condition {
        type_: DISRUPTION_ALLOWED.to_owned(),
        status: value.to_owned(),
        reason: reason.to_owned(),
        message,
        observed_generation: status.observed_generation,
        last_transition_time: Time(now),
    };
    raftsman_apimachinery::conditions::set(&mut status.conditions, condition);
}

#[cfg(test)]
mod tests;
