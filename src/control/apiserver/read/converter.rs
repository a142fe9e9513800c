//! Converts stored custom resources to the version that a client reads, by calling their conversion webhook.

use super::Filter;
use crate::webhook_client::WebhookClient;
use crate::write::{Target, conversion_request, merge_converted};
use raftsman_apimachinery::status::Status;
use raftsman_state::{Body, Object};
use serde_json::Value;
use std::sync::Arc;

/// Converts the objects of responses and watch events. Planners convert through their context instead.
pub(crate) struct VersionConverter {
    webhook_client: Arc<dyn WebhookClient>,
}

impl VersionConverter {
    pub(crate) fn new(webhook_client: Arc<dyn WebhookClient>) -> Self {
        Self { webhook_client }
    }

    /// Converts stored objects to the target's version. Without a conversion webhook they are returned unchanged, and
    /// rendering adapts them.
    ///
    /// # Errors
    ///
    /// The webhook failed.
    pub(crate) async fn convert(&self, target: &Target, objects: Vec<Arc<Object>>) -> Result<Vec<Arc<Object>>, Status> {
        let kind = &*target.kind;
        if kind.conversion_webhook().is_none() || objects.is_empty() {
            return Ok(objects);
        }

        let decode = |object: &Arc<Object>| serde_json::from_slice::<Value>(&object.json()).unwrap_or_default();
        let stored: Vec<Value> = objects.iter().map(decode).collect();
        let version = kind.info().api_version();
        let request_uid = uuid::Uuid::new_v4().to_string();
        let Some(review) = conversion_request(kind, &stored, &version, &request_uid) else {
            return Ok(objects);
        };

        let result = self.webhook_client.call(&review).await;
        let converted = merge_converted(kind, stored, &version, &request_uid, &result)?;

        Ok(objects.iter().zip(converted).map(|(object, json)| with_json(object, &json)).collect())
    }

    /// Converts stored objects that pass [`Filter::matches`], and keeps those that still match.
    ///
    /// # Errors
    ///
    /// The webhook failed.
    pub(crate) async fn convert_and_filter(
        &self,
        target: &Target,
        filter: &Filter,
        objects: Vec<Arc<Object>>,
    ) -> Result<Vec<Arc<Object>>, Status> {
        let mut objects = self.convert(target, objects).await?;
        objects.retain(|object| filter.matches_converted(&*target.kind, object));

        Ok(objects)
    }
}

fn with_json(object: &Object, json: &Value) -> Arc<Object> {
    let body = Body::plain(json.to_string());
    Arc::new(Object::new(object.key.clone(), object.meta.clone(), &body, object.revision))
}
