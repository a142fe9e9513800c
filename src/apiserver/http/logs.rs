//! Log search, `/raftsman/v1/logs`. `raftsman_logs::search::api` has the contract.

use super::body::streamed;
use super::handler::Handler;
use super::log_access::LogAccess;
use super::response::{self, HttpResponse};
use crate::auth::UserInfo;
use crate::fairness::too_many_requests;
use futures::StreamExt as _;
use http::Method;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue, X_CONTENT_TYPE_OPTIONS};
use http::request::Parts;
use raftsman_apimachinery::status::Status;
use raftsman_logs::search::{Query, SearchError};
use serde_json::json;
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

/// The path itself needs no right: each stream is authorized instead.
pub(super) async fn handle(front: &Handler, route: Route, user: UserInfo, head: Parts) -> Result<HttpResponse, Status> {
    if head.method != Method::GET {
        return Err(Status::new(405, "MethodNotAllowed", "log search supports only GET"));
    }
    // The seat is released before any host is asked, because a host that is down would hold it for seconds.
    let seat = front.acquire_seat(&user, &head).await.1?;
    let query = Query::parse(head.uri.query().unwrap_or_default()).map_err(|error| to_status(&error.into()))?;
    let name = user.name.clone();
    let access = Arc::new(LogAccess::new(front.api.clone(), user, &query));
    access.authorize()?;
    drop(seat);
    let coordinator = front.operations.log_search().ok_or_else(|| to_status(&SearchError::Unsupported))?;
    if route == Route::Histogram {
        let histogram = coordinator.histogram(query, &name, access).await.map_err(|error| to_status(&error))?;
        return Ok(response::json(200, &json!(histogram)));
    }
    let chunks = coordinator.search(query, &name, access).await.map_err(|error| to_status(&error))?;
    let mut response = HttpResponse::new(streamed(chunks.take_until(front.shutdown.clone().cancelled_owned())));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-ndjson"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}

fn to_status(error: &SearchError) -> Status {
    let message = error.to_string();
    match error {
        SearchError::Invalid(_) => Status::bad_request(message),
        SearchError::Busy => Status { message, ..too_many_requests(1) },
        SearchError::Unsupported => Status::new(404, "NotFound", message),
    }
}
