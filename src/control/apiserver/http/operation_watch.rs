//! `?watch=true` for read-only operations: streams the result, and each later result that differs.

use super::body::streamed;
use super::handler::Handler;
use super::operations::Operation;
use super::response::HttpResponse;
use bytes::Bytes;
use futures::StreamExt as _;
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use http::{HeaderValue, Method};
use raftsman_state::store::{Health, Leadership};
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// A master's lag is measured rather than signaled, so a watch also polls at this interval.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// A watch that re-executes an operation.
pub(super) struct OperationWatch {
    operation: Operation,
    leadership: watch::Receiver<Leadership>,
    health: watch::Receiver<Health>,
}

impl OperationWatch {
    /// Must be created before the first execution, so that no change is missed. `None` unless the method is GET.
    pub(super) fn new(handler: &Handler, operation: &Operation) -> Option<Self> {
        let leadership = handler.api.store().leadership();
        let health = handler.api.store().health();
        (operation.method == Method::GET).then(|| Self { operation: operation.clone(), leadership, health })
    }

    /// The next result that differs from `last`; `None` when the watch ends.
    async fn next(&mut self, handler: &Handler, last: &Value) -> Option<Value> {
        loop {
            tokio::select! {
                () = handler.shutdown.cancelled() => return None,
                changed = self.leadership.changed() => changed.ok()?,
                changed = self.health.changed() => changed.ok()?,
                () = tokio::time::sleep(POLL_INTERVAL) => {}
            }
            match handler.operations.execute(self.operation.clone()).await {
                Ok(Some((200, value))) if value != *last => return Some(value),
                Ok(Some((200, _))) => {}
                _ => return None,
            }
        }
    }

    /// Streams the first result and the following ones, one per line.
    pub(super) fn into_response(self, handler: &Arc<Handler>, first: Value) -> HttpResponse {
        let line = |value: &Value| Bytes::from(format!("{value}\n"));
        let state = (self, handler.clone(), first.clone());
        let later = futures::stream::unfold(state, move |(mut watcher, handler, last)| async move {
            let next = watcher.next(&handler, &last).await?;
            Some((line(&next), (watcher, handler, next)))
        });
        let mut response = HttpResponse::new(streamed(futures::stream::once(async move { line(&first) }).chain(later)));
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-cache, private"));
        response
    }
}
