//! Handlers of the write verbs: translate bodies and queries into calls of the write path.

use super::discovery::supports_delete_collection;
use super::handler::{Handler, RequestContext};
use super::params::{Params, propagation};
use super::render::{self, RenderOptions};
use super::request_body;
use super::resources::Verb;
use super::response::{self, HttpResponse, with_warnings};
use super::verbs::{filter, list_query, render_options, render_options_for};
use crate::auth::Attributes;
use crate::read;
use crate::write::{
    Api, Binding, Caller, DeleteOptions, PatchKind, Preconditions, Target, WriteOptions, validate_manager_name,
};
use raftsman_apimachinery::status::{Cause, Status};
use raftsman_apimachinery::value::At;
use raftsman_registry::kind::Subresource;
use raftsman_state::Object;
use serde_json::{Value, json};
use std::sync::Arc;

/// The content types of server-side apply.
const APPLY_CONTENT_TYPES: [&str; 2] = ["application/apply-patch+yaml", "application/apply-patch+cbor"];

pub(super) fn options(ctx: &RequestContext) -> Result<WriteOptions, Status> {
    let manager = ctx.params.text("fieldManager");
    let kind = match ctx.method.as_str() {
        "PATCH" => "PatchOptions",
        "PUT" => "UpdateOptions",
        _ => "CreateOptions",
    };
    validate_manager_name(manager, kind)?;
    let invalid = |cause| invalid_options(kind, cause);
    let force = ctx.params.flag("force")?.unwrap_or(false);
    if force
        && kind == "PatchOptions"
        && !APPLY_CONTENT_TYPES.contains(&request_body::content_type(&ctx.headers).as_str())
    {
        return Err(invalid(Cause::forbidden("force", "may not be specified for non-apply patch")));
    }
    Ok(WriteOptions {
        dry_run: ctx.params.dry_run().map_err(invalid)?,
        validation: ctx.params.validation().map_err(invalid)?,
        manager: (!manager.is_empty()).then(|| manager.to_owned()),
        force,
        ..WriteOptions::default()
    })
}

/// Returns a 422 for invalid request options.
fn invalid_options(kind: &str, cause: Cause) -> Status {
    Status::invalid("meta.k8s.io", kind, "", vec![cause])
}

pub(super) fn caller(ctx: &RequestContext) -> Caller {
    Caller::client(ctx.user.clone(), ctx.default_field_manager())
}

/// Handles a write request.
///
/// # Errors
///
/// Errors of [`Api`], and 400, 405 or 415 for an invalid body or query.
pub(super) async fn write(
    front: &Arc<Handler>,
    verb: Verb,
    target: &Target,
    ctx: &RequestContext,
    body: &[u8],
) -> Result<HttpResponse, Status> {
    // Negotiate first: a client that accepts no supported format would not learn of the write.
    let rendering = render_options_for(target, ctx)?;
    match verb {
        Verb::Create => create(front, target, ctx, body, rendering).await,
        Verb::Update | Verb::Patch => update_or_patch(front, verb, target, ctx, body, rendering).await,
        Verb::Delete => delete(front, target, ctx, body, rendering).await,
        _ => delete_collection(front, target, ctx, body, rendering).await,
    }
}

async fn create(
    front: &Arc<Handler>,
    target: &Target,
    ctx: &RequestContext,
    body: &[u8],
    rendering: RenderOptions,
) -> Result<HttpResponse, Status> {
    match target.subresource {
        None => {}
        Some(Subresource::Binding) => {
            return bind(front, &target.namespace, &target.name, ctx, body).await;
        }
        Some(Subresource::Eviction) => return super::eviction::evict(front, target, ctx, body, rendering).await,
        Some(Subresource::Token) => return create_token(front, target, ctx, body, rendering).await,
        Some(_) => return Err(method_not_allowed()),
    }
    if target.info().namespaced && target.namespace.is_empty() {
        return Err(method_not_allowed());
    }
    let mut options = options(ctx)?;
    let json = request_body::object(&ctx.headers, body, &mut options)?;
    let object = front.api.create(&caller(ctx), target, json, &options).await?;
    object_response(front, 201, target, object, rendering, &options).await
}

async fn update_or_patch(
    front: &Arc<Handler>,
    verb: Verb,
    target: &Target,
    ctx: &RequestContext,
    body: &[u8],
    rendering: RenderOptions,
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
    let mut options = options(ctx)?;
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
        options.create_denied = front.authorize(&ctx.user, &create).err();
    }
    let content_type = request_body::content_type(&ctx.headers);
    let is_cbor = content_type.ends_with("+cbor");
    let object = if verb == Verb::Update {
        let json = request_body::object(&ctx.headers, body, &mut options)?;
        let (object, created) = front.api.replace(&caller(ctx), target, json, &options).await?;
        return object_response(front, if created { 201 } else { 200 }, target, object, rendering, &options).await;
    } else if APPLY_CONTENT_TYPES.contains(&content_type.as_str()) {
        let json = if is_cbor { request_body::cbor(body)? } else { request_body::yaml(body, &mut options)? };
        let (object, created) = front.api.apply(&caller(ctx), target, &json, &options).await?;
        return object_response(front, if created { 201 } else { 200 }, target, object, rendering, &options).await;
    } else {
        let kind = PatchKind::from_content_type(&content_type)?;
        let json = if is_cbor { request_body::cbor(body)? } else { request_body::json(body, &mut options)? };
        front.api.patch(&caller(ctx), target, kind, &json, &options).await?
    };
    object_response(front, 200, target, object, rendering, &options).await
}

async fn object_response(
    front: &Handler,
    code: u16,
    target: &Target,
    object: Arc<Object>,
    rendering: RenderOptions,
    options: &WriteOptions,
) -> Result<HttpResponse, Status> {
    let found = front.api.convert_to_version(target, vec![object]).await?;
    let object = found.first().ok_or_else(|| Status::internal("conversion returned no object"))?;
    let response = if target.subresource == Some(Subresource::Scale) {
        super::scale::respond(code, target, object, rendering)?
    } else {
        render::object(code, &*target.kind, object, rendering, &Api::request_time().now)
    };
    Ok(with_warnings(response, options.warnings.take()))
}

/// Reads the delete options from the body and the query.
fn delete_options(ctx: &RequestContext, body: &[u8]) -> Result<DeleteOptions, Status> {
    let json = if body.iter().all(u8::is_ascii_whitespace) {
        Value::Null
    } else {
        request_body::object(&ctx.headers, body, &mut WriteOptions::default())?
    };
    parse_delete_options(&ctx.params, &json)
}

/// Merges a `DeleteOptions` object with the query parameters, which take precedence.
pub(super) fn parse_delete_options(params: &Params, json: &Value) -> Result<DeleteOptions, Status> {
    if !json.is_object() && !json.is_null() {
        return Err(Status::bad_request("the body must be DeleteOptions as a JSON object"));
    }
    if !matches!(json.text("kind"), "" | "DeleteOptions") {
        return Err(Status::bad_request(format!("the body must be DeleteOptions, not a {}", json.text("kind"))));
    }
    let at = |field: &str| json.at(field);
    for (field, has_type, expected) in [
        ("gracePeriodSeconds", at("gracePeriodSeconds").is_i64(), "an integer"),
        ("preconditions", at("preconditions").is_object(), "an object"),
        ("preconditions.uid", at("preconditions.uid").is_string(), "a string"),
        ("preconditions.resourceVersion", at("preconditions.resourceVersion").is_string(), "a string"),
        ("orphanDependents", at("orphanDependents").is_boolean(), "a boolean"),
        ("propagationPolicy", at("propagationPolicy").is_string(), "a string"),
        ("dryRun", at("dryRun").is_array(), "a list"),
    ] {
        if !has_type && !at(field).is_null() {
            return Err(Status::bad_request(format!("DeleteOptions: {field} must be {expected}, not {}", at(field))));
        }
    }
    let grace = params.number("gracePeriodSeconds")?.or(json.int("gracePeriodSeconds"));
    let given = |field: &str| Some(json.text(field)).filter(|text| !text.is_empty()).map(str::to_owned);
    let invalid = |cause| invalid_options("DeleteOptions", cause);
    let from_query = propagation(params.text("propagationPolicy"), params.flag("orphanDependents")?);
    let policy = match from_query.map_err(invalid)? {
        Some(policy) => Some(policy),
        None => propagation(json.text("propagationPolicy"), json.at("orphanDependents").as_bool()).map_err(invalid)?,
    };
    // A misspelled dry run must not delete.
    if let Some(other) = json.list("dryRun").iter().find(|value| value.as_str() != Some("All")) {
        return Err(invalid(Cause::unsupported("dryRun", other.clone(), &["All"])));
    }
    let dry = !json.list("dryRun").is_empty();
    Ok(DeleteOptions {
        dry_run: params.dry_run().map_err(invalid)? || dry,
        grace,
        propagation: policy,
        preconditions: Preconditions {
            uid: given("preconditions.uid"),
            resource_version: given("preconditions.resourceVersion"),
        },
    })
}

async fn delete(
    front: &Arc<Handler>,
    target: &Target,
    ctx: &RequestContext,
    body: &[u8],
    rendering: RenderOptions,
) -> Result<HttpResponse, Status> {
    let options = delete_options(ctx, body)?;
    let warnings = deletion_warnings(target, &options);
    let deleted = front.api.delete(&caller(ctx), target, &options).await?;
    if !deleted.removed || target.kind.returns_deleted() {
        let response = object_response(front, 200, target, deleted.object, rendering, &WriteOptions::default()).await?;
        return Ok(with_warnings(response, warnings));
    }
    let info = target.info();
    let mut details = json!({ "name": target.name, "kind": info.plural, "uid": &*deleted.object.meta.uid });
    if !info.group.is_empty() {
        details["group"] = info.group.into();
    }
    Ok(with_warnings(success(200, rendering, Some(details)), warnings))
}

/// Upstream's warning for a Job deletion that orphans its pods.
fn deletion_warnings(target: &Target, options: &DeleteOptions) -> Vec<String> {
    let warns = target.kind.info().qualified_resource() == "jobs.batch" && options.propagation.is_none();
    let text = "child pods are preserved by default when jobs are deleted; set propagationPolicy=Background to remove them or set propagationPolicy=Orphan to suppress this warning";
    warns.then(|| text.to_owned()).into_iter().collect()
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
    front: &Arc<Handler>,
    target: &Target,
    ctx: &RequestContext,
    body: &[u8],
    rendering: RenderOptions,
) -> Result<HttpResponse, Status> {
    let options = delete_options(ctx, body)?;
    if target.info().namespaced && target.namespace.is_empty() || !supports_delete_collection(target.info()) {
        return Err(method_not_allowed());
    }

    // As upstream, the request deletes what a list with its parameters returns, and responds with that list.
    let filter = filter(target, ctx)?;
    let mut listing = match read::list(&*front.api.store, target, &filter, &list_query(ctx)?).await {
        Ok(listing) => listing,
        Err(error) => return Ok(response::error_response_with_metadata(&error.status, &error.metadata)),
    };
    listing.items = front.api.convert_and_filter(target, &filter, listing.items).await?;
    front.api.delete_all(&caller(ctx), target, &listing.items, &options).await?;

    let response = super::list_body::list(target, listing, rendering, &ctx.headers, Api::request_time().now).await;
    Ok(with_warnings(response, deletion_warnings(target, &options)))
}

/// Binds a pod to a node. If `name` is empty, it is taken from the body.
///
/// # Errors
///
/// Errors of [`Api::bind`], and 400 or 422 for an invalid body.
pub(super) async fn bind(
    front: &Arc<Handler>,
    namespace: &str,
    name: &str,
    ctx: &RequestContext,
    body: &[u8],
) -> Result<HttpResponse, Status> {
    let rendering = render_options(ctx)?;
    let mut options = options(ctx)?;
    let json = request_body::object(&ctx.headers, body, &mut options)?;
    let given = json.text("metadata.name");
    let name = if name.is_empty() { given } else { name };
    if name.is_empty() || !given.is_empty() && given != name {
        return Err(Status::bad_request("the name in the binding must be the pod's"));
    }
    front.api.bind(&caller(ctx), namespace, name, &Binding::from_json(&json)?, &options).await?;
    Ok(success(201, rendering, None))
}

/// Issues a service account token (`TokenRequest`).
async fn create_token(
    front: &Arc<Handler>,
    target: &Target,
    ctx: &RequestContext,
    body: &[u8],
    rendering: RenderOptions,
) -> Result<HttpResponse, Status> {
    let mut options = options(ctx)?;
    let json = request_body::object(&ctx.headers, body, &mut options)?;
    let response = front.api.create_token(&caller(ctx), target, json, &options).await?;
    Ok(with_warnings(
        response::negotiated(201, rendering.format, rendering.pretty, response.to_string().into()),
        options.warnings.take(),
    ))
}

fn method_not_allowed() -> Status {
    Status::new(405, "MethodNotAllowed", "the server does not allow this method on the requested resource")
}
