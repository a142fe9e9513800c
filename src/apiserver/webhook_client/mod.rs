//! Webhook calls made while planning a write. Planners stay pure: one that needs a webhook's response returns the
//! request, and the executor sends it and plans again with the response.

mod request;
mod responses;

pub use request::{WebhookEndpoint, WebhookRequest};
pub use responses::WebhookResponses;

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

/// Sends webhook requests.
#[async_trait::async_trait]
pub trait WebhookClient: Send + Sync + 'static {
    /// Returns the response body as JSON, or a description of the failure.
    async fn call(&self, request: &WebhookRequest) -> Result<Value, String>;
}

/// A client that fails every call.
pub(crate) struct NoopWebhookClient;

#[async_trait::async_trait]
impl WebhookClient for NoopWebhookClient {
    async fn call(&self, request: &WebhookRequest) -> Result<Value, String> {
        Err(format!("cannot call {}: no webhook client is configured", request.endpoint))
    }
}
