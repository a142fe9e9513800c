//! Handlers of the read verbs: get, list and watch.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/endpoints/handlers/get.go`.

use super::chunk_queue::prioritize_read;
use super::handler::{Handler, RequestContext};
use super::negotiate::{Encoding, Shape, format, is_pretty, without_protobuf};
use super::render::{self, RenderOptions};
use super::response::{self, HttpResponse};
use super::table::Include;
use super::{list_body, options, scale, summary, watch};
use crate::fairness::Seat;
use crate::read::{self, Filter, ListQuery, wait_for_revision};
use crate::stream::EventSocket;
use crate::usage;
use crate::write::{Target, request_time, store_error};
use hyper::upgrade::OnUpgrade;
use raftsman_apimachinery::status::Status;
use raftsman_resources::kind::{Schema, Subresource};
use std::sync::Arc;

/// Parses the requested response format.
///
/// # Errors
///
/// 406 if no supported media type is accepted, 400 for invalid options of a table.
pub(super) fn render_options(ctx: &RequestContext) -> Result<RenderOptions, Status> {
    let pretty = is_pretty(&ctx.headers, &ctx.params);
    let format = format(&ctx.headers)?;
    let include = match format.shape {
        Shape::Table => Include::parse(ctx.params.text("includeObject"))?,
        Shape::Object | Shape::Metadata => Include::default(),
    };

    Ok(RenderOptions { format, include, pretty })
}

/// Like [`render_options`], for a given kind: custom resources are not served as protobuf.
///
/// # Errors
///
/// 406 if no supported media type is accepted, 400 for invalid options of a table.
pub(super) fn render_options_for(target: &Target, ctx: &RequestContext) -> Result<RenderOptions, Status> {
    let mut rendering = render_options(ctx)?;
    if rendering.format.encoding == Encoding::Protobuf && matches!(target.kind.schema(), Schema::Custom(_)) {
        rendering.format = without_protobuf(&ctx.headers)?;
    }
    Ok(rendering)
}

/// Gets one object or subresource.
///
/// # Errors
///
/// 400, 404, 406, and store errors.
pub(super) async fn get(handler: &Arc<Handler>, target: &Target, ctx: &RequestContext) -> Result<HttpResponse, Status> {
    let rendering = render_options_for(target, ctx)?;
    if ctx.params.flag("export")? == Some(true) {
        return Err(Status::bad_request("the export parameter is no longer supported"));
    }

    let _priority = prioritize_read();
    let store = handler.api.store();
    let view = match ctx.params.text("resourceVersion") {
        "" => store.read().await.map_err(|error| store_error(&error))?,
        "0" => store.recent().await.map_err(|error| store_error(&error))?,
        text => {
            let revision = text
                .parse()
                .map_err(|_| Status::bad_request(format!("invalid resource version {text:?}: it must be a number")))?;
            wait_for_revision(&**store, revision).await?
        }
    };

    let info = target.info();
    let stored = view.get(&target.key()).ok_or_else(|| Status::not_found(info.group, info.plural, &target.name))?;
    let converted = handler.api.converter().convert(target, vec![stored.clone()]).await?;
    let object = converted.first().ok_or_else(|| Status::internal("conversion returned no object"))?;

    match target.subresource {
        None
        | Some(Subresource::Status | Subresource::EphemeralContainers | Subresource::Resize | Subresource::Approval) => {
            Ok(render::object(200, &*target.kind, object, rendering, &request_time().now))
        }
        Some(Subresource::Scale) => scale::respond(200, target, object, rendering),
        Some(_) => {
            Err(Status::new(405, "MethodNotAllowed", "the server does not allow this method on the requested resource"))
        }
    }
}

/// Parses the label and field selectors of a list or watch.
///
/// # Errors
///
/// 400 for an invalid selector.
pub(super) fn filter(target: &Target, ctx: &RequestContext) -> Result<Filter, Status> {
    let mut fields = ctx.params.text("fieldSelector").to_owned();
    if !target.name.is_empty() {
        let name = format!("metadata.name={}", target.name);
        fields = if fields.is_empty() { name } else { format!("{fields},{name}") };
    }
    Filter::parse(&*target.kind, ctx.params.text("labelSelector"), &fields)
}

/// Parses the parameters that choose the revision and the page of a list.
///
/// # Errors
///
/// 400 for an invalid limit, 422 for an invalid combination.
pub(super) fn list_query(ctx: &RequestContext) -> Result<ListQuery, Status> {
    options::validate_list(&ctx.params)?;

    Ok(ListQuery {
        limit: usize::try_from(ctx.params.number("limit")?.unwrap_or(0)).unwrap_or(0),
        token: ctx.params.text("continue").to_owned(),
        resource_version: ctx.params.text("resourceVersion").to_owned(),
        resource_version_match: ctx.params.text("resourceVersionMatch").to_owned(),
        now: request_time().now,
    })
}

/// Lists one page of a collection.
///
/// # Errors
///
/// 400, 406, 410, 422, 504, and store errors.
pub(super) async fn list(
    handler: &Arc<Handler>,
    target: &Target,
    ctx: &RequestContext,
) -> Result<HttpResponse, Status> {
    let is_summary = summary::is_requested(target, &ctx.headers);
    let rendering = if is_summary { RenderOptions::default() } else { render_options_for(target, ctx)? };
    let filter = filter(target, ctx)?;

    let mut query = list_query(ctx)?;
    let limit = query.limit;
    if is_summary {
        // A summary covers all matches.
        query.limit = 0;
    }

    match read::list(handler.api.store().as_ref(), target, &filter, &query).await {
        Ok(listing) if is_summary => Ok(summary::respond(target, listing, limit).await),
        Ok(mut listing) => {
            listing.items = handler.api.converter().convert_and_filter(target, &filter, listing.items).await?;
            Ok(list_body::list(target, listing, rendering, request_time().now).await)
        }
        Err(error) => Ok(response::error_response_with_metadata(&error.status, &error.metadata)),
    }
}

/// Returns the resource usage of the selected nodes or pods, or of a named one. For a named one, `past=true` adds the
/// last hour's history.
///
/// # Errors
///
/// 400, 404, 406, and store errors.
pub(super) async fn usage(
    handler: &Arc<Handler>,
    target: &Target,
    ctx: &RequestContext,
) -> Result<HttpResponse, Status> {
    let rendering = render_options(ctx)?;
    let past = ctx.params.flag("past")? == Some(true);
    let metrics = usage::usage(handler, target, &filter(target, ctx)?, past).await?;
    Ok(response::negotiated(200, rendering.format, rendering.pretty, metrics.to_string().into()))
}

/// Watches a collection or one object. The watch holds its seat until the initial events are sent.
///
/// # Errors
///
/// 400, 406, 422, 504, and store errors.
pub(super) async fn watch(
    handler: &Arc<Handler>,
    target: &Target,
    ctx: &RequestContext,
    seat: Option<Seat>,
    upgrade: Option<OnUpgrade>,
) -> Result<HttpResponse, Status> {
    let mut rendering = render_options_for(target, ctx)?;
    if rendering.format.encoding == Encoding::Yaml {
        // Watch events in text form are always JSON lines.
        rendering.format.encoding = Encoding::Json;
    }
    let filter = filter(target, ctx)?;
    options::validate_watch(&ctx.params)?;

    let mut collection = target.clone();
    collection.name.clear();
    let socket = EventSocket::from_request(&ctx.headers, upgrade)?;
    watch::watch(handler, &collection, ctx, filter, rendering, seat, socket).await
}
