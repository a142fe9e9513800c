//! Status conditions: shared helpers for the per-kind condition types.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apimachinery/pkg/api/meta/conditions.go`.

use crate::value::At;
use k8s_openapi::api::apps::v1::{DeploymentCondition, ReplicaSetCondition};
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscalerCondition;
use k8s_openapi::api::batch::v1::JobCondition;
use k8s_openapi::api::core::v1::{NamespaceCondition, PodCondition, ReplicationControllerCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1 as meta;
use serde_json::Value;

const LAST_TRANSITION_TIME: &str = "lastTransitionTime";

/// Common interface of all condition types.
pub trait Condition {
    /// The `type` field.
    fn kind(&self) -> &str;
    /// `True`, `False` or `Unknown`.
    fn value(&self) -> &str;
    /// Copies `lastTransitionTime` from `existing`, if it is set.
    fn keep_transition_time(&mut self, existing: &Self);
}

macro_rules! conditions {
    ($($type:ty,)*) => {
        $(impl Condition for $type {
            fn kind(&self) -> &str {
                &self.type_
            }

            fn value(&self) -> &str {
                &self.status
            }

            fn keep_transition_time(&mut self, held: &Self) {
                if let Some(since) = Option::<meta::Time>::from(held.last_transition_time.clone()) {
                    self.last_transition_time = since.into();
                }
            }
        })*
    };
}

conditions! {
    DeploymentCondition,
    HorizontalPodAutoscalerCondition,
    JobCondition,
    meta::Condition,
    NamespaceCondition,
    PodCondition,
    ReplicaSetCondition,
    ReplicationControllerCondition,
}

impl Condition for Value {
    fn kind(&self) -> &str {
        self.text("type")
    }

    fn value(&self) -> &str {
        self.text("status")
    }

    fn keep_transition_time(&mut self, existing: &Self) {
        if existing.has(LAST_TRANSITION_TIME) {
            crate::value::set(self, LAST_TRANSITION_TIME, existing.at(LAST_TRANSITION_TIME).clone());
        }
    }
}

/// Finds a condition by type.
pub fn get<'a, C: Condition>(all: &'a Option<Vec<C>>, kind: &str) -> Option<&'a C> {
    all.iter().flatten().find(|condition| condition.kind() == kind)
}

/// Replaces the condition of the same type, or appends it. Keeps `lastTransitionTime` if the status is unchanged.
pub fn set<C: Condition>(all: &mut Option<Vec<C>>, mut new: C) {
    let all = all.get_or_insert_default();
    match all.iter_mut().find(|existing| existing.kind() == new.kind()) {
        Some(existing) => {
            if existing.value() == new.value() {
                new.keep_transition_time(existing);
            }
            *existing = new;
        }
        None => all.push(new),
    }
}

/// Returns the conditions of a JSON object with `new` applied.
pub fn with(object: &Value, new: impl IntoIterator<Item = Value>) -> Value {
    let mut all = Some(object.list("status.conditions").to_vec());
    new.into_iter().for_each(|new| set(&mut all, new));
    all.unwrap_or_default().into()
}

/// Removes a condition by type. An empty list becomes `None`.
pub fn remove<C: Condition>(all: &mut Option<Vec<C>>, kind: &str) {
    if let Some(conditions) = all {
        conditions.retain(|condition| condition.kind() != kind);
    }
    *all = all.take().filter(|conditions| !conditions.is_empty());
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn set_keeps_order_and_updates_time_only_on_status_change() {
        let condition = |kind: &str, value: &str, reason: &str, year: u32| {
            let since = format!("{year}-01-01T00:00:00Z");
            json!({ "type": kind, "status": value, "reason": reason, "message": "", LAST_TRANSITION_TIME: since })
        };

        let existing = json!([condition("A", "True", "Old", 2020), condition("B", "True", "Old", 2020)]);
        let new = [
            condition("C", "True", "New", 2026),
            condition("B", "False", "New", 2026),
            condition("A", "True", "New", 2026),
        ];

        let expected = json!([condition("A", "True", "New", 2020), new[1], new[0]]);
        assert_eq!(with(&json!({ "status": { "conditions": existing } }), new.clone()), expected);

        let mut typed: Option<Vec<meta::Condition>> = serde_json::from_value(existing).unwrap();
        new.into_iter().for_each(|new| set(&mut typed, serde_json::from_value(new).unwrap()));
        assert_eq!(json!(typed), expected);
    }
}
