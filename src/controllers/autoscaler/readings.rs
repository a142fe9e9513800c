//! What adapters of metrics were asked under this leadership, and what they said.
//!
//! No plan waits for an adapter: it has the questions sent, and a later one finds the answers here.

use crate::Key;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

/// Answers serve the plans that follow a failed write, but not the next round.
const FRESH: Duration = Duration::from_secs(5);
/// Questions that are open for so long were lost.
const LOST: Duration = Duration::from_secs(60);
/// How soon an answer is looked for: the longer it takes, the more rarely.
pub(super) const SOONEST: Duration = Duration::from_millis(100);
const LATEST: Duration = Duration::from_secs(1);

/// The API groups that adapters serve.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MetricsApi {
    /// `custom.metrics.k8s.io`: metrics of objects of the cluster.
    Custom,
    /// `external.metrics.k8s.io`: metrics of anything else.
    External,
}

/// One request to an adapter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetricQuery {
    /// Who is asked.
    pub api: MetricsApi,
    /// The segments of the path after group and version, not escaped.
    pub path: Vec<String>,
    /// Its parameters, not escaped.
    pub parameters: Vec<(String, String)>,
}

/// Each query with the list that it was answered with, or why it was not.
pub type MetricAnswers = Vec<(MetricQuery, Result<Value, String>)>;

/// One round of an autoscaler.
struct Round {
    queries: Vec<MetricQuery>,
    asked: Duration,
    answers: Option<Arc<MetricAnswers>>,
    /// When a plan first went by the answers.
    read: Option<Duration>,
}

/// The table: planners open a round, whoever asks adapters closes it.
#[derive(Default)]
pub struct Readings(Mutex<HashMap<Key, Round>>);

impl Readings {
    /// What was said to the questions of an autoscaler. It is dropped if these are others by now.
    pub fn put(&self, autoscaler: &Key, answers: MetricAnswers) {
        let mut rounds = self.0.lock();
        let same = |round: &&mut Round| round.queries.iter().eq(answers.iter().map(|(query, _)| query));
        if let Some(round) = rounds.get_mut(autoscaler).filter(same) {
            round.answers = Some(Arc::new(answers));
        }
    }

    /// When to look again, if the autoscaler's questions are open.
    pub(super) fn awaited(&self, autoscaler: &Key, now: Duration) -> Option<Duration> {
        let rounds = self.0.lock();
        let open = now.saturating_sub(rounds.get(autoscaler).filter(|round| round.answers.is_none())?.asked);
        (open < LOST).then(|| open.clamp(SOONEST, LATEST))
    }

    /// Fresh answers to these questions. Without any a round begins: the caller has them asked.
    pub(super) fn read(&self, autoscaler: &Key, queries: &[MetricQuery], now: Duration) -> Option<Arc<MetricAnswers>> {
        let mut rounds = self.0.lock();
        if let Some(round) = rounds.get_mut(autoscaler)
            && let Some(answers) = round.answers.clone()
            && round.queries == queries
            && now.saturating_sub(round.asked) < LOST
            && now.saturating_sub(*round.read.get_or_insert(now)) < FRESH
        {
            return Some(answers);
        }
        rounds.insert(autoscaler.clone(), Round { queries: queries.to_vec(), asked: now, answers: None, read: None });
        None
    }

    /// The autoscaler is gone.
    pub(super) fn forget(&self, autoscaler: &Key) {
        self.0.lock().remove(autoscaler);
    }
}
