//! The webhook responses received during one API request.

use super::{PlanError, WebhookRequest};
use serde_json::Value;

/// Webhook requests and their results.
#[derive(Debug, Default)]
pub struct WebhookResponses(Vec<(WebhookRequest, Result<Value, String>)>);

impl WebhookResponses {
    /// Returns the result of a request.
    ///
    /// # Errors
    ///
    /// [`PlanError::NeedsWebhooks`] if it has not been sent yet.
    pub fn get(&self, request: WebhookRequest) -> Result<&Result<Value, String>, PlanError> {
        match self.0.iter().find(|(sent, _)| *sent == request) {
            Some((_, response)) => Ok(response),
            None => Err(PlanError::NeedsWebhooks(vec![request])),
        }
    }

    pub(crate) fn add(&mut self, request: WebhookRequest, response: Result<Value, String>) {
        self.0.push((request, response));
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }
}
