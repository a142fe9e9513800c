//! `?watch=true` for read-only operations: streams the result, and each later result that differs.

use super::Params;
use super::body::streamed;
use super::handler::{AuthnResult, Handler};
use super::operations::{self, Operation};
use super::response::HttpResponse;
use crate::auth::{UserInfo, impersonated_user};
use crate::shares::Permit;
use bytes::Bytes;
use futures::StreamExt as _;
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue};
use raftsman_apimachinery::status::Status;
use raftsman_state::store::{Health, Leadership};
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// A master's lag is measured rather than signaled, so a watch also polls at this interval.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// What the request was authenticated by.
pub(super) struct Credentials {
    /// The result of verifying the connection's certificate.
    pub certificate: AuthnResult,
    pub headers: HeaderMap,
    pub path: String,
}

/// A watch that re-executes an operation.
///
/// Each execution is authenticated and authorized like a new request. The watch ends when that fails, and its client learns
/// why from the response to its next request.
pub(super) struct OperationWatch {
    operation: Operation,
    credentials: Credentials,
    permit: Arc<Permit>,
    deadline: Instant,
    leadership: watch::Receiver<Leadership>,
    health: watch::Receiver<Health>,
}

impl OperationWatch {
    /// Must be created before the first execution, so that no change is missed.
    ///
    /// # Errors
    /// 400 for a malformed timeout, 429 if the user or its tenant has too many watches.
    pub(super) fn new(
        handler: &Handler,
        operation: &Operation,
        user: &UserInfo,
        credentials: Credentials,
        params: &Params,
    ) -> Result<Self, Status> {
        let store = handler.api.store();

        Ok(Self {
            operation: operation.clone(),
            credentials,
            deadline: Instant::now() + super::watch::lifetime(params)?,
            permit: handler.api.shares().admit_operation_watch(&store.view(), user)?,
            leadership: store.leadership(),
            health: store.health(),
        })
    }

    /// The next result that differs from `last`; `None` when the watch ends.
    async fn next(&mut self, handler: &Handler, last: &Value) -> Option<Value> {
        loop {
            tokio::select! {
                biased;
                () = handler.shutdown.cancelled() => return None,
                () = tokio::time::sleep_until(self.deadline) => return None,
                changed = self.leadership.changed() => changed.ok()?,
                changed = self.health.changed() => changed.ok()?,
                () = tokio::time::sleep(POLL_INTERVAL) => {}
            }

            let user = self.authorized_user(handler).await?;
            match handler.operations.execute(Operation { user: Some(user), ..self.operation.clone() }).await {
                Ok(Some((200, value))) if value != *last => return Some(value),
                Ok(Some((200, _))) => {}
                _ => return None,
            }
        }
    }

    /// `None` once the credentials are no longer accepted, or their user has lost the right to the operation.
    async fn authorized_user(&self, handler: &Handler) -> Option<UserInfo> {
        let Credentials { certificate, headers, path } = &self.credentials;
        let view = handler.api.store().view();

        let user = handler.api.access().authenticate_request(&view, certificate, headers, path).await.ok()?;
        let impersonated = impersonated_user(headers, |attributes| handler.authorize(&user, attributes)).ok()?;
        let user = impersonated.unwrap_or(user);

        operations::authorize(handler, &user, &self.operation.method, path, &self.operation.segments()).ok()?;
        Some(user)
    }

    /// The line counts against the share until the client has read it.
    fn line(&self, value: &Value) -> Result<Bytes, Status> {
        let line = Bytes::from(format!("{value}\n"));

        Ok(self.permit.reserve(line.len())?.attach(line))
    }

    /// Streams the first result and the following ones, one per line.
    ///
    /// # Errors
    /// 429 if the first result does not fit the share.
    pub(super) fn into_response(self, handler: &Arc<Handler>, first: Value) -> Result<HttpResponse, Status> {
        let first_line = self.line(&first)?;
        let later =
            futures::stream::unfold((self, handler.clone(), first), |(mut watcher, handler, last)| async move {
                let next = watcher.next(&handler, &last).await?;
                Some((watcher.line(&next).ok()?, (watcher, handler, next)))
            });

        let mut response = HttpResponse::new(streamed(futures::stream::once(async move { first_line }).chain(later)));
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-cache, private"));
        Ok(response)
    }
}
