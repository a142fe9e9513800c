//! Handlers of the write verbs: translate bodies and queries into calls of the write path.

use super::handler::{Handler, RequestContext};
use super::options::{delete_options, is_apply, write_options};
use super::render::{self, RenderOptions};
use super::request_body;
use super::resources::Verb;
use super::response::{self, HttpResponse, with_warnings};
use super::verbs::{filter, list_query, render_options, render_options_for};
use crate::auth::Attributes;
use crate::catalog::supports_delete_collection;
use crate::read;
use crate::write::{
    Binding, Caller, DeleteOptions, PatchKind, Target, Warnings, WriteOptions, delete_all, request_time,
};
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::At;
use raftsman_resources::kind::Subresource;
use raftsman_state::Object;
use serde_json::{Value, json};
use std::sync::Arc;

pub(super) fn caller(ctx: &RequestContext) -> Caller {
    Caller::client(ctx.user.clone(), ctx.default_field_manager())
}

/// Handles a write request.
///
/// # Errors
///
/// No response format can be negotiated. Other failures become responses, which carry the warnings.
pub(super) async fn write(
    handler: &Arc<Handler>,
    verb: Verb,
    target: &Target,
    ctx: &RequestContext,
    body: &[u8],
) -> Result<HttpResponse, Status> {
    // Negotiate first: a client that accepts no supported format would not learn of the write.
    let rendering = render_options_for(target, ctx)?;

    let warnings = Warnings::default();
    let result = match verb {
        Verb::Create => create(handler, target, ctx, body, rendering, &warnings).await,
        Verb::Update | Verb::Patch => update_or_patch(handler, verb, target, ctx, body, rendering, &warnings).await,
        Verb::Delete => delete(handler, target, ctx, body, rendering, &warnings).await,
        _ => delete_collection(handler, target, ctx, body, rendering, &warnings).await,
    };

    // A warning may explain an error, as when a required field is misspelled.
    let response = result.unwrap_or_else(|status| response::error_response(&status));
    Ok(with_warnings(response, warnings.take()))
}

async fn create(
    handler: &Arc<Handler>,
    target: &Target,
    ctx: &RequestContext,
    body: &[u8],
    rendering: RenderOptions,
    warnings: &Warnings,
) -> Result<HttpResponse, Status> {
    match target.subresource {
        None => {}
        Some(Subresource::Binding) => {
            return bind(handler, &target.namespace, &target.name, ctx, body).await;
        }
        Some(Subresource::Eviction) => {
            return super::eviction::evict(handler, target, ctx, body, rendering, warnings).await;
        }
        Some(Subresource::Token) => return create_token(handler, target, ctx, body, rendering).await,
        Some(_) => return Err(method_not_allowed()),
    }

    if target.info().namespaced && target.namespace.is_empty() {
        return Err(method_not_allowed());
    }

    let mut options = WriteOptions { warnings: warnings.clone(), ..write_options(ctx)? };
    let json = request_body::object(&ctx.headers, body, &mut options)?;
    let object = handler.api.create(&caller(ctx), target, json, &options).await?;
    object_response(handler, 201, target, object, rendering).await
}

async fn update_or_patch(
    handler: &Arc<Handler>,
    verb: Verb,
    target: &Target,
    ctx: &RequestContext,
    body: &[u8],
    rendering: RenderOptions,
    warnings: &Warnings,
) -> Result<HttpResponse, Status> {
    let finalizes = target.subresource == Some(Subresource::Finalize) && verb == Verb::Update;
    let writable = matches!(
        target.subresource,
        None | Some(
            Subresource::Status
                | Subresource::Scale
                | Subresource::EphemeralContainers
                | Subresource::Resize
                | Subresource::Approval
        )
    );
    if !writable && !finalizes {
        return Err(method_not_allowed());
    }

    let mut options = WriteOptions { warnings: warnings.clone(), ..write_options(ctx)? };
    if target.subresource.is_none() && (verb != Verb::Update || target.kind.creates_on_update()) {
        let info = target.info();
        let create = Attributes {
            verb: "create".to_owned(),
            group: info.group.to_owned(),
            resource: info.plural.to_owned(),
            namespace: target.namespace.clone(),
            name: target.name.clone(),
            path: String::new(),
        };
        options.create_denied = handler.authorize(&ctx.user, &create).err();
    }

    let content_type = request_body::content_type(&ctx.headers);
    let is_cbor = content_type.ends_with("+cbor");
    let object = if verb == Verb::Update {
        let json = request_body::object(&ctx.headers, body, &mut options)?;
        let (object, created) = handler.api.replace(&caller(ctx), target, json, &options).await?;
        return object_response(handler, if created { 201 } else { 200 }, target, object, rendering).await;
    } else if is_apply(ctx) {
        let json = if is_cbor { request_body::cbor(body)? } else { request_body::yaml(body, &mut options)? };
        let (object, created) = handler.api.apply(&caller(ctx), target, &json, &options).await?;
        return object_response(handler, if created { 201 } else { 200 }, target, object, rendering).await;
    } else {
        let kind = PatchKind::from_content_type(&content_type)?;
        let json = if is_cbor { request_body::cbor(body)? } else { request_body::json(body, &mut options)? };
        handler.api.patch(&caller(ctx), target, kind, &json, &options).await?
    };

    object_response(handler, 200, target, object, rendering).await
}

async fn object_response(
    handler: &Handler,
    code: u16,
    target: &Target,
    object: Arc<Object>,
    rendering: RenderOptions,
) -> Result<HttpResponse, Status> {
    let converted = handler.api.converter().convert(target, vec![object]).await?;
    let object = converted.first().ok_or_else(|| Status::internal("conversion returned no object"))?;

    if target.subresource == Some(Subresource::Scale) {
        return super::scale::respond(code, target, object, rendering);
    }
    Ok(render::object(code, &*target.kind, object, rendering, &request_time().now))
}

async fn delete(
    handler: &Arc<Handler>,
    target: &Target,
    ctx: &RequestContext,
    body: &[u8],
    rendering: RenderOptions,
    warnings: &Warnings,
) -> Result<HttpResponse, Status> {
    let options = DeleteOptions { warnings: warnings.clone(), ..delete_options(ctx, body)? };
    warn_of_orphans(target, &options);

    let deleted = handler.api.delete(&caller(ctx), target, &options).await?;
    if !deleted.removed || target.kind.returns_deleted() {
        // As upstream, only the deprecated way to request a cascading delete gets 202.
        let code = if !deleted.removed && options.orphan_dependents == Some(false) { 202 } else { 200 };
        return object_response(handler, code, target, deleted.object, rendering).await;
    }

    let info = target.info();
    let mut details = json!({ "name": target.name, "kind": info.plural, "uid": &*deleted.object.meta.uid });
    if !info.group.is_empty() {
        details["group"] = info.group.into();
    }
    Ok(success(200, rendering, Some(details)))
}

/// Upstream's warning for a Job deletion that orphans its pods.
fn warn_of_orphans(target: &Target, options: &DeleteOptions) {
    let has_policy = options.propagation.is_some() || options.orphan_dependents.is_some();
    if has_policy || target.kind.info().qualified_resource() != "jobs.batch" {
        return;
    }

    let text = "child pods are preserved by default when jobs are deleted; set propagationPolicy=Background to remove them or set propagationPolicy=Orphan to suppress this warning";
    options.warnings.add(text.to_owned());
}

pub(super) fn success(code: u16, rendering: RenderOptions, details: Option<Value>) -> HttpResponse {
    let mut status = json!({ "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success" });
    match details {
        Some(details) => status["details"] = details,
        None => status["code"] = code.into(),
    }
    response::negotiated(code, rendering.format, rendering.pretty, status.to_string().into())
}

async fn delete_collection(
    handler: &Arc<Handler>,
    target: &Target,
    ctx: &RequestContext,
    body: &[u8],
    rendering: RenderOptions,
    warnings: &Warnings,
) -> Result<HttpResponse, Status> {
    if target.info().namespaced && target.namespace.is_empty() || !supports_delete_collection(target.info()) {
        return Err(method_not_allowed());
    }

    // As upstream, the request deletes what a list with its parameters returns, and responds with that list.
    let filter = filter(target, ctx)?;
    let query = list_query(ctx)?;
    let options = DeleteOptions { warnings: warnings.clone(), ..delete_options(ctx, body)? };
    warn_of_orphans(target, &options);

    let mut listing = match read::list(handler.api.store().as_ref(), target, &filter, &query).await {
        Ok(listing) => listing,
        Err(error) => return Ok(response::error_response_with_metadata(&error.status, &error.metadata)),
    };
    listing.items = handler.api.converter().convert_and_filter(target, &filter, listing.items).await?;
    delete_all(&handler.api, &caller(ctx), target, &listing.items, &options).await?;

    Ok(super::list_body::list(target, listing, rendering, request_time().now).await)
}

/// Binds a pod to a node. If `name` is empty, it is taken from the body.
///
/// # Errors
///
/// Errors of [`crate::write::Api::bind`], and 400 or 422 for an invalid body.
pub(super) async fn bind(
    handler: &Arc<Handler>,
    namespace: &str,
    name: &str,
    ctx: &RequestContext,
    body: &[u8],
) -> Result<HttpResponse, Status> {
    let rendering = render_options(ctx)?;
    let mut options = write_options(ctx)?;
    let json = request_body::object(&ctx.headers, body, &mut options)?;

    let given = json.text("metadata.name");
    let name = if name.is_empty() { given } else { name };
    if name.is_empty() || !given.is_empty() && given != name {
        return Err(Status::bad_request("the name in the binding must be the pod's"));
    }

    handler.api.bind(&caller(ctx), namespace, name, &Binding::from_json(&json)?, &options).await?;
    Ok(with_warnings(success(201, rendering, None), options.warnings.take()))
}

/// Issues a service account token (`TokenRequest`).
async fn create_token(
    handler: &Arc<Handler>,
    target: &Target,
    ctx: &RequestContext,
    body: &[u8],
    rendering: RenderOptions,
) -> Result<HttpResponse, Status> {
    let mut options = write_options(ctx)?;
    let json = request_body::object(&ctx.headers, body, &mut options)?;
    let response = handler.api.create_token(&caller(ctx), target, json, &options).await?;
    Ok(with_warnings(
        response::negotiated(201, rendering.format, rendering.pretty, response.to_string().into()),
        options.warnings.take(),
    ))
}

fn method_not_allowed() -> Status {
    Status::new(405, "MethodNotAllowed", "the server does not allow this method on the requested resource")
}
