//! API errors (`meta/v1 Status`), with upstream's wording.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apimachinery/pkg/api/errors/errors.go`.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// Maximum number of causes in one response.
const MAX_CAUSES: usize = 1000;

/// One cause of an error (`StatusCause`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cause {
    /// `FieldValueRequired`, `FieldValueInvalid`, `FieldValueNotSupported`, `FieldValueForbidden`,
    /// `FieldValueDuplicate`, `FieldValueTypeInvalid`, …
    pub reason: String,
    /// Description in upstream's wording: `Invalid value: "x": must be …`, `Required value: …`.
    pub message: String,
    /// JSON path: `spec.containers[0].image`.
    pub field: String,
}

/// An error response.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[error("{message}")]
pub struct Status {
    /// HTTP status code.
    pub code: u16,
    /// Machine-readable reason: `NotFound`, `AlreadyExists`, `Conflict`, `Invalid`, …; empty if upstream gives none.
    pub reason: &'static str,
    /// Human-readable description.
    pub message: String,
    /// `details`, if any: name, group, kind, uid, causes, retryAfterSeconds.
    pub details: Option<Value>,
}

fn details(group: &str, resource: &str, name: &str) -> Option<Value> {
    let texts = [("name", name), ("group", group), ("kind", resource)].into_iter();
    Some(
        texts.filter(|(_, text)| !text.is_empty()).map(|(field, text)| (field.to_owned(), Value::from(text))).collect(),
    )
}

fn qualified(group: &str, resource: &str) -> String {
    if group.is_empty() { resource.to_owned() } else { format!("{resource}.{group}") }
}

impl Status {
    /// An error without details.
    pub fn new(code: u16, reason: &'static str, message: impl Into<String>) -> Self {
        Self { code, reason, message: message.into(), details: None }
    }

    /// 404: `pods "x" not found`.
    pub fn not_found(group: &str, resource: &str, name: &str) -> Self {
        let message = format!("{} \"{name}\" not found", qualified(group, resource));
        Self { details: details(group, resource, name), ..Self::new(404, "NotFound", message) }
    }

    /// 409: `pods "x" already exists`.
    pub fn already_exists(group: &str, resource: &str, name: &str) -> Self {
        let message = format!("{} \"{name}\" already exists", qualified(group, resource));
        Self { details: details(group, resource, name), ..Self::new(409, "AlreadyExists", message) }
    }

    /// 409: `Operation cannot be fulfilled on pods "x": DETAIL`.
    pub fn conflict(group: &str, resource: &str, name: &str, detail: &str) -> Self {
        let message = format!("Operation cannot be fulfilled on {} \"{name}\": {detail}", qualified(group, resource));
        Self { details: details(group, resource, name), ..Self::new(409, "Conflict", message) }
    }

    /// 403: `pods "x" is forbidden: DETAIL`.
    pub fn forbidden(group: &str, resource: &str, name: &str, detail: &str) -> Self {
        let message = format!("{} \"{name}\" is forbidden: {detail}", qualified(group, resource));
        Self { details: details(group, resource, name), ..Self::new(403, "Forbidden", message) }
    }

    /// 400.
    pub fn bad_request(message: impl Into<String>) -> Self {
        Self::new(400, "BadRequest", message)
    }

    /// 410: the revision is compacted.
    pub fn expired(message: impl Into<String>) -> Self {
        Self::new(410, "Expired", message)
    }

    /// 500.
    pub fn internal(message: impl Into<String>) -> Self {
        Self::new(500, "InternalError", message)
    }

    /// 503 with `retryAfterSeconds`.
    pub fn unavailable(message: impl Into<String>) -> Self {
        Self { details: Some(json!({ "retryAfterSeconds": 1 })), ..Self::new(503, "ServiceUnavailable", message) }
    }

    /// 422: `Pod "x" is invalid: spec.y: Required value`.
    pub fn invalid(group: &str, kind: &str, name: &str, mut causes: Vec<Cause>) -> Self {
        causes.truncate(MAX_CAUSES);
        let texts: Vec<String> = causes.iter().map(|c| format!("{}: {}", c.field, c.message)).collect();
        let listed = if texts.len() == 1 { texts.concat() } else { format!("[{}]", texts.join(", ")) };
        let message = format!("{} \"{name}\" is invalid: {listed}", qualified(group, kind));
        let mut details = details(group, kind, name);
        if let Some(details) = &mut details {
            details["causes"] = serde_json::to_value(&causes).unwrap_or_default();
        }
        Self { details, ..Self::new(422, "Invalid", message) }
    }

    /// The wire representation.
    pub fn to_json(&self) -> Value {
        let mut status = json!({
            "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
            "message": self.message, "code": self.code,
        });
        if !self.reason.is_empty() {
            status["reason"] = self.reason.into();
        }
        // Always present: clients read it without checking for null.
        status["details"] = self.details.clone().unwrap_or_else(|| json!({}));
        status
    }
}
