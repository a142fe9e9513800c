//! Accessors for the `metadata` of JSON objects.

use crate::value::At;
use serde_json::Value;

/// An owner reference (`metadata.ownerReferences[]`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnerRef<'a> {
    pub api_version: &'a str,
    pub kind: &'a str,
    pub name: &'a str,
    pub uid: &'a str,
    /// `controller: true`.
    pub controller: bool,
    /// `blockOwnerDeletion: true`.
    pub block_deletion: bool,
}

/// `metadata.name`, or empty.
pub fn name(object: &Value) -> &str {
    object.text("metadata.name")
}

/// `metadata.namespace`, or empty.
pub fn namespace(object: &Value) -> &str {
    object.text("metadata.namespace")
}

/// `metadata.uid`, or empty.
pub fn uid(object: &Value) -> &str {
    object.text("metadata.uid")
}

/// `metadata.generation`, or 0.
pub fn generation(object: &Value) -> i64 {
    object.int("metadata.generation").unwrap_or(0)
}

/// Labels as pairs, sorted by key.
pub fn labels(object: &Value) -> Vec<(&str, &str)> {
    let mut pairs: Vec<(&str, &str)> = object
        .map("metadata.labels")
        .into_iter()
        .flatten()
        .filter_map(|(key, value)| Some((key.as_str(), value.as_str()?)))
        .collect();
    pairs.sort_unstable();
    pairs
}

pub fn label<'a>(object: &'a Value, key: &str) -> Option<&'a str> {
    object.at("metadata.labels").get(key)?.as_str()
}

pub fn annotation<'a>(object: &'a Value, key: &str) -> Option<&'a str> {
    object.at("metadata.annotations").get(key)?.as_str()
}

pub fn owners(object: &Value) -> Vec<OwnerRef<'_>> {
    object
        .list("metadata.ownerReferences")
        .iter()
        .map(|owner| OwnerRef {
            api_version: owner.text("apiVersion"),
            kind: owner.text("kind"),
            name: owner.text("name"),
            uid: owner.text("uid"),
            controller: owner.flag("controller"),
            block_deletion: owner.flag("blockOwnerDeletion"),
        })
        .collect()
}

/// The owner reference with `controller: true`.
pub fn controller(object: &Value) -> Option<OwnerRef<'_>> {
    owners(object).into_iter().find(|owner| owner.controller)
}

/// `metadata.deletionTimestamp`, if it is being deleted.
pub fn deletion_timestamp(object: &Value) -> Option<&str> {
    object.at("metadata.deletionTimestamp").as_str()
}

pub fn is_deleting(object: &Value) -> bool {
    deletion_timestamp(object).is_some()
}

/// `metadata.finalizers`.
pub fn finalizers(object: &Value) -> Vec<&str> {
    object.list("metadata.finalizers").iter().filter_map(Value::as_str).collect()
}

/// Finds an entry of `status.conditions` by type.
pub fn condition<'a>(object: &'a Value, kind: &str) -> Option<&'a Value> {
    object.list("status.conditions").iter().find(|condition| condition.text("type") == kind)
}

pub fn condition_is_true(object: &Value, kind: &str) -> bool {
    condition(object, kind).is_some_and(|condition| condition.text("status") == "True")
}
