//! Log search, `/raftsman/v1/logs`. `raftsman_logs::search::api` has the contract.

use super::body::streamed;
use super::handler::Handler;
use super::log_access::{LogAccess, whole_right};
use super::log_names::NameCheck;
use super::response::{self, HttpResponse};
use crate::auth::{Attributes, MASTERS, UserInfo};
use crate::fairness::too_many_requests;
use crate::shares::{self, RequestKind};
use crate::write::store_error;
use futures::StreamExt as _;
use http::Method;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue, X_CONTENT_TYPE_OPTIONS};
use http::request::Parts;
use raftsman_apimachinery::status::Status;
use raftsman_logs::search::{Query, SearchError};
use raftsman_state::View;
use raftsman_state::store::Health;
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::Arc;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Route {
    Lines,
    Histogram,
}

impl Route {
    /// `path` is what follows `/raftsman/v1/`.
    pub(super) fn from_path(path: &[String]) -> Option<Self> {
        match path {
            [logs] if logs == "logs" => Some(Self::Lines),
            [logs, histogram] if logs == "logs" && histogram == "histogram" => Some(Self::Histogram),
            _ => None,
        }
    }
}

/// The resource that a search reads, for audit policies. `None` for other operations.
pub(crate) fn searched_resource(path: &[String], query: &str) -> Option<Attributes> {
    Route::from_path(path).map(|_| whole_right(&Query::parse(query).unwrap_or_default()))
}

/// The path itself needs no right: each stream is authorized instead.
pub(super) async fn handle(
    handler: &Handler,
    route: Route,
    user: UserInfo,
    head: Parts,
) -> Result<HttpResponse, Status> {
    if head.method != Method::GET {
        return Err(Status::new(405, "MethodNotAllowed", "log search supports only GET"));
    }
    // The seat is released before any host is asked, because a host that is down would hold it for seconds.
    let seat = handler.acquire_seat(&user, &head).await.1?;
    let mut query = Query::parse(head.uri.query().unwrap_or_default()).map_err(|error| to_status(&error.into()))?;
    // A master that is cut off misses revocations. Administrators' rights are fixed, and they need logs most in an outage.
    let needs_quorum = query.follow || !user.is_in_group(MASTERS);
    let mut health = handler.api.store().health();
    if needs_quorum {
        let Health { ready, reason } = health.borrow().clone();
        if !ready {
            return Err(Status::unavailable(format!("this master is not ready: {reason}")));
        }
        handler.api.store().read().await.map_err(|error| store_error(&error))?;
    }

    let access = Arc::new(LogAccess::new(handler.api.clone(), user.clone(), &query));
    access.authorize()?;

    let readable = access.readable_namespaces();
    let right = counted_right(&handler.api.store().view(), &query, &readable);
    let owner = shares::search_owner(handler.api.access(), &handler.api.store().view(), &user, &right);
    let permit = handler.admit_tenant_request(&user, &right, RequestKind::LogSearch)?;

    if query.namespaces.is_empty() {
        query.namespaces = readable;
    }
    drop(seat);
    let coordinator = handler.operations.log_search().ok_or_else(|| to_status(&SearchError::Unsupported))?;

    let names =
        NameCheck { api: &handler.api, coordinator: &coordinator, user: &user, owner: &owner, access: access.clone() };
    Box::pin(names.run(&query)).await?;

    if route == Route::Histogram {
        let histogram = coordinator.histogram(query, &owner, access).await.map_err(|error| to_status(&error))?;
        return Ok(response::json(200, &json!(histogram)));
    }
    let chunks = coordinator.search(query, &owner, access).await.map_err(|error| to_status(&error))?;
    let shutdown = handler.shutdown.clone();
    // The client then resumes on another master.
    let ended = async move {
        tokio::select! {
            () = shutdown.cancelled() => {}
            _ = health.wait_for(|health| !health.ready), if needs_quorum => {}
        }
    };
    let mut response = HttpResponse::new(streamed(chunks.take_until(ended)));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-ndjson"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    shares::serve(permit, std::future::ready(Ok(response))).await
}

/// A search across the `readable` namespaces counts against a tenant among them, if possible one that it selects.
fn counted_right(view: &View, query: &Query, readable: &BTreeSet<String>) -> Attributes {
    let mut right = whole_right(query);

    let mut candidates = readable.intersection(&query.namespaces).chain(readable);
    if let Some(tenant) = candidates.find(|namespace| shares::is_tenant(view, namespace)) {
        right.namespace.clone_from(tenant);
    }

    right
}

pub(super) fn to_status(error: &SearchError) -> Status {
    let message = error.to_string();
    match error {
        SearchError::Invalid(_) => Status::bad_request(message),
        SearchError::Busy => Status { message, ..too_many_requests(1) },
        SearchError::Unsupported => Status::new(404, "NotFound", message),
    }
}
