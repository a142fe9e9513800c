//! Serves `/openapi/v3` and `/openapi/v2`.

use super::negotiate::accepted;
use super::response::HttpResponse;
use crate::catalog::Documents;
use crate::write::Api;
use http::HeaderMap;
use http::header::{CACHE_CONTROL, HeaderValue};
use raftsman_apimachinery::status::Status;
use raftsman_util::panic_guard::Panicked;
use std::sync::Arc;

const JSON: &str = "application/json";
const CACHE_IMMUTABLE: &str = "public, immutable, max-age=31536000";
/// The media type that Go clients request. `@` is not valid in a content type, so responses use [`PROTOBUF`].
const PROTOBUF_LEGACY: &str = "application/com.github.proto-openapi.spec.v2@v1.0+protobuf";
const PROTOBUF: &str = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf";

fn documents(api: &Api) -> Arc<Documents> {
    api.catalog(&api.store().view()).documents.clone()
}

fn build_failed(panic: Panicked) -> Status {
    Status::internal(panic.record("openapi", "building a document").message())
}

pub(super) async fn v3_index(api: &Api, headers: &HeaderMap) -> Result<HttpResponse, Status> {
    let index = documents(api).openapi_v3_index().await.map_err(build_failed)?;
    Ok(index.into_response(headers, JSON))
}

/// Returns the document of one group version, or `None` if it is not served. A document requested by its hash is
/// immutable, so clients may cache it.
pub(super) async fn v3(api: &Api, headers: &HeaderMap, path: &str, hash: &str) -> Result<Option<HttpResponse>, Status> {
    let Some(document) = documents(api).openapi_v3(path).await.map_err(build_failed)? else { return Ok(None) };

    let mut response = document.json.into_response(headers, JSON);
    if hash == document.hash {
        response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static(CACHE_IMMUTABLE));
    }

    Ok(Some(response))
}

/// Returns the OpenAPI v2 document in the client's preferred encoding. kubectl 1.27 and 1.28 fetch it first; later
/// versions fall back to it to validate kinds missing from v3.
///
/// # Errors
///
/// 406 if no supported media type is accepted.
pub(super) async fn v2(api: &Api, headers: &HeaderMap) -> Result<HttpResponse, Status> {
    for media in accepted(headers) {
        let (content_type, document) = match media.kind.as_str() {
            "*/*" | "application/*" | JSON => (JSON, documents(api).openapi_v2_json().await),
            PROTOBUF_LEGACY | PROTOBUF => (PROTOBUF, documents(api).openapi_v2_protobuf().await),
            _ => continue,
        };

        return Ok(document.map_err(build_failed)?.into_response(headers, content_type));
    }

    Err(Status::new(
        406,
        "NotAcceptable",
        format!("only the following media types are accepted: {JSON}, {PROTOBUF_LEGACY}"),
    ))
}
