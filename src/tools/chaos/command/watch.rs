//! Observers that record probe results and leader changes during a run.

use super::probe::Probe;
use super::progress::Progress;
use crate::record::{LeaderSample, Request, RequestError, Stream};
use raftsman_client::connect::Cluster;
use raftsman_util::error::error_chain;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

/// Time between leader polls, and the timeout of each.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Repeats a probe until the run ends. Returns the requests in order of their start.
pub async fn record_probes(
    probe: Arc<Probe>,
    progress: Arc<Progress>,
    start: Instant,
    finished: watch::Receiver<bool>,
) -> Vec<Request> {
    let mut in_flight = JoinSet::new();
    let mut requests = Vec::new();
    let mut tick = tokio::time::interval(probe.interval());
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);

    while !*finished.borrow() {
        tick.tick().await;
        // Probe concurrently, so that a hanging request does not hide when the application recovers.
        in_flight.spawn(send_request(Arc::clone(&probe), Arc::clone(&progress), start));
        while let Some(Ok(request)) = in_flight.try_join_next() {
            requests.push(request);
        }
    }
    while let Some(request) = in_flight.join_next().await {
        requests.extend(request.ok());
    }

    requests.sort_by_key(|request| request.at);
    requests
}

async fn send_request(probe: Arc<Probe>, progress: Arc<Progress>, start: Instant) -> Request {
    let at = start.elapsed();
    let error = probe.check().await.err().map(|error| RequestError::from_message(error_chain(error.as_ref())));

    progress.requests.fetch_add(1, Ordering::Relaxed);
    progress.failures.fetch_add(usize::from(error.is_some()), Ordering::Relaxed);

    let duration = start.elapsed().saturating_sub(at);
    Request { stream: Stream::Probe, through: probe.name.clone(), keep_alive_client: None, at, duration, error }
}

/// Polls all masters for the leader until the run ends, and keeps `current_leader` up to date. Returns the changes.
pub async fn record_leaders(
    api: &Cluster,
    names: &BTreeMap<u64, String>,
    start: Instant,
    finished: watch::Receiver<bool>,
    current_leader: &watch::Sender<Option<String>>,
) -> Vec<LeaderSample> {
    let name = |id: &Value| id.as_u64().and_then(|id| names.get(&id)).cloned();
    let mut changes: Vec<LeaderSample> = Vec::new();
    while !*finished.borrow() {
        let poll = |at| async move {
            match tokio::time::timeout(LEADER_POLL_INTERVAL, api.masters().get_from(at, "/raftsman/v1/status")).await {
                Ok(Ok((200, body))) => serde_json::from_slice::<Value>(&body).unwrap_or_default(),
                _ => Value::Null,
            }
        };
        let statuses = futures::future::join_all((0..api.masters().count()).map(poll)).await;

        for status in statuses.iter().filter(|status| status.is_object()) {
            let reporter = name(&status["member"]).unwrap_or_default();
            let leader = name(&status["leader"]);
            let term = status["term"].as_u64().unwrap_or_default();

            if changes.iter().all(|previous| previous.term < term || previous.leader.is_none()) && leader.is_some() {
                current_leader.send_replace(leader.clone());
            }

            let previous = changes.iter().rfind(|previous| previous.reporter == reporter);
            if previous.is_none_or(|previous| (previous.term, &previous.leader) != (term, &leader)) {
                changes.push(LeaderSample { at: start.elapsed(), reporter, leader, term });
            }
        }

        tokio::time::sleep(LEADER_POLL_INTERVAL).await;
    }

    changes
}
