//! Reads and decodes request bodies.

use crate::blocking::off_workers;
use crate::write::WriteOptions;
use crate::{audit, shares};
use bytes::Bytes;
use http::HeaderMap;
use http::header::CONTENT_TYPE;
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Body;
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::strict;
use raftsman_resources::{cbor, protobuf};
use serde_json::Value;
use std::error::Error;
use std::time::Duration;

/// The size limit and read timeout of a request body.
#[derive(Debug, Clone, Copy)]
pub(super) struct BodyLimits {
    max_bytes: usize,
    timeout: Duration,
}

impl BodyLimits {
    /// For authenticated users: 3 MiB, as upstream.
    pub(super) const USER: Self = Self { max_bytes: 3 * 1024 * 1024, timeout: Duration::from_secs(60) };
    /// For self-subject reviews, which need no role. A parsed body can take several hundred times its size.
    pub(super) const SELF_REVIEW: Self = Self { max_bytes: 64 * 1024, ..Self::USER };
    /// For unauthenticated requests. Many times the size of a join request.
    pub(super) const UNAUTHENTICATED: Self = Self { max_bytes: 64 * 1024, timeout: Duration::from_secs(5) };
}

/// Reads a whole body.
///
/// # Errors
/// 413 above the size limit, 408 on timeout, 400 if the body is incomplete.
pub(super) async fn read<B>(body: B, BodyLimits { max_bytes, timeout }: BodyLimits) -> Result<Bytes, Status>
where
    B: Body<Data = Bytes>,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    let announced = body.size_hint().upper().and_then(|bytes| usize::try_from(bytes).ok());
    shares::admit_body(announced.unwrap_or(max_bytes).min(max_bytes))?;

    match tokio::time::timeout(timeout, Limited::new(body, max_bytes).collect()).await {
        Err(_) => Err(Status::new(408, "Timeout", format!("timed out reading the request body after {timeout:?}"))),
        Ok(Ok(collected)) => {
            let body = collected.to_bytes();
            audit::record_request_body(&body);
            Ok(body)
        }
        Ok(Err(error)) if error.is::<http_body_util::LengthLimitError>() => {
            Err(Status::new(413, "RequestEntityTooLarge", format!("Request entity too large: limit is {max_bytes}")))
        }
        Ok(Err(error)) => Err(Status::bad_request(format!("failed to read the request body: {error}"))),
    }
}

/// The content type without its parameters; JSON when there is none.
pub(super) fn content_type(headers: &HeaderMap) -> String {
    let given = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or("");
    match given.split(';').next().unwrap_or("").trim() {
        "" => "application/json".to_owned(),
        kind => kind.to_ascii_lowercase(),
    }
}

/// Decodes an object in any supported encoding. Duplicate fields are recorded in the options, for field validation
/// together with unknown fields.
///
/// # Errors
/// 400 for a malformed body (with line and column), 415 for other content types.
pub(super) fn object(headers: &HeaderMap, body: &[u8], options: &mut WriteOptions) -> Result<Value, Status> {
    match content_type(headers).as_str() {
        "application/json" => json(body, options),
        "application/yaml" => yaml(body, options),
        cbor::CONTENT_TYPE => cbor(body),
        protobuf::CONTENT_TYPE => protobuf::decode_within(body, shares::max_values())
            .map_err(|error| Status::bad_request(format!("the request body is not valid Kubernetes protobuf: {error}")))
            .and_then(shares::admit_decoded),
        other => Err(Status::new(
            415,
            "UnsupportedMediaType",
            format!(
                "the body of the request was in an unknown format ({other}) - accepted media types include: application/json, application/yaml, application/vnd.kubernetes.protobuf, application/cbor"
            ),
        )),
    }
}

/// Parses JSON and records its duplicate fields.
///
/// # Errors
/// 400 with line and column.
pub(super) fn json(body: &[u8], options: &mut WriteOptions) -> Result<Value, Status> {
    if body.iter().all(u8::is_ascii_whitespace) {
        return Err(Status::bad_request("the request body is empty: expected an object"));
    }
    shares::admit_json(body)?;

    let (value, duplicates) =
        run_parser(body, strict::parse_json).map_err(|cause| Status::bad_request(cause.message))?;
    record_duplicates(options, &duplicates);
    Ok(value)
}

/// Decodes CBOR, in which duplicate fields are always an error.
///
/// # Errors
/// 400 with the byte offset.
pub(super) fn cbor(body: &[u8]) -> Result<Value, Status> {
    cbor::decode_within(body, shares::max_values())
        .map_err(|error| Status::bad_request(format!("the request body is not valid CBOR: {error}")))
        .and_then(shares::admit_decoded)
}

fn run_parser<T>(body: &[u8], parse: impl FnOnce(&[u8]) -> T) -> T {
    /// A larger body takes milliseconds, so it leaves the runtime's workers.
    const MAX_INLINE_BYTES: usize = 256 * 1024;

    if body.len() > MAX_INLINE_BYTES { off_workers(|| parse(body)) } else { parse(body) }
}

fn record_duplicates(options: &mut WriteOptions, duplicates: &[String]) {
    options.duplicates.extend(duplicates.iter().map(|path| format!("duplicate field {path:?}")));
}

/// Parses a single YAML document.
///
/// # Errors
/// 400 with line and column, or if there is not exactly one document.
pub(super) fn yaml(body: &[u8], options: &mut WriteOptions) -> Result<Value, Status> {
    let reservation = shares::admit_yaml(body)?;
    let mut documents = run_parser(body, strict::parse_yaml_documents).into_iter();
    drop(reservation);

    match (documents.next(), documents.next()) {
        (Some(document), None) => {
            let (value, duplicates) = document.parsed.map_err(|cause| Status::bad_request(cause.message))?;
            options.duplicates.extend(duplicates);
            shares::admit_decoded(value)
        }
        (None, _) => Err(Status::bad_request("the request body is empty: expected an object")),
        (Some(_), Some(_)) => {
            Err(Status::bad_request("the request body contains several YAML documents: send only one"))
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::http::client::client;

    #[tokio::test]
    async fn reviews_that_need_no_role_have_a_small_body_limit() {
        let client = client().await;
        let path = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
        for (spaces, code) in [(60_000, 201), (70_000, 413)] {
            let body = format!("{{{}}}", " ".repeat(spaces));
            assert_eq!(client.send("POST", path, &[], body).await.code, code);
        }
    }
}
