//! Computes JSON merge patches (RFC 7396) from two values.

use serde::Serialize;
use serde_json::{Map, Value};

/// The merge patch that turns `old` into `new`; `None` if they are equal. Lists are replaced as a whole.
pub fn diff(old: &Value, new: &Value) -> Option<Value> {
    match (old, new) {
        (Value::Object(old), Value::Object(new)) => {
            let mut patch = Map::new();
            for (key, value) in new {
                let changed = match old.get(key) {
                    Some(before) => diff(before, value),
                    None => Some(value.clone()),
                };
                patch.extend(changed.map(|changed| (key.clone(), changed)));
            }

            for key in old.keys().filter(|key| !new.contains_key(*key)) {
                patch.insert(key.clone(), Value::Null);
            }

            (!patch.is_empty()).then_some(Value::Object(patch))
        }
        _ if old == new => None,
        _ => Some(new.clone()),
    }
}

/// The merge patch between two typed values. They come from the same type, so both or neither can be written as JSON.
pub fn between<T: Serialize>(old: &T, new: &T) -> Option<Value> {
    diff(&serde_json::to_value(old).ok()?, &serde_json::to_value(new).ok()?)
}

/// The merge patch that turns status `old` into `new`, wrapped in a `status` field.
pub fn status<T: Serialize>(old: &Option<T>, new: &T) -> Option<Value> {
    let old = old.as_ref().map_or(Ok(Value::Object(Map::new())), serde_json::to_value).ok()?;
    let patch = diff(&old, &serde_json::to_value(new).ok()?)?;
    Some(Value::Object(Map::from_iter([("status".to_owned(), patch)])))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn removed_fields_are_null_and_equal_ones_absent() {
        let old = json!({"a": 1, "b": {"c": 1, "d": [1]}, "e": 2});
        let new = json!({"a": 1, "b": {"c": 2, "d": [1]}, "f": 3});
        assert_eq!(diff(&old, &new), Some(json!({"b": {"c": 2}, "e": null, "f": 3})));
        assert_eq!(diff(&old, &old), None);
    }
}
