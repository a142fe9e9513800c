//! Webhook calls made while planning a write. Planners stay pure: one that needs a webhook's response returns the
//! request, and the executor sends it and plans again with the response.

mod request;
mod responses;

pub use request::{WebhookEndpoint, WebhookRequest};
pub use responses::WebhookResponses;

use crate::dialer::RequestError;
use raftsman_apimachinery::status::Status;
use serde_json::Value;

/// Why planning produced no transaction.
#[derive(Debug)]
pub enum PlanError {
    Rejected(Status),
    /// These webhooks must be called first.
    NeedsWebhooks(Vec<WebhookRequest>),
}

impl From<Status> for PlanError {
    fn from(status: Status) -> Self {
        Self::Rejected(status)
    }
}

/// A failed call, worded as upstream's HTTP client words it. `url` includes the `timeout` parameter.
#[derive(Debug, thiserror::Error)]
pub enum WebhookError {
    #[error("Post {url:?}: {source}")]
    Request { url: String, source: RequestError },
    #[error("Post {url:?}: context deadline exceeded")]
    TimedOut { url: String },
    #[error("Post {url:?}: the response is not valid JSON: {source}")]
    InvalidJson { url: String, source: serde_json::Error },
    #[error("cannot call {endpoint}: no webhook client is configured")]
    NoClient { endpoint: WebhookEndpoint },
}

/// The body of a webhook's response, or why there is none.
pub type WebhookResult = Result<Value, WebhookError>;

/// Sends webhook requests.
#[async_trait::async_trait]
pub trait WebhookClient: Send + Sync + 'static {
    async fn call(&self, request: &WebhookRequest) -> WebhookResult;
}

/// A client that fails every call.
pub(crate) struct NoopWebhookClient;

#[async_trait::async_trait]
impl WebhookClient for NoopWebhookClient {
    async fn call(&self, request: &WebhookRequest) -> WebhookResult {
        Err(WebhookError::NoClient { endpoint: request.endpoint.clone() })
    }
}
