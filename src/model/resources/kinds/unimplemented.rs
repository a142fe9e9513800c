//! Warnings for fields that pass validation but that raftsman does not implement.

use raftsman_apimachinery::value::At;
use serde_json::Value;

/// A field path, a predicate that tells whether the value requests the feature, and a description of what happens
/// instead.
pub type UnimplementedField = (&'static str, fn(&Value) -> bool, &'static str);

/// Formats the warning for the field at `path`.
pub fn unimplemented_warning(path: &str, instead: &str) -> String {
    format!("{path}: accepted but not implemented: {instead}")
}

/// Appends the warnings for the fields of `value`, which is at `path` (empty for the object itself).
pub fn warn_unimplemented(value: &Value, path: &str, fields: &[UnimplementedField], warnings: &mut Vec<String>) {
    for (field, is_requested, instead) in fields {
        if is_requested(value.at(field)) {
            let path = if path.is_empty() { (*field).to_owned() } else { format!("{path}.{field}") };
            warnings.push(unimplemented_warning(&path, instead));
        }
    }
}

/// Whether the value is neither null, an empty string nor an empty list.
pub fn is_set(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        _ => true,
    }
}

/// Whether the value is a non-empty string other than `default`.
pub fn is_other_than(value: &Value, default: &str) -> bool {
    value.as_str().is_some_and(|text| !text.is_empty() && text != default)
}
