//! Finds what was changed in a copy on its member.
//!
//! A value that differs from the manifest is drift only if the hub's field manager has lost the field. Otherwise the
//! member's admission made the change, and would make it again.

use raftsman_apimachinery::value::At;
use serde_json::Value;

/// The field manager with which members apply manifests.
pub const FIELD_MANAGER: &str = "raftsman-federation";

/// The path of a field of the manifest that somebody has changed or removed.
pub(super) fn changed_field(manifest: &Value, live: &Value) -> Option<String> {
    let entry = live.list("metadata.managedFields").iter().find(|entry| entry.text("manager") == FIELD_MANAGER);
    let owned = entry.map_or(&Value::Null, |entry| entry.at("fieldsV1"));

    // A custom object may be stored in another version than the one that was applied.
    if manifest.at("apiVersion") != live.at("apiVersion") {
        return None;
    }

    difference(manifest, live, owned)
}

fn difference(wanted: &Value, live: &Value, owned: &Value) -> Option<String> {
    let is_owned_whole = owned.as_object().is_some_and(serde_json::Map::is_empty);
    if wanted == live || wanted.is_null() || is_owned_whole {
        return None;
    }

    match wanted {
        Value::Object(fields) => fields.iter().find_map(|(name, value)| {
            let rest = difference(value, &live[name], &owned[format!("f:{name}")])?;
            Some(format!(".{name}{rest}"))
        }),
        Value::Array(items) if items.is_empty() => None,
        Value::Array(items) if !owned.is_null() => items.iter().enumerate().find_map(|(index, item)| {
            let rest = item_difference(item, live.as_array().map_or(&[][..], Vec::as_slice), owned)?;
            Some(format!("[{index}]{rest}"))
        }),
        _ => Some(String::new()),
    }
}

/// Compares one item of a list that is merged by key or by value.
fn item_difference(wanted: &Value, live: &[Value], owned: &Value) -> Option<String> {
    if live.contains(wanted) || owned.get(format!("v:{wanted}")).is_some() {
        return None;
    }

    for (name, owned_item) in owned.as_object()? {
        let key = name.strip_prefix("k:").and_then(|key| serde_json::from_str(key).ok());
        let Some(Value::Object(key)) = key else { continue };
        // A part of the key, such as a port's protocol, may be a default.
        let has_key = |item: &Value| key.iter().all(|(field, value)| item.get(field).is_none_or(|own| own == value));

        if has_key(wanted) {
            return difference(wanted, live.iter().find(|item| has_key(item))?, owned_item);
        }
    }

    Some(String::new())
}

/// A field manager that has added content, which applying the manifest does not remove. Controllers may fill in
/// anything but a pod's spec.
pub(super) fn adding_manager(live: &Value) -> Option<&str> {
    let has_added = |entry: &&Value| {
        let fields = entry.at("fieldsV1");
        let mut spec_fields = fields.map("f:spec").into_iter().flat_map(|spec| spec.keys());
        let has_content = ["f:data", "f:binaryData"].iter().any(|name| fields.has(name))
            || spec_fields.any(|name| ![".", "f:replicas", "f:template"].contains(&name.as_str()));

        fields.has("f:spec.f:template.f:spec") || (has_content && entry.text("manager").starts_with("kubectl"))
    };

    let mut others = live.list("metadata.managedFields").iter().filter(|entry| entry.text("manager") != FIELD_MANAGER);
    others.find(has_added).map(|entry| entry.text("manager"))
}
