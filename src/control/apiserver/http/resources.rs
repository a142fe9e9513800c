//! Resource requests: determines the verb and target, applies API Priority and Fairness and authorization, and
//! dispatches to a handler.

use super::handler::{Handler, RequestContext};
use super::metrics::RequestLabels;
use super::negotiate::Shape;
use super::path::{EmptySegment, ResourcePath};
use super::request_body::{self, BodyLimits};
use super::response::{self, HttpResponse};
use super::{Params, components, negotiate, slow_body, table, verbs, writes};
use crate::aggregate::RequestHead;
use crate::auth::{Attributes, ReviewContext, UserInfo, review};
use crate::dialer::TargetRef;
use crate::fairness::{RequestDigest, RequestTarget, Seat, WorkEstimate};
use crate::shares::{self, RequestKind};
use crate::stream::{Proxied, proxy};
use crate::write::{Target, Warnings, WriteOptions, store_error};
use crate::{stream, usage};
use bytes::Bytes;
use http::{Method, Request};
use hyper::body::Body as HttpBody;
use raftsman_apimachinery::selector::selected_name;
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::time;
use raftsman_resources::kind::Subresource;
use raftsman_resources::reviews;
use raftsman_state::{Resource, View};
use std::error::Error;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Instant, SystemTime};
use tokio::time::timeout;

/// The API verb of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verb {
    Get,
    List,
    Watch,
    Create,
    Update,
    Patch,
    Delete,
    DeleteCollection,
    Connect,
}

impl Verb {
    fn as_str(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::List => "list",
            Self::Watch => "watch",
            Self::Create | Self::Connect => "create",
            Self::Update => "update",
            Self::Patch => "patch",
            Self::Delete => "delete",
            Self::DeleteCollection => "deletecollection",
        }
    }
}

fn method_not_allowed() -> Status {
    Status::new(405, "MethodNotAllowed", "the server does not allow this method on the requested resource")
}

fn verb(method: &Method, path: &ResourcePath, params: &Params) -> Result<Verb, Status> {
    let named = !path.name.is_empty();

    if matches!(path.subresource.as_str(), "exec" | "attach" | "portforward") {
        return if matches!(*method, Method::GET | Method::POST) {
            Ok(Verb::Connect)
        } else {
            Err(method_not_allowed())
        };
    }

    if path.subresource == "proxy" {
        // The proxied request's method determines the verb to authorize.
        return Ok(match *method {
            Method::GET | Method::HEAD | Method::OPTIONS => Verb::Get,
            Method::PUT => Verb::Update,
            Method::PATCH => Verb::Patch,
            Method::DELETE => Verb::Delete,
            _ => Verb::Create,
        });
    }

    let is_watch = path.watch || params.flag("watch")? == Some(true) && path.subresource.is_empty();
    let verb = match *method {
        Method::GET | Method::HEAD if is_watch => Verb::Watch,
        Method::GET | Method::HEAD if named => Verb::Get,
        Method::GET | Method::HEAD => Verb::List,
        Method::POST if !named || !path.subresource.is_empty() => Verb::Create,
        Method::PUT if named => Verb::Update,
        Method::PATCH if named => Verb::Patch,
        Method::DELETE if named && path.subresource.is_empty() => Verb::Delete,
        Method::DELETE if !named => Verb::DeleteCollection,
        _ => return Err(method_not_allowed()),
    };

    match (path.empty, verb) {
        // A delete with an accidentally empty name must not delete the whole collection.
        (EmptySegment::Name, Verb::DeleteCollection) => Err(Status {
            message: format!(
                "the name of the object to delete is empty; to delete all {}, remove the trailing slash from the path",
                path.plural
            ),
            ..method_not_allowed()
        }),
        (EmptySegment::Namespace, verb) if !matches!(verb, Verb::List | Verb::Watch) => {
            Err(Status::bad_request("Namespace parameter required."))
        }
        _ => Ok(verb),
    }
}

/// Handles a resource request.
pub(super) async fn handle<B>(
    handler: &Arc<Handler>,
    path: ResourcePath,
    params: Params,
    user: UserInfo,
    request: Request<B>,
) -> HttpResponse
where
    B: HttpBody<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    let start = Instant::now();
    let verb = match verb(request.method(), &path, &params) {
        Ok(verb) => verb,
        Err(status) => return response::error_response(&status),
    };

    let view = handler.api.store().view();
    let kinds = handler.api.kinds(&view);
    handler.metrics.remove_unserved_series(&kinds);
    let labels = RequestLabels::for_resource(verb.as_str(), &kinds, &path, request.headers());
    let served = kinds.by_resource(&path.group, &path.version, &path.plural);
    let deprecation = served.and_then(|kind| kind.deprecation_warning()).map(str::to_owned);

    // Streaming requests last as long as their clients want, so they take no seat.
    let is_stream = request_kind(verb, &path) == RequestKind::Stream;
    let is_long_running = is_stream || verb == Verb::Watch;
    let request_timeout = match if is_long_running { Ok(None) } else { params.timeout() } {
        Ok(request_timeout) => request_timeout,
        Err(status) => return response::error_response(&status),
    };

    let _in_flight = (!is_long_running).then(|| handler.metrics.track_request());
    let queued = (!is_stream).then(|| {
        let group = &path.group;
        let plural = &path.plural;
        let subresource = &path.subresource;
        let target = RequestTarget::Resource { group, plural, subresource, namespace: namespace(&path) };
        let digest = RequestDigest { user: &user, verb: verb.as_str(), target };
        let class = handler.fairness.classify(&view, &digest);
        let ticket = class.request_seat(&digest, || estimate_work(handler, &view, verb, &path, &params));
        (class, ticket)
    });

    // Holding the view would force copy-on-write when the state is modified.
    drop(view);

    let response = match queued {
        None => dispatch(handler, verb, path, params, user, request, None).await.unwrap_or_else(status_response),
        Some((class, ticket)) => {
            let handling = pin!(async {
                let seat = ticket.wait().await?;
                dispatch(handler, verb, path, params, user, request, Some(seat)).await
            });
            let response = match request_timeout {
                Some(request_timeout) => {
                    timeout(request_timeout, handling).await.unwrap_or_else(|_| Err(timeout_error()))
                }
                None => handling.await,
            };
            class.add_headers(response.unwrap_or_else(status_response))
        }
    };

    let duration = (!is_long_running).then(|| start.elapsed());
    handler.metrics.record_resource_request(labels, response.status().as_u16(), duration);
    response::with_warnings(response, Vec::from_iter(deprecation))
}

fn request_kind(verb: Verb, path: &ResourcePath) -> RequestKind {
    match verb {
        _ if matches!(path.subresource.as_str(), "log" | "proxy" | "fault") => RequestKind::Stream,
        Verb::Connect => RequestKind::Stream,
        Verb::Watch => RequestKind::Watch,
        Verb::Get | Verb::List => RequestKind::Read,
        Verb::Create | Verb::Update | Verb::Patch | Verb::Delete | Verb::DeleteCollection => RequestKind::Write,
    }
}

fn timeout_error() -> Status {
    Status::new(504, "Timeout", "Timeout: request did not complete within the allotted timeout")
}

fn status_response(status: Status) -> HttpResponse {
    response::error_response(&status)
}

/// Adds the warnings of admission to a response, or to the error that they may explain.
fn with_warnings(result: Result<HttpResponse, Status>, ctx: &RequestContext) -> Result<HttpResponse, Status> {
    Ok(response::with_warnings(result.unwrap_or_else(status_response), ctx.warnings.take()))
}

/// Returns the namespace of a request. A Namespace object counts as inside itself, so access to everything in a
/// namespace includes the Namespace.
fn namespace(path: &ResourcePath) -> &str {
    let is_namespace = path.group.is_empty() && path.plural == "namespaces";
    if is_namespace { &path.name } else { &path.namespace }
}

/// The estimated length of a list of one node's pods.
const TYPICAL_PODS_PER_NODE: i64 = 110;

/// Whether a field selector requires one node. An empty name selects all unbound pods.
fn selects_node(selector: &str) -> bool {
    let node = selector.split(',').find_map(|term| term.strip_prefix("spec.nodeName="));
    node.is_some_and(|node| !node.trim_matches(['=', ' ']).is_empty())
}

/// Estimates the cost of a request for API Priority and Fairness.
fn estimate_work(handler: &Handler, view: &View, verb: Verb, path: &ResourcePath, params: &Params) -> WorkEstimate {
    let resource = || Resource::new(&path.group, &path.plural);
    match verb {
        Verb::List | Verb::Watch => {
            let is_single = !path.name.is_empty()
                || params.text("fieldSelector").split(',').any(|field| field.starts_with("metadata.name="));
            let sends_all = verb == Verb::List
                || matches!(params.text("resourceVersion"), "" | "0")
                || params.has("sendInitialEvents") && params.text("sendInitialEvents") != "false";
            if is_single || !sends_all {
                return WorkEstimate::ONE;
            }

            let is_indexed =
                path.group.is_empty() && path.plural == "pods" && selects_node(params.text("fieldSelector"));
            let limit = if is_indexed { Some(TYPICAL_PODS_PER_NODE) } else { params.number("limit").ok().flatten() };
            WorkEstimate::list(view.table(&resource()), limit)
        }
        Verb::Create | Verb::Update | Verb::Patch | Verb::Delete if path.subresource != "token" => {
            WorkEstimate::write(handler.feeds.watch_count(&resource(), &path.namespace))
        }
        _ => WorkEstimate::ONE,
    }
}

async fn dispatch<B>(
    handler: &Arc<Handler>,
    verb: Verb,
    path: ResourcePath,
    params: Params,
    user: UserInfo,
    request: Request<B>,
    seat: Option<Seat>,
) -> Result<HttpResponse, Status>
where
    B: HttpBody<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    let resource =
        if path.subresource.is_empty() { path.plural.clone() } else { format!("{}/{}", path.plural, path.subresource) };
    // A field selector on `metadata.name` reads only that object, so it is authorized by name.
    let name = match verb {
        Verb::List | Verb::Watch if path.name.is_empty() => selected_name(params.text("fieldSelector")),
        _ => None,
    };
    let attributes = Attributes {
        verb: verb.as_str().to_owned(),
        group: path.group.clone(),
        resource,
        namespace: namespace(&path).to_owned(),
        name: name.unwrap_or_else(|| path.name.clone()),
        path: String::new(),
    };
    handler.api.access().authorize_selection(
        &handler.api.store().view(),
        &user,
        &attributes,
        params.text("fieldSelector"),
    )?;

    let permit = handler.admit_tenant_request(&user, &attributes, request_kind(verb, &path))?;
    if let Some(permit) = &permit {
        permit.hold(super::request_memory::held_bytes(&request))?;
    }

    let handling = pin!(dispatch_authorized(handler, verb, path, params, user, request, seat));
    shares::serve(permit, handling).await
}

async fn dispatch_authorized<B>(
    handler: &Arc<Handler>,
    verb: Verb,
    path: ResourcePath,
    params: Params,
    user: UserInfo,
    request: Request<B>,
    mut seat: Option<Seat>,
) -> Result<HttpResponse, Status>
where
    B: HttpBody<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    let (mut parts, body) = request.into_parts();
    let upgrade = parts.extensions.remove::<hyper::upgrade::OnUpgrade>();
    let uri = parts.uri;
    let reset = parts.extensions.remove().unwrap_or_default();
    let revocation = parts.extensions.remove().unwrap_or_default();
    let ctx = RequestContext {
        method: parts.method,
        headers: parts.headers,
        params,
        user,
        warnings: Warnings::default(),
        reset,
        revocation,
    };

    if path.group.is_empty() && path.plural == components::PLURAL {
        return match verb {
            _ if !path.namespace.is_empty() || !path.subresource.is_empty() => Err(not_found()),
            Verb::Get | Verb::List => components::components(handler, &path.name, &ctx),
            _ => Err(method_not_allowed()),
        };
    }

    // Only the built-in metrics API has the history that the dashboard shows.
    let needs_built_in = path.group == usage::GROUP && ctx.params.flag("past")? == Some(true);
    if !needs_built_in
        && let Some(service) = handler.aggregator.find(&handler.api.store().view(), &path.group, &path.version)
    {
        let head = RequestHead { method: &ctx.method, uri: &uri, headers: &ctx.headers };
        return service.proxy(handler, &ctx.user, head, body, ctx.tunnel(upgrade)).await;
    }

    if path.group == usage::GROUP {
        return handle_metrics(handler, verb, path, &ctx).await;
    }

    if path.subresource == "proxy" && path.group.is_empty() && path.version == "v1" && path.plural == "nodes" {
        let reference = TargetRef { plural: "nodes", namespace: "", name: &path.name };
        return with_warnings(
            stream::node_proxy(handler, &Proxied { reference, rest: &path.rest }, &ctx, &uri).await,
            &ctx,
        );
    }

    if path.subresource == "proxy" && path.group.is_empty() && path.version == "v1" && !path.namespace.is_empty() {
        let served = matches!(path.plural.as_str(), "pods" | "services");
        let reference = TargetRef { plural: &path.plural, namespace: &path.namespace, name: &path.name };
        let proxied = Proxied { reference, rest: &path.rest };
        return if served {
            with_warnings(proxy(handler, &proxied, &ctx, &uri, body, upgrade).await, &ctx)
        } else {
            Err(not_found())
        };
    }

    if verb == Verb::Create && path.group.is_empty() && path.plural == "pods" && path.subresource == "fault" {
        // Not in the registry, so that discovery and OpenAPI of the core group stay those of Kubernetes.
        let target = resolve_target(handler, &ResourcePath { subresource: String::new(), ..path }).await?;
        let body = request_body::read(body, BodyLimits::USER).await?;
        return stream::fault(handler, &target, &ctx, body).await;
    }

    if verb == Verb::Create && path.name.is_empty() {
        if let Some(response) = create_in_collection(handler, &path, &ctx, body, &mut seat).await? {
            return Ok(response);
        }
        // The body is consumed, and no handler matched.
        return Err(not_found());
    }

    let target = resolve_target(handler, &path).await?;
    match verb {
        Verb::Get if target.subresource == Some(Subresource::Log) => {
            stream::logs(handler, &target, &ctx, upgrade).await
        }
        Verb::Connect => with_warnings(stream::connect(handler, &target, &ctx, upgrade).await, &ctx),
        Verb::Get => verbs::get(handler, &target, &ctx).await,
        Verb::List => {
            let mut response = verbs::list(handler, &target, &ctx).await?;
            if let Some(sending) = seat.and_then(Seat::hold_while_streaming) {
                response.body_mut().on_chunk(move || sending.record_chunk());
            }
            Ok(response)
        }
        Verb::Watch => verbs::watch(handler, &target, &ctx, seat, upgrade).await,
        Verb::Create | Verb::Update | Verb::Patch | Verb::Delete | Verb::DeleteCollection => {
            let body = slow_body::read_for_write(request_body::read(body, BodyLimits::USER), &mut seat).await?;
            writes::write(handler, verb, &target, &ctx, &body).await
        }
    }
}

/// Serves `metrics.k8s.io`. Names and labels come from the core Node and Pod objects.
async fn handle_metrics(
    handler: &Arc<Handler>,
    verb: Verb,
    path: ResourcePath,
    ctx: &RequestContext,
) -> Result<HttpResponse, Status> {
    let served = path.version == usage::VERSION && path.subresource.is_empty();
    let target =
        resolve_target(handler, &ResourcePath { group: String::new(), version: "v1".to_owned(), ..path }).await?;
    match verb {
        _ if !served || !target.is_core("nodes") && !target.is_core("pods") => Err(not_found()),
        Verb::Get | Verb::List => verbs::usage(handler, &target, ctx).await,
        _ => Err(method_not_allowed()),
    }
}

pub(super) fn not_found() -> Status {
    Status::new(404, "NotFound", "the server could not find the requested resource")
}

/// Handles a POST to a collection: objects, bindings, and reviews, which are evaluated and not stored.
async fn create_in_collection<B>(
    handler: &Arc<Handler>,
    path: &ResourcePath,
    ctx: &RequestContext,
    body: B,
    seat: &mut Option<Seat>,
) -> Result<Option<HttpResponse>, Status>
where
    B: HttpBody<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    if reviews::GROUPS.contains(&path.group.as_str()) && path.version == "v1" {
        let bounds = if path.plural.starts_with("selfsubject") { BodyLimits::SELF_REVIEW } else { BodyLimits::USER };
        let body =
            slow_body::read_for_user(request_body::read(body, bounds), seat, handler.api.shares(), &ctx.user).await?;
        let json = request_body::object(&ctx.headers, &body, &mut WriteOptions::default())?;

        let now = time::from_system(SystemTime::now()).as_second();
        let reviewer = ReviewContext { access: handler.api.access(), view: &handler.api.store().view(), now };
        return match review(&reviewer, &path.group, &path.plural, &path.namespace, &ctx.user, &json) {
            Some(response) => {
                let format = negotiate::without_tables(&ctx.headers)?;
                let response = match format.shape {
                    Shape::Metadata => table::metadata(&response?, format),
                    _ => response?,
                };
                let pretty = negotiate::is_pretty(&ctx.headers, &ctx.params);
                Ok(Some(response::negotiated(201, format, pretty, response.to_string().into())))
            }
            None => Ok(None),
        };
    }

    if path.group.is_empty() && path.plural == "bindings" && !path.namespace.is_empty() {
        let body = slow_body::read_for_write(request_body::read(body, BodyLimits::USER), seat).await?;
        return writes::bind(handler, &path.namespace, "", ctx, &body).await.map(Some);
    }

    let target = resolve_target(handler, path).await?;
    let body = slow_body::read_for_write(request_body::read(body, BodyLimits::USER), seat).await?;
    writes::write(handler, Verb::Create, &target, ctx, &body).await.map(Some)
}

/// Resolves a path to a kind, name and subresource.
async fn resolve_target(handler: &Handler, path: &ResourcePath) -> Result<Target, Status> {
    let lookup = |view: &View| handler.api.kinds(view).by_resource(&path.group, &path.version, &path.plural).cloned();
    let kind = match lookup(&handler.api.store().view()) {
        Some(kind) => kind,
        // The CRD may be so new that this master has not applied it yet.
        None => {
            lookup(&handler.api.store().read().await.map_err(|error| store_error(&error))?).ok_or_else(not_found)?
        }
    };

    let info = kind.info();
    let has_namespace = !path.namespace.is_empty() || path.empty == EmptySegment::Namespace;
    if !info.namespaced && has_namespace || !path.rest.is_empty() {
        return Err(not_found());
    }
    if info.namespaced && path.namespace.is_empty() && !path.name.is_empty() {
        return Err(not_found());
    }

    let part = match path.subresource.as_str() {
        "" => None,
        part => Some(
            info.subresources.iter().copied().find(|subresource| subresource.path() == part).ok_or_else(not_found)?,
        ),
    };
    Ok(Target { subresource: part, ..Target::new(kind, path.namespace.as_str(), path.name.as_str()) })
}
