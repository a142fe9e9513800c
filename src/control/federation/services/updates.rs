//! Actions that bring an object or its status to a desired state, and none if it is there already.

use crate::membership::json_of;
use raftsman_apimachinery::value::{At, ensure, set};
use raftsman_apimachinery::{meta, time};
use raftsman_reconciler::{Action, ConditionStatus, Now, patch_difference};
use raftsman_state::Object;
use serde_json::{Value, json};

#[derive(Debug)]
pub struct Condition {
    kind: &'static str,
    status: ConditionStatus,
    reason: String,
    message: String,
}

impl Condition {
    pub fn new(kind: &'static str, status: ConditionStatus, reason: &str, message: impl Into<String>) -> Self {
        Self { kind, status, reason: reason.to_owned(), message: message.into() }
    }

    fn to_json(&self, object: &Value, now: &Now) -> Value {
        let status = self.status.as_str();
        let unchanged = meta::condition(object, self.kind).filter(|old| old.text("status") == status);
        let since = unchanged.map(|old| old.text("lastTransitionTime").to_owned());
        json!({
            "type": self.kind,
            "status": status,
            "reason": self.reason,
            "message": self.message,
            "observedGeneration": meta::generation(object),
            "lastTransitionTime": since.unwrap_or_else(|| time::format_seconds(now.time)),
        })
    }
}

/// Sets the status to `fields` and these conditions. Conditions of other types are kept.
pub fn update_status(object: &Object, mut fields: Value, conditions: &[Condition], now: &Now) -> Option<Action> {
    let current = json_of(object);
    let is_foreign = |old: &&Value| conditions.iter().all(|condition| condition.kind != old.text("type"));
    let foreign = current.list("status.conditions").iter().filter(is_foreign).cloned();
    let all: Vec<Value> = conditions.iter().map(|condition| condition.to_json(&current, now)).chain(foreign).collect();
    set(&mut fields, "conditions", all);
    let patch = patch_difference(current.at("status"), &fields)?;
    Some(Action::merge_status(object, json!({ "status": patch })))
}

/// Patches the fields at `paths` that differ from `desired`. An empty list or map equals an absent one.
pub fn update_fields(object: &Object, desired: &Value, paths: &[&str]) -> Option<Action> {
    let current = json_of(object);
    let mut patch = json!({});
    for &path in paths {
        let old = current.at(path);
        let new = desired.at(path);
        let Some(difference) = patch_difference(old, new).filter(|_| !(is_empty(old) && is_empty(new))) else {
            continue;
        };

        // Not `set`, which would drop the null that removes a field.
        let (parent, field) = path.rsplit_once('.').unwrap_or(("", path));
        if let Some(parent) = ensure(&mut patch, parent) {
            parent.insert(field.to_owned(), difference);
        }
    }

    (!is_empty(&patch)).then(|| Action::patch(object, patch))
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        _ => false,
    }
}
