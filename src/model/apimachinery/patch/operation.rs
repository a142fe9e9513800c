//! Normalizes JSON patch operations. Upstream's library is more lenient than RFC 6902.

use super::PatchError;
use json_patch::{PatchErrorKind, PatchOperation};
use serde_json::{Map, Value};

/// Upstream's message for any failed operation. The reason is appended.
const REJECTED: &str = "the server rejected our request due to an error in our request";

/// Converts an operation to strict RFC 6902 for this object. Returns `None` for a no-op.
///
/// Upstream lets `replace` set a missing field, `test` and `copy` read a missing field as null, and -1 address the last item
/// of a list.
///
/// # Errors
///
/// 422 if the operation is invalid, or tests a missing field for a value.
pub(super) fn parsed(object: &Value, operation: &Map<String, Value>) -> Result<Option<PatchOperation>, PatchError> {
    let mut operation = operation.clone();
    let kind = operation.get("op").and_then(Value::as_str).unwrap_or_default().to_owned();
    for field in ["from", "path"] {
        let adds = field == "path" && matches!(kind.as_str(), "add" | "copy" | "move");
        if let Some(Value::String(path)) = operation.get_mut(field) {
            *path = resolve_negative_indices(object, path, adds);
        }
    }

    let from = operation.get("from").and_then(Value::as_str).unwrap_or_default();
    if kind == "copy" && is_missing_field(object, from) {
        operation.insert("op".to_owned(), "add".into());
        operation.insert("value".to_owned(), Value::Null);
    }

    if matches!(kind.as_str(), "add" | "replace" | "test") {
        let value = operation.entry("value").or_insert(Value::Null).clone();
        let path = operation.get("path").and_then(Value::as_str).unwrap_or_default();
        if is_missing_field(object, path) {
            match kind.as_str() {
                "test" if value.is_null() => return Ok(None),
                "test" => return Err(failed_test(path)),
                "replace" => {
                    operation.insert("op".to_owned(), "add".into());
                }
                _ => {}
            }
        }
    }
    let parsed = serde_json::from_value(Value::Object(operation));
    parsed.map(Some).map_err(|error| PatchError::unprocessable(format!("{REJECTED}: {error}")))
}

fn failed_test(path: &str) -> PatchError {
    let message = format!("{REJECTED}: test failed at path '{path}': the field is not set");
    PatchError { test_failed: true, ..PatchError::unprocessable(message) }
}

fn is_missing_field(object: &Value, path: &str) -> bool {
    let parent = path.rsplit_once('/').and_then(|(parent, _)| object.pointer(parent));
    parent.is_some_and(Value::is_object) && object.pointer(path).is_none()
}

/// Rewrites negative list indices as absolute ones. With `adds`, the last index may point just past the end.
fn resolve_negative_indices(object: &Value, path: &str, adds: bool) -> String {
    let mut current = Some(object);
    let mut out = String::with_capacity(path.len());
    let mut steps = path.split('/').peekable();
    out.push_str(steps.next().unwrap_or_default());

    while let Some(step) = steps.next() {
        let mut step = step.to_owned();
        if let Some(Value::Array(items)) = current
            && let Some(back) = step.strip_prefix('-').and_then(|digits| digits.parse::<usize>().ok())
            && let Some(index) = (items.len() + usize::from(adds && steps.peek().is_none())).checked_sub(back)
        {
            step = index.to_string();
        }

        out.push('/');
        out.push_str(&step);
        current = current.and_then(|value| value.pointer(&format!("/{step}")));
    }

    out
}

/// Converts the error of the operation at `index`.
pub(super) fn failed(index: usize, error: &json_patch::PatchError) -> PatchError {
    let message = format!("{REJECTED}: operation '/{index}' failed at path '{}': {}", error.path, error.kind);
    PatchError { test_failed: matches!(error.kind, PatchErrorKind::TestFailed), ..PatchError::unprocessable(message) }
}
