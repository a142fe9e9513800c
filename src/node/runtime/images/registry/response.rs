//! Reads registry responses and extracts their error messages.

use super::error::{ProtocolError, RegistryError};
use bytes::{Bytes, BytesMut};
use reqwest::Response;
use serde_json::Value;

const MAX_ERROR_BODY_BYTES: usize = 64 << 10;
/// How much of a registry's error message is displayed.
const MAX_MESSAGE_CHARS: usize = 300;

/// Reads a response body of at most `limit` bytes.
pub(super) async fn read_limited(host: &str, mut response: Response, limit: usize) -> Result<Bytes, RegistryError> {
    let mut body = BytesMut::new();
    while let Some(chunk) = response.chunk().await.map_err(|error| RegistryError::transport(host, error))? {
        if body.len() + chunk.len() > limit {
            return Err(RegistryError::protocol(host, ProtocolError::TooLong { limit }));
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body.freeze())
}

/// Builds an error from a failed response, including the registry's message.
pub(super) async fn error_from_response(host: &str, response: Response) -> RegistryError {
    let status = response.status();
    let body = read_limited(host, response, MAX_ERROR_BODY_BYTES).await.unwrap_or_default();

    RegistryError::Status { host: host.to_owned(), status, message: error_message(&body) }
}

fn error_message(body: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(body);
    let message = match serde_json::from_slice::<Value>(body) {
        Ok(json) => json_error_message(&json)?,
        // An HTML page has no useful one-line summary.
        Err(_) if text.trim_start().starts_with('<') => return None,
        Err(_) => text.trim().to_owned(),
    };
    let line: String = message.chars().map(|c| if c.is_control() { ' ' } else { c }).take(MAX_MESSAGE_CHARS).collect();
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
