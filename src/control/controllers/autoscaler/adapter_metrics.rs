//! Pending queries to metrics adapters and their responses, under this leadership.
//!
//! Plans never wait for an adapter: one plan has the queries sent, and a later one finds the responses here.

use parking_lot::Mutex;
use raftsman_state::Key;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// Responses are reused by the plans that retry a failed write, but not by the next sync.
const RESPONSE_TTL: Duration = Duration::from_secs(5);
/// Queries that are unanswered for this long count as lost.
const QUERY_TIMEOUT: Duration = Duration::from_secs(60);
/// Polling for a response slows down the longer it takes.
pub(super) const MIN_POLL_INTERVAL: Duration = Duration::from_millis(100);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The API groups that adapters serve.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MetricsApi {
    /// `custom.metrics.k8s.io`: metrics of Kubernetes objects.
    Custom,
    /// `external.metrics.k8s.io`: metrics of anything else.
    External,
}

impl fmt::Display for MetricsApi {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Custom => "custom",
            Self::External => "external",
        })
    }
}

/// One request to an adapter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetricQuery {
    pub api: MetricsApi,
    /// The segments of the path after group and version, not escaped.
    pub path: Vec<String>,
    /// Query parameters, not escaped.
    pub parameters: Vec<(String, String)>,
}

/// Each query with its response list or error message.
pub type MetricResponses = Vec<(MetricQuery, Result<Value, String>)>;

/// The queries of one HPA sync.
struct Round {
    queries: Vec<MetricQuery>,
    sent_at: Duration,
    responses: Option<Arc<MetricResponses>>,
    /// When a plan first used the responses.
    first_read_at: Option<Duration>,
}

/// The current round of each HPA. The planner opens a round; the adapter client completes it.
#[derive(Default)]
pub struct AdapterMetrics(Mutex<HashMap<Key, Round>>);

impl AdapterMetrics {
    /// Stores the responses for an HPA. They are dropped if its queries have changed meanwhile.
    pub fn put(&self, hpa: &Key, responses: MetricResponses) {
        let mut rounds = self.0.lock();
        let same = |round: &&mut Round| round.queries.iter().eq(responses.iter().map(|(query, _)| query));
        if let Some(round) = rounds.get_mut(hpa).filter(same) {
            round.responses = Some(Arc::new(responses));
        }
    }

    /// How long to wait before polling again, if the HPA has pending queries.
    pub(super) fn poll_delay(&self, hpa: &Key, now: Duration) -> Option<Duration> {
        let rounds = self.0.lock();
        let elapsed = now.saturating_sub(rounds.get(hpa).filter(|round| round.responses.is_none())?.sent_at);
        (elapsed < QUERY_TIMEOUT).then(|| elapsed.clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL))
    }

    /// Fresh responses to `queries`. If there are none, opens a round, and the caller must have the queries sent.
    pub(super) fn read(&self, hpa: &Key, queries: &[MetricQuery], now: Duration) -> Option<Arc<MetricResponses>> {
        let mut rounds = self.0.lock();
        if let Some(round) = rounds.get_mut(hpa)
            && let Some(responses) = round.responses.clone()
            && round.queries == queries
            && now.saturating_sub(round.sent_at) < QUERY_TIMEOUT
            && now.saturating_sub(*round.first_read_at.get_or_insert(now)) < RESPONSE_TTL
        {
            return Some(responses);
        }

        rounds.insert(
            hpa.clone(),
            Round { queries: queries.to_vec(), sent_at: now, responses: None, first_read_at: None },
        );
        None
    }

    pub(super) fn remove(&self, hpa: &Key) {
        self.0.lock().remove(hpa);
    }
}
