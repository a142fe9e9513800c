//! The three kinds of patches: JSON patch (RFC 6902), merge patch (RFC 7386), strategic merge patch.

mod budget;
mod operation;
mod order;
mod strategic;

pub use strategic::strategic;

use crate::value::{DEEPEST, depth_within};
use budget::{Budget, too_deep};
use serde_json::{Map, Value};

/// A patch does not fit. `code` is the HTTP status that upstream answers with.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct PatchError {
    /// 400 for a patch that is none, 413 for one of too many operations, 422 for one that does not apply to this object.
    pub code: u16,
    /// What is wrong.
    pub message: String,
}

impl PatchError {
    fn malformed(message: impl Into<String>) -> Self {
        Self { code: 400, message: message.into() }
    }

    fn unfit(message: impl Into<String>) -> Self {
        Self { code: 422, message: message.into() }
    }
}

/// Most operations in one JSON patch, as upstream.
const OPERATIONS_MOST: usize = 10_000;

/// Applies a JSON patch.
///
/// # Errors
/// 400 if it is no list of operations, 413 if it has too many, 422 if one does not apply, or copies too much or nests too
/// deep.
pub fn json(object: &Value, patch: &Value) -> Result<Value, PatchError> {
    let operations = operations(patch)?;
    if operations.len() > OPERATIONS_MOST {
        let count = operations.len();
        let message = format!("The allowed maximum operations in a JSON patch is {OPERATIONS_MOST}, got {count}");
        return Err(PatchError { code: 413, message });
    }
    let mut patched = object.clone();
    let mut budget = Budget::new(object, patch);
    for (index, operation) in operations.into_iter().enumerate() {
        let Some(operation) = operation::read(&patched, operation)? else {
            continue;
        };
        budget.admit(&patched, &operation)?;
        // The object is a copy: a patch that fails half way leaves nothing to undo.
        json_patch::patch_unsafe(&mut patched, std::slice::from_ref(&operation))
            .map_err(|error| operation::refused(index, &error))?;
    }
    Ok(patched)
}

/// The operations of a patch, in upstream's words if it is none.
fn operations(patch: &Value) -> Result<Vec<&Map<String, Value>>, PatchError> {
    let malformed =
        |what: String| PatchError::malformed(format!("error decoding patch: json: cannot unmarshal {what}"));
    let Value::Array(operations) = patch else {
        return Err(malformed(format!("{} into Go value of type []handlers.jsonPatchOp", go_name(patch))));
    };
    for operation in operations {
        let Value::Object(operation) = operation else {
            return Err(malformed(format!("{} into Go value of type handlers.jsonPatchOp", go_name(operation))));
        };
        for field in ["op", "path", "from"] {
            if let Some(value) = operation.get(field).filter(|value| !value.is_string() && !value.is_null()) {
                let value = go_name(value);
                return Err(malformed(format!("{value} into Go struct field jsonPatchOp.{field} of type string")));
            }
        }
    }
    Ok(operations.iter().filter_map(Value::as_object).collect())
}

/// How upstream's errors name a value of JSON.
fn go_name(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "bool",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

/// The fields of a patch that merges.
fn fields(patch: &Value) -> Result<&Map<String, Value>, PatchError> {
    patch.as_object().ok_or_else(|| {
        let name = go_name(patch);
        PatchError::malformed(format!("json: cannot unmarshal {name} into Go value of type map[string]interface {{}}"))
    })
}

/// Applies a merge patch: null removes, objects merge, everything else replaces.
///
/// # Errors
/// 400 if it is no object, 422 if it nests too deep.
pub fn merge(object: &Value, patch: &Value) -> Result<Value, PatchError> {
    fields(patch)?;
    shallow(patch)?;
    let mut patched = object.clone();
    json_patch::merge(&mut patched, patch);
    Ok(patched)
}

/// A patch that merges makes nothing deeper than itself or the object.
fn shallow(patch: &Value) -> Result<(), PatchError> {
    depth_within(patch, DEEPEST).map(drop).ok_or_else(too_deep)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use serde_json::json;

    #[test]
    fn merge_patch_removes_by_null() {
        let object = json!({ "a": { "b": 1, "c": 2 }, "l": [1] });
        let patched = super::merge(&object, &json!({ "a": { "b": null, "d": 3 }, "l": [2, 3] })).unwrap();
        assert_eq!(patched, json!({ "a": { "c": 2, "d": 3 }, "l": [2, 3] }));
        assert_eq!(super::merge(&object, &json!([])).unwrap_err().code, 400);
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
    fn json_patches_may_ask_for_what_upstream_lets_them_ask() {
        let object = json!({ "spec": { "args": ["1", "2"] } });
        let patched = |op: &str, path: &str, value: serde_json::Value| {
            super::json(&object, &json!([{ "op": op, "path": path, "value": value }])).map(|mut new| new["spec"].take())
        };
        // A field that is not there is set, and nothing is null.
        assert_eq!(patched("replace", "/spec/a~1b", json!(1)).unwrap(), json!({ "args": ["1", "2"], "a/b": 1 }));
        assert_eq!(patched("test", "/spec/mine", json!(null)).unwrap(), object["spec"]);
        // Lists are counted from their end, too.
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
    fn json_patches_copy_and_nest_no_more_than_they_may() {
        let copy = |from: &str, path: &str| json!({ "op": "copy", "from": from, "path": path });
        // Each doubles the object: without a limit it would be 2 to the power of 64.
        let doubling: Vec<_> = (0..64).map(|n| copy("", &format!("/x{n}"))).collect();
        let refused = super::json(&json!({ "a": "b" }), &doubling.into()).unwrap_err();
        assert_eq!(refused.code, 422);
        assert!(refused.message.contains("copy and move"), "{refused}");
        // Each makes it one level deeper.
        let deepening: Vec<_> = (0..9_000).map(|_| copy("", "/a")).collect();
        let refused = super::json(&json!({}), &deepening.into()).unwrap_err();
        assert_eq!(refused.code, 422);
        let nested = || (0..100).fold(json!({}), |inner, _| json!({ "a": inner }));
        let tower = json!([{ "op": "move", "from": "/y", "path": format!("/x{}", "/a".repeat(100)) }]);
        let refused = super::json(&json!({ "x": nested(), "y": nested() }), &tower).unwrap_err();
        assert!(refused.code == 422 && refused.message.contains("levels deep"), "{refused}");
        // What people write is far from it.
        let some = json!([copy("/a", "/b"), { "op": "move", "from": "/b", "path": "/c" }]);
        assert_eq!(super::json(&json!({ "a": [1] }), &some).unwrap(), json!({ "a": [1], "c": [1] }));
    }

    #[test]
    fn merging_patches_nest_no_deeper_than_what_is_read() {
        let deep = (0..200).fold(json!({}), |inner, _| json!({ "a": inner }));
        assert_eq!(super::merge(&json!({}), &deep).unwrap_err().code, 422);
        let (definitions, any) = (crate::registry::definitions(), crate::schema::Shape::Any);
        assert_eq!(super::strategic(definitions, &any, &json!({}), &deep).unwrap_err().code, 422);
    }

    #[test]
    fn json_patches_do_not_shift_long_lists_without_limit() {
        let removals = |index: usize| vec![json!({ "op": "remove", "path": format!("/l/{index}") }); 5000].into();
        let object = json!({ "l": vec![0; 30_000] });
        assert!(super::json(&object, &removals(0)).unwrap_err().message.contains("replace the whole list"));
        assert!(super::json(&object, &removals(24_000)).is_ok());
    }

    /// A linear search for each item would take hours here.
    #[test]
    fn strategic_patches_merge_long_lists() {
        let names: Vec<String> = (0..40_000).map(|number| format!("a/{number}")).collect();
        let owners: Vec<_> = names.iter().map(|name| json!({ "uid": name })).collect();
        let object = json!({ "metadata": { "finalizers": names, "ownerReferences": owners } });
        let shape = crate::registry::shape(crate::registry::by_resource("", "v1", "pods").unwrap().info());
        assert!(super::strategic(crate::registry::definitions(), shape, &object, &object).unwrap() == object);
    }
}
