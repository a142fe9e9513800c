//! Interprets the response to a retried write whose first attempt got no response.
//!
//! The first attempt may have been applied, so the retry can fail because of it:
//! - DELETE: 404 is success. With a UID precondition, 409 is success if another object now has the name.
//! - PUT, or a merge patch with a resource version: 409 is success if the object matches what was sent. Otherwise
//!   another client changed it before or after the first attempt, and the outcome is unknown. Reporting a conflict
//!   would make the caller apply its change again, possibly twice.

use crate::connect::error::ConnectError;
use crate::connect::masters::{LostAttempt, Masters, ServedBy};
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::request::Parts;
use http::{HeaderValue, Method, Response, StatusCode};
use kube::client::Body;
use serde_json::{Value, json};
use tower::BoxError;

impl Masters {
    /// Builds the error for a write that was sent but got no response.
    pub(super) fn outcome_unknown(&self, parts: &Parts, lost: LostAttempt) -> BoxError {
        let server = self.name(lost.master);
        let method = parts.method.to_string();
        let path = parts.uri.path().to_owned();

        Box::new(ConnectError::OutcomeUnknown { server, method, path, reason: lost.reason })
    }

    /// Resolves the response to a request that an earlier attempt may already have applied.
    pub(super) async fn resolve_retry(
        &self,
        response: Response<Body>,
        lost: LostAttempt,
        parts: &Parts,
        body: &Bytes,
    ) -> Result<Response<Body>, BoxError> {
        let content_type =
            parts.headers.get(CONTENT_TYPE).and_then(|content_type| content_type.to_str().ok()).unwrap_or_default();
        let served = response.extensions().get::<ServedBy>().copied().unwrap_or(ServedBy(lost.master));

        let response_body = match classify(&parts.method, content_type, response.status()) {
            RetryAction::PassThrough => return Ok(response),
            RetryAction::Succeed => success(),
            RetryAction::CompareObject => {
                let path = parts.uri.path();
                let sent: Value = serde_json::from_slice(body).unwrap_or_default();
                match self.get_from(served.0, path).await {
                    Ok((404, _)) if parts.method == Method::DELETE => success(),
                    Ok((200, bytes)) => match serde_json::from_slice::<Value>(&bytes) {
                        Ok(stored) if parts.method == Method::DELETE && is_different_uid(&sent, &stored) => success(),
                        Ok(stored)
                            if parts.method != Method::DELETE
                                && matches_sent(path, &sent, &stored, content_type.contains("strategic")) =>
                        {
                            stored
                        }
                        _ => return Err(self.outcome_unknown(parts, lost)),
                    },
                    _ => return Err(self.outcome_unknown(parts, lost)),
                }
            }
        };

        let mut done = Response::new(Body::from(response_body.to_string().into_bytes()));
        done.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        done.extensions_mut().insert(served);
        Ok(done)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RetryAction {
    /// Return the response unchanged.
    PassThrough,
    /// The requested state holds.
    Succeed,
    /// Read the object: success if it is as requested (or deleted), otherwise the outcome is unknown.
    CompareObject,
}

/// Classifies the response to a retried write.
fn classify(method: &Method, content_type: &str, status: StatusCode) -> RetryAction {
    match (method, status) {
        (&Method::DELETE, StatusCode::NOT_FOUND) => RetryAction::Succeed,
        // A precondition failed, either because of the first attempt or because it never held.
        (&Method::DELETE, StatusCode::CONFLICT) => RetryAction::CompareObject,
        (&Method::PUT, StatusCode::CONFLICT) => RetryAction::CompareObject,
        // Server-side apply conflicts with other owners, never with itself.
        (&Method::PATCH, StatusCode::CONFLICT) if content_type.contains("merge-patch") => RetryAction::CompareObject,
        _ => RetryAction::PassThrough,
    }
}

fn success() -> Value {
    json!({"kind": "Status", "apiVersion": "v1", "status": "Success", "code": 200})
}

/// Whether `stored` is a different object than the UID precondition in the DeleteOptions names.
fn is_different_uid(options: &Value, stored: &Value) -> bool {
    let expected = options["preconditions"]["uid"].as_str();
    let actual = stored["metadata"]["uid"].as_str();
    expected.is_some() && actual.is_some() && expected != actual
}

/// Whether `stored` reflects the write `sent`. With `strategic`, lists were merged and may have extra items.
fn matches_sent(path: &str, sent: &Value, stored: &Value, strategic: bool) -> bool {
    // A write to the status subresource changes only the status; other writes leave it alone.
    let status = path.ends_with("/status");
    let (Some(expected), true) = (sent.as_object(), stored.is_object()) else { return false };

    expected.iter().all(|(field, value)| match field.as_str() {
        "metadata" => value.as_object().into_iter().flatten().all(|(name, value)| {
            matches!(
                name.as_str(),
                "resourceVersion" | "managedFields" | "generation" | "creationTimestamp" | "selfLink"
            ) || is_subset(value, &stored["metadata"][name], strategic)
        }),
        "status" if !status => true,
        "apiVersion" | "kind" => true,
        _ if status && field != "status" => true,
        _ => is_subset(value, &stored[field], strategic),
    })
}

/// Whether `actual` contains everything in `expected`. The server may have added fields.
fn is_subset(expected: &Value, actual: &Value, strategic: bool) -> bool {
    match (expected, actual) {
        (Value::Object(expected), actual) => expected.iter().all(|(field, value)| {
            // Directives such as `$patch` describe removals, which cannot be verified.
            !field.starts_with('$') && is_subset(value, actual.get(field).unwrap_or(&Value::Null), strategic)
        }),
        (Value::Array(expected), Value::Array(actual)) if strategic => {
            expected.iter().all(|item| actual.iter().any(|other| is_subset(item, other, strategic)))
        }
        (Value::Array(expected), Value::Array(actual)) => {
            expected.len() == actual.len()
                && expected.iter().zip(actual).all(|(item, other)| is_subset(item, other, strategic))
        }
        (expected, actual) => expected == actual,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reinterprets_only_errors_that_first_attempt_could_cause() {
        let classify_code = |method: Method, content_type: &str, code: u16| {
            classify(&method, content_type, StatusCode::from_u16(code).unwrap_or_default())
        };
        let json = "application/json";

        assert_eq!(classify_code(Method::DELETE, json, 404), RetryAction::Succeed);
        assert_eq!(classify_code(Method::DELETE, json, 409), RetryAction::CompareObject);
        assert_eq!(classify_code(Method::DELETE, json, 403), RetryAction::PassThrough);
        assert_eq!(classify_code(Method::PUT, json, 409), RetryAction::CompareObject);
        assert_eq!(classify_code(Method::PUT, json, 404), RetryAction::PassThrough);
        assert_eq!(classify_code(Method::PATCH, "application/merge-patch+json", 409), RetryAction::CompareObject);
        assert_eq!(classify_code(Method::PATCH, "application/apply-patch+yaml", 409), RetryAction::PassThrough);
        assert_eq!(classify_code(Method::GET, json, 404), RetryAction::PassThrough);
    }

    #[test]
    fn matches_sent_ignores_server_added_fields() {
        let sent = json!({
            "kind": "Pod", "metadata": {"name": "a", "resourceVersion": "5", "labels": {"x": "y"}},
            "spec": {"containers": [{"name": "c", "image": "i"}], "nodeName": null}, "status": {"phase": "Pending"},
        });
        let mut stored = json!({
            "metadata": {"name": "a", "resourceVersion": "9", "uid": "u", "labels": {"x": "y"}},
            "spec": {"containers": [{"name": "c", "image": "i", "imagePullPolicy": "Always"}], "restartPolicy": "Always"},
            "status": {"phase": "Running"},
        });

        assert!(matches_sent("/pods/a", &sent, &stored, false));
        assert!(!matches_sent("/pods/a/status", &sent, &stored, false), "the status differs");

        stored["spec"]["containers"][0]["image"] = json!("j");
        assert!(!matches_sent("/pods/a", &sent, &stored, false));

        let two = json!({"spec": {"list": [{"n": 1}, {"n": 2}]}});
        let single = json!({"spec": {"list": [{"n": 2}]}});
        assert!(matches_sent("/x", &single, &two, true) && !matches_sent("/x", &single, &two, false));
        assert!(!matches_sent("/x", &json!({"spec": {"$patch": "replace"}}), &two, true));
        assert!(!matches_sent("/x", &Value::Null, &two, false));
    }
}
