//! Reads registry responses and extracts their error messages.

use super::client::error_hint;
use bytes::{Bytes, BytesMut};
use raftsman_util::error::error_chain;
use reqwest::{Response, StatusCode};
use serde_json::Value;
use std::fmt;

/// Bytes of an error body to read, and characters of it to display.
const ERROR_BODY_LIMITS: (usize, usize) = (64 << 10, 300);

/// A failed registry request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RegistryError {
    /// The message, prefixed with the host.
    pub text: String,
    /// The HTTP status, if there was a response.
    pub status: Option<StatusCode>,
}

impl fmt::Display for RegistryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl RegistryError {
    pub(crate) fn new(host: &str, reason: impl fmt::Display) -> Self {
        Self { text: format!("{host}: {reason}"), status: None }
    }

    /// Wraps a transport error. The URL is removed because it may contain a signed token.
    pub(super) fn from_transport(host: &str, error: reqwest::Error) -> Self {
        let error = error.without_url();
        Self::new(host, error_chain(&error) + error_hint(&error))
    }

    /// Whether authentication or authorization failed.
    pub(crate) fn is_denied(&self) -> bool {
        matches!(self.status, Some(StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN))
    }

    pub(crate) fn is_retryable(&self) -> bool {
        self.status.is_none_or(|status| status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS)
    }
}

/// Reads a response body of at most `limit` bytes.
pub(super) async fn read_limited(host: &str, mut response: Response, limit: usize) -> Result<Bytes, RegistryError> {
    let mut body = BytesMut::new();
    while let Some(chunk) = response.chunk().await.map_err(|error| RegistryError::from_transport(host, error))? {
        if body.len() + chunk.len() > limit {
            return Err(RegistryError::new(host, format!("the response is longer than {limit} bytes")));
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body.freeze())
}

/// Builds an error from a failed response, including the registry's message.
pub(super) async fn error_from_response(host: &str, response: Response) -> RegistryError {
    let status = response.status();
    let body = read_limited(host, response, ERROR_BODY_LIMITS.0).await.unwrap_or_default();
    let detail = error_message(&body).map(|detail| format!(": {detail}")).unwrap_or_default();
    RegistryError { text: format!("{host} answered {status}{detail}"), status: Some(status) }
}

fn error_message(body: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(body);
    let message = match serde_json::from_slice::<Value>(body) {
        Ok(json) => json_error_message(&json)?,
        // An HTML page has no useful one-line summary.
        Err(_) if text.trim_start().starts_with('<') => return None,
        Err(_) => text.trim().to_owned(),
    };
    let line: String =
        message.chars().map(|c| if c.is_control() { ' ' } else { c }).take(ERROR_BODY_LIMITS.1).collect();
    (!line.is_empty()).then_some(line)
}

/// Extracts the message from a distribution-spec error or a token service error.
fn json_error_message(json: &Value) -> Option<String> {
    let text = |value: &Value, name: &str| value.get(name).and_then(Value::as_str).map(str::to_owned);
    let format_error = |error: &Value| match (text(error, "message"), text(error, "code")) {
        (Some(message), Some(code)) => Some(format!("{message} ({code})")),
        (message, code) => message.or(code),
    };
    let errors = json.get("errors").and_then(Value::as_array);
    let listed: Vec<String> = errors.into_iter().flatten().filter_map(format_error).collect();
    if !listed.is_empty() {
        return Some(listed.join(", "));
    }
    ["error_description", "details", "message", "error"].into_iter().find_map(|name| text(json, name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extracts_message_from_error_body() {
        let long = "x".repeat(1000);
        for (body, expected) in [
            (
                r#"{"errors":[{"code":"UNAUTHORIZED","message":"authentication required","detail":null},{"code":"DENIED"}]}"#,
                Some("authentication required (UNAUTHORIZED), DENIED"),
            ),
            (r#"{"details":"incorrect username or password"}"#, Some("incorrect username or password")),
            (r#"{"error":"invalid_grant","error_description":"expired"}"#, Some("expired")),
            ("no such\nthing", Some("no such thing")),
            ("<html>", None),
            ("{}", None),
            ("", None),
            (&long, Some(&long[..300])),
        ] {
            assert_eq!(error_message(body.as_bytes()).as_deref(), expected, "{body}");
        }
    }
}
