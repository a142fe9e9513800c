//! Conditions in statuses: each kind has a type of its own for them, and all mean the same.

use crate::value::At;
use k8s_openapi::api::apps::v1::{DeploymentCondition, ReplicaSetCondition};
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscalerCondition;
use k8s_openapi::api::batch::v1::JobCondition;
use k8s_openapi::api::core::v1::{NamespaceCondition, PodCondition, ReplicationControllerCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1 as meta;
use serde_json::Value;

const SINCE: &str = "lastTransitionTime";

/// What all of them have.
pub trait Condition {
    /// Its type.
    fn kind(&self) -> &str;
    /// `True`, `False` or `Unknown`.
    fn value(&self) -> &str;
    /// Takes from another the time since when it has its value, if that one says so.
    fn keep_since(&mut self, held: &Self);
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

            fn keep_since(&mut self, held: &Self) {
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

    fn keep_since(&mut self, held: &Self) {
        if held.has(SINCE) {
            crate::value::set(self, SINCE, held.at(SINCE).clone());
        }
    }
}

/// The condition of a type.
pub fn get<'a, C: Condition>(all: &'a Option<Vec<C>>, kind: &str) -> Option<&'a C> {
    all.iter().flatten().find(|condition| condition.kind() == kind)
}

/// Puts a condition in the place of the one of its type, or behind the others. One whose value stays keeps the time since when it
/// has it.
pub fn set<C: Condition>(all: &mut Option<Vec<C>>, mut new: C) {
    let all = all.get_or_insert_default();
    match all.iter_mut().find(|held| held.kind() == new.kind()) {
        Some(held) => {
            if held.value() == new.value() {
                new.keep_since(held);
            }
            *held = new;
        }
        None => all.push(new),
    }
}

/// The conditions of an object that is JSON, with these set.
pub fn with(object: &Value, new: impl IntoIterator<Item = Value>) -> Value {
    let mut all = Some(object.list("status.conditions").to_vec());
    new.into_iter().for_each(|new| set(&mut all, new));
    all.unwrap_or_default().into()
}

/// Takes the condition of a type away. No conditions are none at all.
pub fn remove<C: Condition>(all: &mut Option<Vec<C>>, kind: &str) {
    if let Some(conditions) = all {
        conditions.retain(|condition| condition.kind() != kind);
    }
    *all = all.take().filter(|conditions| !conditions.is_empty());
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use serde_json::json;

    #[test]
    fn a_condition_keeps_its_place_and_its_time_moves_with_its_value_only() {
        let one = |kind: &str, value: &str, reason: &str, year: u32| {
            let since = format!("{year}-01-01T00:00:00Z");
            json!({ "type": kind, "status": value, "reason": reason, "message": "", SINCE: since })
        };
        let held = json!([one("A", "True", "Old", 2020), one("B", "True", "Old", 2020)]);
        let new = [one("C", "True", "New", 2026), one("B", "False", "New", 2026), one("A", "True", "New", 2026)];
        let expected = json!([one("A", "True", "New", 2020), new[1], new[0]]);
        assert_eq!(with(&json!({ "status": { "conditions": held } }), new.clone()), expected);
        let mut typed: Option<Vec<meta::Condition>> = serde_json::from_value(held).unwrap();
        new.into_iter().for_each(|new| set(&mut typed, serde_json::from_value(new).unwrap()));
        assert_eq!(json!(typed), expected);
    }
}
