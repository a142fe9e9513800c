//! Builds responses: buffered values in the negotiated format, and errors.

use super::body::{Body, buffered};
use super::negotiate::{Encoding, Format};
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::header::{CACHE_CONTROL, CONTENT_ENCODING, CONTENT_TYPE, HeaderName, RETRY_AFTER, VARY};
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::At;
use raftsman_resources::{cbor, protobuf};
use serde_json::Value;
use std::io::Write as _;

pub(crate) type HttpResponse = Response<Body>;

/// Bodies of at least this size are compressed for clients that accept gzip.
pub(crate) const GZIP_MIN_BYTES: usize = 128 * 1024;

fn status_code(code: u16) -> StatusCode {
    StatusCode::from_u16(code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}

/// A response with the given content type and body.
pub(crate) fn bytes(status: u16, content_type: &'static str, body: impl Into<Bytes>) -> HttpResponse {
    let mut response = Response::new(buffered(body));
    *response.status_mut() = status_code(status);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-cache, private"));
    response
}

/// A JSON response, regardless of content negotiation.
pub(crate) fn json(status: u16, value: &Value) -> HttpResponse {
    bytes(status, "application/json", value.to_string())
}

/// Converts JSON to a binary encoding and returns it with its content type; `None` for text encodings, and for kinds
/// without a protobuf schema.
fn encode_binary(encoding: Encoding, json: &[u8]) -> Option<(&'static str, Bytes)> {
    match encoding {
        Encoding::Protobuf => Some((protobuf::CONTENT_TYPE, protobuf::body(json)?)),
        Encoding::Cbor => Some((cbor::CONTENT_TYPE, cbor::body(json))),
        Encoding::Json | Encoding::Yaml => None,
    }
}

/// A response with the JSON converted to the negotiated format.
pub(crate) fn negotiated(status: u16, format: Format, pretty: bool, json: Bytes) -> HttpResponse {
    if let Some((content_type, body)) = encode_binary(format.encoding, &json) {
        return compressed(bytes(status, content_type, body.clone()), format, body);
    }

    let yaml = format.encoding == Encoding::Yaml;
    if !yaml && !pretty {
        return compressed(bytes(status, "application/json", json.clone()), format, json);
    }

    let Ok(value) = serde_json::from_slice::<Value>(&json) else {
        return error_response(&Status::internal("the response is not valid JSON"));
    };
    let (kind, text) = if yaml {
        ("application/yaml", raftsman_apimachinery::yaml::write(&value))
    } else {
        ("application/json", serde_json::to_string_pretty(&value).unwrap_or_default())
    };

    let body = Bytes::from(text);
    compressed(bytes(status, kind, body.clone()), format, body)
}

pub(super) fn compressed(response: HttpResponse, format: Format, body: Bytes) -> HttpResponse {
    if !format.gzip || body.len() < GZIP_MIN_BYTES {
        return response;
    }

    let mut encoder = GzEncoder::new(Vec::with_capacity(body.len() / 8), Compression::fast());
    if encoder.write_all(&body).is_err() {
        return response;
    }

    match encoder.finish() {
        Ok(gzipped) => {
            let (mut parts, _) = response.into_parts();
            mark_compressed(&mut parts.headers);
            Response::from_parts(parts, buffered(gzipped))
        }
        Err(_) => response,
    }
}

pub(super) fn mark_compressed(headers: &mut HeaderMap) {
    headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    headers.append(VARY, HeaderValue::from_static("Accept-Encoding"));
}

/// An error's JSON, stored in the response's extensions for re-encoding.
#[derive(Clone)]
struct ErrorJson(Bytes);

/// Re-encodes an error response in a binary encoding. Other responses are unchanged.
pub(super) fn reencode_error(encoding: Encoding, mut response: HttpResponse) -> HttpResponse {
    if let Some(ErrorJson(json)) = response.extensions_mut().remove()
        && let Some((content_type, body)) = encode_binary(encoding, &json)
    {
        *response.body_mut() = buffered(body);
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    }
    response
}

pub(crate) fn error_response(status: &Status) -> HttpResponse {
    error_response_with_metadata(status, &serde_json::json!({}))
}

/// An error response with `metadata` in its Status.
pub(crate) fn error_response_with_metadata(status: &Status, metadata: &Value) -> HttpResponse {
    let mut body = status.to_json();
    body["metadata"] = metadata.clone();
    let text = status_text(&body);

    // Clients of watches and log searches read whole lines.
    let mut response = bytes(status.code, "application/json", format!("{text}\n"));
    response.extensions_mut().insert(ErrorJson(text.into()));

    let retry_after = status.details.as_ref().and_then(|details| details.int("retryAfterSeconds"));
    if let Some(seconds) = retry_after.filter(|seconds| *seconds > 0) {
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(seconds.unsigned_abs()));
    }
    response
}

/// Serializes a Status with its fields in upstream's order, because clients put the text into their errors and logs.
fn status_text(status: &Value) -> String {
    const FIELDS: [&str; 8] = ["kind", "apiVersion", "metadata", "status", "message", "reason", "details", "code"];
    const DETAILS: [&str; 6] = ["name", "group", "kind", "uid", "causes", "retryAfterSeconds"];

    ordered_text(status, &FIELDS, |name, value| match name {
        "details" => ordered_text(value, &DETAILS, |_, value| value.to_string()),
        _ => value.to_string(),
    })
}

/// Serializes an object with the fields in `order` first.
fn ordered_text(object: &Value, order: &[&str], value_text: impl Fn(&str, &Value) -> String) -> String {
    let mut fields: Vec<(&String, &Value)> = object.as_object().into_iter().flatten().collect();
    fields.sort_by_key(|(name, _)| order.iter().position(|known| *known == name.as_str()).unwrap_or(order.len()));

    let members: Vec<String> = fields
        .into_iter()
        .map(|(name, value)| format!("{}:{}", Value::from(name.as_str()), value_text(name, value)))
        .collect();

    format!("{{{}}}", members.join(","))
}

/// Adds a request's warnings as `Warning: 299` headers, as upstream does.
pub(crate) fn with_warnings(mut response: HttpResponse, warnings: Vec<String>) -> HttpResponse {
    for warning in warnings {
        let quoted: String = warning.chars().filter(|c| !c.is_control()).flat_map(escaped).collect();
        if let Ok(value) = HeaderValue::from_bytes(format!("299 - \"{quoted}\"").as_bytes()) {
            response.headers_mut().append(HeaderName::from_static("warning"), value);
        }
    }
    response
}

fn escaped(c: char) -> impl Iterator<Item = char> {
    matches!(c, '"' | '\\').then_some('\\').into_iter().chain(std::iter::once(c))
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::BodyExt as _;

    #[test]
    fn a_warning_keeps_non_ascii_text() {
        let response = with_warnings(error_response(&Status::internal("failed")), vec!["größe".to_owned()]);

        assert_eq!(response.headers()["warning"].as_bytes(), "299 - \"größe\"".as_bytes());
    }

    #[tokio::test]
    async fn an_error_is_a_complete_line() {
        let body = error_response(&Status::internal("failed")).into_body();

        assert!(body.collect().await.unwrap().to_bytes().ends_with(b"}\n"));
    }

    #[tokio::test]
    async fn an_error_has_its_fields_in_upstream_order() {
        let body = error_response(&Status::not_found("apps", "deployments", "d")).into_body();
        let expected = concat!(
            r#"{"kind":"Status","apiVersion":"v1","metadata":{},"status":"Failure","#,
            r#""message":"deployments.apps \"d\" not found","reason":"NotFound","#,
            r#""details":{"name":"d","group":"apps","kind":"deployments"},"code":404}"#,
            "\n",
        );

        assert_eq!(body.collect().await.unwrap().to_bytes(), expected);
    }
}
