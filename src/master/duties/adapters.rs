//! Carries the questions of autoscalers to adapters of metrics, through the API services that are registered for them.

use futures::StreamExt as _;
use raftsman_apiserver::auth::UserInfo;
use raftsman_apiserver::write::Api;
use raftsman_apiserver::{NodeClients, read_group};
use raftsman_controllers::{ExecuteError, MetricQuery, MetricsApi, Readings};
use raftsman_state::Key;
use serde_json::Value;
use std::sync::Arc;
use url::form_urlencoded::{Serializer, byte_serialize};

/// So many metrics of one autoscaler are asked for at once.
const AT_ONCE: usize = 16;

/// The way to adapters, and where their answers go.
pub struct Adapters {
    pub api: Arc<Api>,
    pub nodes: Arc<NodeClients>,
    pub readings: Arc<Readings>,
}

impl Adapters {
    /// Sends an autoscaler's questions in a user's name, and does not wait: an adapter may take long, or be dead.
    ///
    /// # Errors
    /// They are no such questions.
    pub fn ask(self: &Arc<Self>, user: UserInfo, autoscaler: &Key, question: &Value) -> Result<(), ExecuteError> {
        let queries: Vec<MetricQuery> =
            serde_json::from_value(question.clone()).map_err(|error| ExecuteError::Refused(error.to_string()))?;
        let (adapters, autoscaler) = (self.clone(), autoscaler.clone());
        tokio::spawn(async move {
            let (adapters, user) = (&adapters, &user);
            let asked = queries.into_iter().map(|query| async move {
                let answer = adapters.read(user, &query).await;
                (query, answer)
            });
            let answers = futures::stream::iter(asked).buffered(AT_ONCE).collect().await;
            adapters.readings.put(&autoscaler, answers);
        });
        Ok(())
    }

    async fn read(&self, user: &UserInfo, query: &MetricQuery) -> Result<Value, String> {
        let (what, group, versions): (_, _, &[&str]) = match query.api {
            MetricsApi::Custom => ("custom", "custom.metrics.k8s.io", &["v1beta2", "v1beta1"]),
            MetricsApi::External => ("external", "external.metrics.k8s.io", &["v1beta1"]),
        };
        let answer = read_group((&self.api, &self.nodes), user, (group, versions), &path(query)).await;
        answer.ok_or_else(|| format!("no {what} metrics API ({group}) registered"))?.map_err(|status| status.message)
    }
}

/// Names are users' texts: none of them leads out of its segment.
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
    fn names_and_selectors_stay_where_they_are() {
        let query = MetricQuery {
            api: MetricsApi::Custom,
            path: ["pods", "*", "a b+c?d/e|f"].map(str::to_owned).into(),
            parameters: vec![("labelSelector".to_owned(), "app in (a,b)".to_owned())],
        };
        assert_eq!(path(&query), "/pods/*/a%20b%2Bc%3Fd%2Fe%7Cf?labelSelector=app+in+%28a%2Cb%29");
    }
}
