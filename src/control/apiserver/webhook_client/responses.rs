//! The webhook responses received during one API request.

use super::{PlanError, WebhookClient, WebhookRequest, WebhookResult};
use futures::future::join_all;

/// Webhook requests and their results.
#[derive(Debug, Default)]
pub struct WebhookResponses(Vec<(WebhookRequest, WebhookResult)>);

impl WebhookResponses {
    /// Returns the result of a request.
    ///
    /// # Errors
    ///
    /// [`PlanError::NeedsWebhooks`] if it has not been sent yet.
    pub fn get(&self, request: WebhookRequest) -> Result<&WebhookResult, PlanError> {
        match self.0.iter().find(|(sent, _)| *sent == request) {
            Some((_, response)) => Ok(response),
            None => Err(PlanError::NeedsWebhooks(vec![request])),
        }
    }

    /// Sends the requests concurrently, and records their results.
    pub(crate) async fn fetch(&mut self, client: &dyn WebhookClient, requests: Vec<WebhookRequest>) {
        let results = join_all(requests.iter().map(|request| client.call(request))).await;
        self.0.extend(requests.into_iter().zip(results));
    }

    #[cfg(test)]
    pub(crate) fn add(&mut self, request: WebhookRequest, response: WebhookResult) {
        self.0.push((request, response));
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }
}
