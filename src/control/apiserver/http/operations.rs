//! Cluster operations under `/raftsman/v1/`, outside the Kubernetes API. This module authenticates and authorizes them;
//! the master supplies the implementation.

use super::handler::{AuthnResult, Handler};
use super::logs;
use super::operation_watch::{Credentials, OperationWatch};
use super::params::Params;
use super::path::{Path, parse};
use super::request_body::{self, BodyLimits};
use super::response::{self, HttpResponse};
use super::slow_body;
use crate::auth::{Attributes, UserInfo};
use crate::fairness::too_many_requests;
use bytes::Bytes;
use http::header::AUTHORIZATION;
use http::{Method, Request};
use hyper::body::Body as HttpBody;
use raftsman_apimachinery::status::Status;
use raftsman_logs::search::Coordinator;
use serde_json::Value;
use std::error::Error;
use std::sync::Arc;
use std::time::Instant;

/// A request under `/raftsman/v1/`.
#[derive(Debug, Clone)]
pub struct Operation {
    pub method: Method,
    /// The path segments after `/raftsman/v1/`.
    pub path: Vec<String>,
    /// The authenticated user; `None` for paths where [`Operations::is_open`] is true.
    pub user: Option<UserInfo>,
    /// The token of `Authorization: Bearer`.
    pub bearer: Option<String>,
    pub body: Bytes,
}

impl Operation {
    pub fn segments(&self) -> Vec<&str> {
        self.path.iter().map(String::as_str).collect()
    }
}

/// The cluster operations that a master serves in addition to the Kubernetes API.
#[async_trait::async_trait]
pub trait Operations: Send + Sync + 'static {
    /// Whether this path is served without authentication. All other paths require authorization.
    fn is_open(&self, path: &[&str]) -> bool;

    /// Whether every user may request this path, because the operation returns only what its user may read.
    fn filters_by_user(&self, _path: &[&str]) -> bool {
        false
    }

    /// Whether this operation may move the service to another master. If so, the move must not wait for the response.
    fn moves_service(&self, method: &Method, path: &[&str]) -> bool;

    /// Returns metrics in the Prometheus text format.
    fn metrics(&self) -> String {
        String::new()
    }

    /// Searches the cluster's retained logs; `None` if it keeps none.
    fn log_search(&self) -> Option<Arc<Coordinator>> {
        None
    }

    /// Executes the operation. Returns the status code and body, or `None` if there is no such operation.
    async fn execute(&self, operation: Operation) -> Result<Option<(u16, Value)>, Status>;
}

/// See [`Operations::moves_service`].
pub(super) fn moves_service<B>(handler: &Handler, request: &Request<B>) -> bool {
    let path = request.uri().path();
    // Checking the prefix avoids parsing the path twice for Kubernetes API requests.
    path.starts_with("/raftsman/")
        && matches!(parse(path), Path::Operation(path) if {
            let segments: Vec<&str> = path.iter().map(String::as_str).collect();
            handler.operations.moves_service(request.method(), &segments)
        })
}

pub(super) async fn handle<B>(
    handler: &Arc<Handler>,
    path: Vec<String>,
    params: &Params,
    authn: AuthnResult,
    certificate: &AuthnResult,
    request: Request<B>,
) -> HttpResponse
where
    B: HttpBody<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    let start = Instant::now();
    let verb = request.method().as_str().to_lowercase();

    if let Some(route) = logs::Route::from_path(&path) {
        let user = handler.effective_user(&request, authn);
        let (head, _) = request.into_parts();
        let result = match user {
            Ok(user) => logs::handle(handler, route, user, head).await,
            Err(status) => Err(status),
        };
        let response = result.unwrap_or_else(|status| response::error_response(&status));

        // Like a watch, a search has no meaningful latency.
        handler.metrics.record_request(verb_name(&verb), "", response.status().as_u16(), None);
        return response;
    }

    let response = match dispatch(handler, path, params, authn, certificate, request).await {
        Ok(((200, value), Some(followed))) => {
            followed.into_response(handler, value).unwrap_or_else(|status| response::error_response(&status))
        }
        Ok(((code, value), _)) => response::json(code, &value),
        Err(status) => response::error_response(&status),
    };
    handler.metrics.record_request(verb_name(&verb), "", response.status().as_u16(), Some(start.elapsed()));
    response
}

/// Maps the method to a fixed set of verbs, which bounds the metric's cardinality.
fn verb_name(verb: &str) -> &'static str {
    match verb {
        "get" => "get",
        "post" => "create",
        "put" => "update",
        "delete" => "delete",
        _ => "other",
    }
}

/// # Errors
/// 403 if the user may not request the operation at `path`.
pub(super) fn authorize(
    handler: &Handler,
    user: &UserInfo,
    method: &Method,
    path: &str,
    segments: &[&str],
) -> Result<(), Status> {
    if !user.is_anonymous() && handler.operations.filters_by_user(segments) {
        return Ok(());
    }

    let verb = method.as_str().to_lowercase();
    handler.authorize(user, &Attributes { verb, path: path.to_owned(), ..Attributes::default() })
}

/// Authorizes and executes the operation. Returns its result and, for `watch=true`, the state needed to watch it.
async fn dispatch<B>(
    handler: &Handler,
    path: Vec<String>,
    params: &Params,
    authn: AuthnResult,
    certificate: &AuthnResult,
    request: Request<B>,
) -> Result<((u16, Value), Option<OperationWatch>), Status>
where
    B: HttpBody<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    let segments: Vec<&str> = path.iter().map(String::as_str).collect();
    let config = handler.api.config();
    let open = handler.operations.is_open(&segments);
    let user = if open { None } else { Some(handler.effective_user(&request, authn)?) };
    let (head, body) = request.into_parts();

    let mut permit = None;
    let mut seat = None;
    let bounds = match &user {
        Some(user) => {
            seat = Some(handler.acquire_seat(user, &head).await.1?);
            authorize(handler, user, &head.method, head.uri.path(), &segments)?;
            BodyLimits::USER
        }
        None => {
            permit = Some(
                handler
                    .metrics
                    .admit_unauthenticated(config.max_unauthenticated)
                    .ok_or_else(|| too_many_requests(1))?,
            );
            BodyLimits::UNAUTHENTICATED
        }
    };

    let request_path = head.uri.path().to_owned();
    let bearer = head.headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok());
    let bearer = bearer.and_then(|value| value.strip_prefix("Bearer ")).map(|token| token.trim().to_owned());
    let method = head.method;

    let reading = request_body::read(body, bounds);
    let body = match &user {
        Some(user) => slow_body::read_for_user(reading, &mut seat, handler.api.shares(), user).await?,
        None => reading.await?,
    };

    let operation = Operation { method, path, user, bearer, body };
    let is_watch = params.flag("watch")? == Some(true);
    let followed = match &operation.user {
        Some(user) if is_watch && operation.method == Method::GET => {
            let credentials =
                Credentials { certificate: certificate.clone(), headers: head.headers, path: request_path.clone() };
            Some(OperationWatch::new(handler, &operation, user, credentials, params)?)
        }
        _ => None,
    };
    let result = handler.operations.execute(operation).await?;
    drop((permit, seat));

    let result = result.ok_or_else(|| {
        Status::new(404, "NotFound", format!("the server could not find the requested resource ({request_path})"))
    })?;
    Ok((result, followed))
}
