//! What PodDisruptionBudgets allow: whether a pod may be evicted, and what then becomes of its budget. Pure, for the eviction
//! subresource, which asks, and for the controller that keeps the budgets' status.

use crate::pod::{PodState, is_ready, is_terminal};
use crate::selector::Selector;
use crate::status::Status;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use serde_json::json;

/// The condition of a budget's status.
pub const ALLOWED: &str = "DisruptionAllowed";
/// Its reason while the budget's controller cannot tell how many pods there should be.
pub const SYNC_FAILED: &str = "SyncFailed";
/// A pod that was to be evicted and is still there after this time counts as healthy again.
pub const GONE_WITHIN: SignedDuration = SignedDuration::from_mins(2);
/// Evictions at most of which the controller has not taken note.
const UNNOTED_MOST: usize = 2000;

/// The verdict on an eviction.
#[derive(Debug, Clone, PartialEq)]
pub enum Verdict {
    /// No budget has a say.
    Free,
    /// The pod serves nobody, so that its budget loses nothing: it may go as it was seen, at this revision and at no other.
    AsSeen,
    /// The budget at this place of the list pays: this becomes of its status. It is to be written before the pod goes, and only if
    /// the budget is still as it was seen; otherwise ask again.
    Pays(usize, Box<PodDisruptionBudgetStatus>),
    /// Not now, or not at all.
    Refused(Box<Status>),
}

/// The budget selects the pod. One without a selector selects none, one with an empty selector all.
pub fn covers<'a>(budget: &PodDisruptionBudget, label: impl Fn(&str) -> Option<&'a str>) -> bool {
    selector(budget).is_some_and(|selector| selector.matches(label))
}

/// What a budget selects pods by; `None`: it covers none.
pub fn selector(budget: &PodDisruptionBudget) -> Option<Selector> {
    Selector::from_label_selector(budget.spec.as_ref()?.selector.as_ref()?).ok()
}

/// Judges the eviction of a pod, given the budgets of its namespace.
pub fn judge(pod: &Pod, budgets: &[&PodDisruptionBudget], now: Timestamp) -> Verdict {
    if is_terminal(pod) || pod.phase() == "Pending" || pod.metadata.deletion_timestamp.is_some() {
        return Verdict::Free;
    }
    let labels = pod.metadata.labels.as_ref();
    let label = |key: &str| labels?.get(key).map(String::as_str);
    let mut covering = budgets.iter().enumerate().filter(|(_, budget)| covers(budget, label));
    let Some((place, budget)) = covering.next() else {
        return Verdict::Free;
    };
    if covering.next().is_some() {
        let message =
            "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support.";
        return Verdict::Refused(Box::new(Status::new(500, "", message)));
    }
    let held = budget.status.clone().unwrap_or_default();
    if !is_ready(pod) {
        let policy = budget.spec.as_ref().and_then(|spec| spec.unhealthy_pod_eviction_policy.as_deref());
        let (healthy, desired) = (held.current_healthy.unwrap_or(0), held.desired_healthy.unwrap_or(0));
        if policy == Some("AlwaysAllow") || healthy >= desired && desired > 0 {
            return Verdict::AsSeen;
        }
    }
    match pay(budget, held, pod.metadata.name.as_deref().unwrap_or(""), now) {
        Ok(status) => Verdict::Pays(place, Box::new(status)),
        Err(refusal) => Verdict::Refused(refusal),
    }
}

/// Takes one disruption from the budget.
fn pay(
    budget: &PodDisruptionBudget,
    mut status: PodDisruptionBudgetStatus,
    pod: &str,
    now: Timestamp,
) -> Result<PodDisruptionBudgetStatus, Box<Status>> {
    let name = budget.metadata.name.as_deref().unwrap_or("");
    if status.observed_generation.unwrap_or(0) < budget.metadata.generation.unwrap_or(0) {
        let why = format!("The disruption budget {name} is still being processed by the server.");
        return Err(Box::new(not_now(&why, 10)));
    }
    let forbidden = |why: &str| Box::new(Status::forbidden("policy", "poddisruptionbudget", name, why));
    let allowed = status.disruptions_allowed.unwrap_or(0);
    if allowed < 0 {
        return Err(forbidden("pdb disruptions allowed is negative"));
    }
    if status.disrupted_pods.as_ref().is_some_and(|pods| pods.len() > UNNOTED_MOST) {
        return Err(forbidden("DisruptedPods map too big - too many evictions not confirmed by PDB controller"));
    }
    if allowed == 0 {
        return Err(Box::new(not_now(&exhausted(name, &status), 0)));
    }
    status.disruptions_allowed = Some(allowed - 1);
    if allowed == 1 {
        tell(&mut status, now);
    }
    status.disrupted_pods.get_or_insert_default().insert(pod.to_owned(), Time(now));
    Ok(status)
}

/// Why a budget has nothing left.
fn exhausted(name: &str, status: &PodDisruptionBudgetStatus) -> String {
    let condition = status.conditions.iter().flatten().find(|condition| condition.type_ == ALLOWED);
    let condition = condition.filter(|condition| condition.status == "False" && !condition.message.is_empty());
    let (desired, healthy) = (status.desired_healthy.unwrap_or(0), status.current_healthy.unwrap_or(0));
    let not_now = format!("The disruption budget {name} does not allow evicting pods currently");
    match condition {
        Some(failed) if failed.reason == SYNC_FAILED => {
            format!("{not_now} because it failed sync: {}", failed.message)
        }
        _ if healthy <= desired => {
            format!("The disruption budget {name} needs {desired} healthy pods and has {healthy} currently")
        }
        Some(condition) => format!("{not_now} ({}): {}", condition.reason, condition.message),
        None => not_now,
    }
}

/// 429, with the cause by which `kubectl drain` knows that it should come back.
fn not_now(why: &str, seconds: u32) -> Status {
    let message = "Cannot evict pod as it would violate the pod's disruption budget.";
    let mut details = json!({ "causes": [{ "reason": "DisruptionBudget", "message": why }] });
    if seconds > 0 {
        details["retryAfterSeconds"] = seconds.into();
    }
    Status { details: Some(details), ..Status::new(429, "TooManyRequests", message) }
}

/// Says by the condition whether disruptions are allowed.
pub fn tell(status: &mut PodDisruptionBudgetStatus, now: Timestamp) {
    let allowed = status.disruptions_allowed.unwrap_or(0) > 0;
    let (value, reason) = if allowed { ("True", "SufficientPods") } else { ("False", "InsufficientPods") };
    set(status, value, reason, String::new(), now);
}

/// Sets the condition. It keeps the time since when it has its status.
pub fn set(status: &mut PodDisruptionBudgetStatus, value: &str, reason: &str, message: String, now: Timestamp) {
    let condition = Condition {
        type_: ALLOWED.to_owned(),
        status: value.to_owned(),
        reason: reason.to_owned(),
        message,
        observed_generation: status.observed_generation,
        last_transition_time: Time(now),
    };
    crate::conditions::set(&mut status.conditions, condition);
}

#[cfg(test)]
#[path = "disruption_tests.rs"]
mod tests;
