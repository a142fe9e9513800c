//! The `pods/eviction` subresource.

use super::handler::{Handler, RequestContext};
use super::options::{parse_delete_options, write_options};
use super::render::RenderOptions;
use super::request_body;
use super::response::HttpResponse;
use super::writes::{caller, success};
use crate::write::{DeleteOptions, Target, Warnings};
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::At;
use std::sync::Arc;

/// Evicts a pod; see [`crate::write::Api::evict`].
///
/// # Errors
/// 400 for an invalid body, 404, 409 for failed preconditions, 429 while a disruption budget forbids it, and store
/// errors.
pub(super) async fn evict(
    handler: &Arc<Handler>,
    target: &Target,
    request: &RequestContext,
    body: &[u8],
    render: RenderOptions,
    warnings: &Warnings,
) -> Result<HttpResponse, Status> {
    let mut write = write_options(request)?;
    let json = request_body::object(&request.headers, body, &mut write)?;

    if !matches!(json.text("kind"), "" | "Eviction") {
        return Err(Status::bad_request(format!("the body must be an Eviction, not a {}", json.text("kind"))));
    }
    let name = json.text("metadata.name");
    if !name.is_empty() && name != target.name {
        return Err(Status::bad_request(format!("name in URL does not match name in Eviction object: {name:?}")));
    }

    let options = parse_delete_options(&request.params, json.at("deleteOptions"))?;
    let options = DeleteOptions { warnings: warnings.clone(), ..options };
    handler.api.evict(&caller(request), target, &json, &options).await?;

    Ok(success(201, render, None))
}
