//! Sends the HPA controller's queries to custom and external metrics adapters, through their APIServices.
//!
//! Mirrors Kubernetes' `pkg/controller/podautoscaler/metrics/client.go`.

use crate::metrics;
use futures::StreamExt as _;
use raftsman_apiserver::auth::UserInfo;
use raftsman_apiserver::write::Api;
use raftsman_apiserver::{NodeClients, read_group};
use raftsman_controllers::{AdapterMetrics, MetricQuery, MetricsApi};
use raftsman_reconciler::ExecuteError;
use raftsman_state::Key;
use raftsman_util::task;
use serde_json::Value;
use std::sync::Arc;
use std::time::Instant;
use url::form_urlencoded::{Serializer, byte_serialize};

/// Per autoscaler.
const MAX_CONCURRENT_QUERIES: usize = 16;

/// The client for metrics adapters, and the store for their responses.
pub struct MetricsAdapters {
    pub api: Arc<Api>,
    pub nodes: Arc<NodeClients>,
    pub results: Arc<AdapterMetrics>,
}

impl MetricsAdapters {
    /// Sends an autoscaler's queries as `user`. Does not wait, because an adapter may be slow or down.
    ///
    /// # Errors
    /// `request` is not a list of queries.
    pub(crate) fn query_in_background(
        self: &Arc<Self>,
        user: UserInfo,
        autoscaler: &Key,
        request: &Value,
    ) -> Result<(), ExecuteError> {
        let queries: Vec<MetricQuery> =
            serde_json::from_value(request.clone()).map_err(|error| ExecuteError::Rejected(error.to_string()))?;

        let adapters = self.clone();
        let autoscaler = autoscaler.clone();
        task::spawn(async move {
            let adapters = &adapters;
            let user = &user;
            let requests = queries.into_iter().map(|query| async move {
                let response = adapters.read(user, &query).await;
                (query, response)
            });

            let responses = futures::stream::iter(requests).buffered(MAX_CONCURRENT_QUERIES).collect().await;
            adapters.results.put(&autoscaler, responses);
        });

        Ok(())
    }

    async fn read(&self, user: &UserInfo, query: &MetricQuery) -> Result<Value, String> {
        let (kind, group, versions): (_, _, &[&str]) = match query.api {
            MetricsApi::Custom => ("custom", "custom.metrics.k8s.io", &["v1beta2", "v1beta1"]),
            MetricsApi::External => ("external", "external.metrics.k8s.io", &["v1beta1"]),
        };
        let start = Instant::now();
        let response = read_group((&self.api, &self.nodes), user, (group, versions), &path(query)).await;
        let response = response.ok_or_else(|| format!("no {kind} metrics API ({group}) registered"))?;
        metrics::record_read(response.as_ref().err().map(|status| status.code), start.elapsed());
        response.map_err(|status| status.message)
    }
}

/// Names come from users, so escape them to keep each within its path segment.
fn path(query: &MetricQuery) -> String {
    let segment =
        |text: &String| format!("/{}", byte_serialize(text.as_bytes()).collect::<String>().replace('+', "%20"));
    let path: String = query.path.iter().map(segment).collect();
    let parameters = Serializer::new(String::new()).extend_pairs(&query.parameters).finish();
    if parameters.is_empty() { path } else { format!("{path}?{parameters}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_names_and_selectors() {
        let query = MetricQuery {
            api: MetricsApi::Custom,
            path: ["pods", "*", "a b+c?d/e|f"].map(str::to_owned).into(),
            parameters: vec![("labelSelector".to_owned(), "app in (a,b)".to_owned())],
        };
        assert_eq!(path(&query), "/pods/*/a%20b%2Bc%3Fd%2Fe%7Cf?labelSelector=app+in+%28a%2Cb%29");
    }
}
