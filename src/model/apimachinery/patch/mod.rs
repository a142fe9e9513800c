//! The three kinds of patches: JSON patch (RFC 6902), merge patch (RFC 7386), strategic merge patch.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/endpoints/handlers/patch.go`.

mod budget;
mod operation;
mod order;
mod strategic;

pub use strategic::strategic;

use crate::value::{MAX_DEPTH, depth_within};
use budget::{Budget, too_deep};
use serde_json::{Map, Value};

/// A patch could not be applied. `code` is the HTTP status that upstream returns.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct PatchError {
    /// 400 for a malformed patch, 413 for too many operations, 422 if the patch does not apply to the object.
    pub code: u16,
    pub message: String,
    test_failed: bool,
}

impl PatchError {
    /// Whether a `test` operation of a JSON patch found a different value.
    pub fn is_test_failure(&self) -> bool {
        self.test_failed
    }

    fn malformed(message: impl Into<String>) -> Self {
        Self { code: 400, message: message.into(), test_failed: false }
    }

    fn unprocessable(message: impl Into<String>) -> Self {
        Self { code: 422, message: message.into(), test_failed: false }
    }
}

/// Upstream's limit on the operations in one JSON patch.
const MAX_OPERATIONS: usize = 10_000;

/// Applies a JSON patch.
///
/// # Errors
///
/// 400 if the patch is not a list of operations; 413 if it has too many; 422 if an operation fails, copies too much or
/// nests too deeply.
pub fn json(object: &Value, patch: &Value) -> Result<Value, PatchError> {
    let operations = parse_operations(patch)?;
    if operations.len() > MAX_OPERATIONS {
        let count = operations.len();
        let message = format!("The allowed maximum operations in a JSON patch is {MAX_OPERATIONS}, got {count}");
        return Err(PatchError { code: 413, message, test_failed: false });
    }

    let mut patched = object.clone();
    let mut budget = Budget::new(object, patch);
    for (index, operation) in operations.into_iter().enumerate() {
        let Some(operation) = operation::parsed(&patched, operation)? else {
            continue;
        };
        budget.charge(&patched, &operation)?;
        // `patched` is a copy, so a failure midway needs no rollback.
        json_patch::patch_unsafe(&mut patched, std::slice::from_ref(&operation))
            .map_err(|error| operation::failed(index, &error))?;
    }

    Ok(patched)
}

/// Checks the structure of a JSON patch, failing with upstream's messages.
fn parse_operations(patch: &Value) -> Result<Vec<&Map<String, Value>>, PatchError> {
    let malformed =
        |detail: String| PatchError::malformed(format!("error decoding patch: json: cannot unmarshal {detail}"));
    let Value::Array(operations) = patch else {
        return Err(malformed(format!("{} into Go value of type []handlers.jsonPatchOp", go_type_name(patch))));
    };

    for operation in operations {
        let Value::Object(operation) = operation else {
            return Err(malformed(format!("{} into Go value of type handlers.jsonPatchOp", go_type_name(operation))));
        };
        for field in ["op", "path", "from"] {
            if let Some(value) = operation.get(field).filter(|value| !value.is_string() && !value.is_null()) {
                let value = go_type_name(value);
                return Err(malformed(format!("{value} into Go struct field jsonPatchOp.{field} of type string")));
            }
        }
    }

    Ok(operations.iter().filter_map(Value::as_object).collect())
}

/// The name of a JSON type in Go's unmarshal errors.
fn go_type_name(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "bool",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

/// A merge patch must be a JSON object.
fn as_patch_object(patch: &Value) -> Result<&Map<String, Value>, PatchError> {
    patch.as_object().ok_or_else(|| {
        let name = go_type_name(patch);
        PatchError::malformed(format!("json: cannot unmarshal {name} into Go value of type map[string]interface {{}}"))
    })
}

/// Applies a JSON merge patch: null removes, objects merge and all other values replace. Unlike RFC 7386,
/// Kubernetes also drops the null fields of objects inside lists.
///
/// # Errors
///
/// 400 if the patch is not an object; 422 if it nests too deeply.
pub fn merge(object: &Value, patch: &Value) -> Result<Value, PatchError> {
    as_patch_object(patch)?;
    check_depth(patch)?;

    let mut patched = object.clone();
    merge_value(&mut patched, patch);
    Ok(patched)
}

fn merge_value(target: &mut Value, patch: &Value) {
    match (&mut *target, patch) {
        (Value::Object(fields), Value::Object(changes)) => {
            for (name, change) in changes {
                if change.is_null() {
                    fields.remove(name);
                } else {
                    merge_value(fields.entry(name.as_str()).or_insert(Value::Null), change);
                }
            }
        }
        // Upstream keeps the null fields in a list that replaces an object.
        (Value::Object(_), _) => *target = patch.clone(),
        _ => *target = without_null_fields(patch),
    }
}

/// Drops null fields at every depth. Null list items remain.
fn without_null_fields(value: &Value) -> Value {
    match value {
        Value::Object(fields) => {
            let present = fields.iter().filter(|(_, field)| !field.is_null());
            Value::Object(present.map(|(name, field)| (name.clone(), without_null_fields(field))).collect())
        }
        Value::Array(items) => Value::Array(items.iter().map(without_null_fields).collect()),
        scalar => scalar.clone(),
    }
}

/// Checking the patch suffices: a merge result is no deeper than the patch or the object.
fn check_depth(patch: &Value) -> Result<(), PatchError> {
    depth_within(patch, MAX_DEPTH).map(drop).ok_or_else(too_deep)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn merge_patch_removes_by_null() {
        let object = json!({ "a": { "b": 1, "c": 2 }, "l": [1] });
        let patched = super::merge(&object, &json!({ "a": { "b": null, "d": 3 }, "l": [2, 3] })).unwrap();
        assert_eq!(patched, json!({ "a": { "c": 2, "d": 3 }, "l": [2, 3] }));
        assert_eq!(super::merge(&object, &json!([])).unwrap_err().code, 400);
    }

    #[test]
    fn merge_patch_drops_null_fields_inside_lists() {
        let list = json!([{ "limits": { "cpu": null } }, null, [{ "a": null }]]);
        let pruned = json!([{ "limits": {} }, null, [{}]]);
        let object = json!({ "list": [1], "object": { "a": 1 }, "untouched": list });
        let patch = json!({ "list": list, "object": list, "new": { "list": list, "a": null } });

        let expected = json!({ "list": pruned, "object": list, "untouched": list, "new": { "list": pruned } });
        assert_eq!(super::merge(&object, &patch).unwrap(), expected);
    }

    #[test]
    fn json_patch_is_all_or_nothing() {
        let object = json!({ "a": 1 });
        let good = json!([{ "op": "test", "path": "/a", "value": 1 }, { "op": "add", "path": "/b", "value": 2 }]);
        assert_eq!(super::json(&object, &good).unwrap(), json!({ "a": 1, "b": 2 }));
        let bad = json!([{ "op": "add", "path": "/b", "value": 2 }, { "op": "test", "path": "/a", "value": 9 }]);
        assert_eq!(super::json(&object, &bad).unwrap_err().code, 422);
        assert_eq!(super::json(&object, &json!({ "op": "add" })).unwrap_err().code, 400);
        assert_eq!(super::json(&object, &json!([{ "op": "dance", "path": "/a" }])).unwrap_err().code, 422);
        assert_eq!(super::json(&object, &json!([{ "op": "add", "path": 5 }])).unwrap_err().code, 400);
        assert_eq!(super::json(&object, &json!(["add"])).unwrap_err().code, 400);
    }

    #[test]
    fn json_patch_is_as_lenient_as_upstream() {
        let object = json!({ "spec": { "args": ["1", "2"] } });
        let patched = |op: &str, path: &str, value: serde_json::Value| {
            super::json(&object, &json!([{ "op": op, "path": path, "value": value }])).map(|mut new| new["spec"].take())
        };

        // `replace` sets a missing field, and a missing field tests as null.
        assert_eq!(patched("replace", "/spec/a~1b", json!(1)).unwrap(), json!({ "args": ["1", "2"], "a/b": 1 }));
        assert_eq!(patched("test", "/spec/mine", json!(null)).unwrap(), object["spec"]);

        // Negative indices count from the end.
        assert_eq!(patched("replace", "/spec/args/-1", json!("3")).unwrap(), json!({ "args": ["1", "3"] }));
        assert_eq!(patched("add", "/spec/args/-1", json!("3")).unwrap(), json!({ "args": ["1", "2", "3"] }));
        assert_eq!(patched("add", "/spec/args/-2", json!("3")).unwrap(), json!({ "args": ["1", "3", "2"] }));
        assert_eq!(patched("remove", "/spec/args/-2", json!(null)).unwrap(), json!({ "args": ["2"] }));

        for (op, path, value) in [
            ("replace", "/none/a", json!(1)),
            ("replace", "/spec/args/2", json!(1)),
            ("replace", "/spec/args/-3", json!(1)),
            ("remove", "/spec/none", json!(null)),
            ("test", "/spec/mine", json!(1)),
            ("test", "/none/mine", json!(null)),
        ] {
            assert_eq!(patched(op, path, value).unwrap_err().code, 422, "{op} {path}");
        }
    }

    #[test]
    fn json_patch_copies_a_missing_field_as_null() {
        let patch = json!([{ "op": "copy", "from": "/none", "path": "/a" }]);
        assert_eq!(super::json(&json!({ "a": 1 }), &patch).unwrap(), json!({ "a": null }));
    }

    #[test]
    fn json_patch_limits_copying_and_nesting() {
        let copy = |from: &str, path: &str| json!({ "op": "copy", "from": from, "path": path });

        // Each operation doubles the object, which would grow by a factor of 2^64.
        let doubling: Vec<_> = (0..64).map(|n| copy("", &format!("/x{n}"))).collect();
        let error = super::json(&json!({ "a": "b" }), &doubling.into()).unwrap_err();
        assert_eq!(error.code, 422);
        assert!(error.message.contains("copy and move"), "{error}");

        // Each operation adds one nesting level.
        let deepening: Vec<_> = (0..9_000).map(|_| copy("", "/a")).collect();
        let error = super::json(&json!({}), &deepening.into()).unwrap_err();
        assert_eq!(error.code, 422);

        let nested = || (0..100).fold(json!({}), |inner, _| json!({ "a": inner }));
        let stacking = json!([{ "op": "move", "from": "/y", "path": format!("/x{}", "/a".repeat(100)) }]);
        let error = super::json(&json!({ "x": nested(), "y": nested() }), &stacking).unwrap_err();
        assert!(error.code == 422 && error.message.contains("levels deep"), "{error}");

        // Ordinary patches are far below the limits.
        let some = json!([copy("/a", "/b"), { "op": "move", "from": "/b", "path": "/c" }]);
        assert_eq!(super::json(&json!({ "a": [1] }), &some).unwrap(), json!({ "a": [1], "c": [1] }));
    }

    #[test]
    fn json_patch_limits_list_shifting() {
        let removals = |index: usize| vec![json!({ "op": "remove", "path": format!("/l/{index}") }); 5000].into();
        let object = json!({ "l": vec![0; 30_000] });
        assert!(super::json(&object, &removals(0)).unwrap_err().message.contains("replace the whole list"));
        assert!(super::json(&object, &removals(24_000)).is_ok());
    }
}
