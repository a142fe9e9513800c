//! Detects quorum loss. The remaining masters wait for the others, so requests would otherwise hang.

use crate::connect::error::ConnectError;
use crate::connect::masters::Masters;
use crate::connect::no_response::NoResponse;
use crate::quorum::Quorum;
use serde_json::Value;
use std::sync::{Arc, PoisonError};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// A request slower than this triggers a health check of the masters.
const SLOW_REQUEST_DELAY: Duration = Duration::from_millis(700);
/// A healthy master responds to a small request within this time.
const HEALTH_CHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// Rounds without any response that count as an outage. More than one, to tolerate high latency.
const MAX_SILENT_ROUNDS: u32 = 2;
/// Served from the master's local state.
const STATUS_PATH: &str = "/raftsman/v1/status";
/// A small read that requires quorum.
const QUORUM_READ_PATH: &str = "/api/v1/namespaces/default";

/// Status code and body.
type Reply = Result<(u16, Vec<u8>), NoResponse>;

/// One master's replies in a health check.
#[derive(Clone)]
pub(super) struct Health {
    /// For [`QUORUM_READ_PATH`].
    quorum_read: Reply,
    /// For [`STATUS_PATH`].
    status: Reply,
}

/// One health check of all masters. When finished, holds their replies by index.
pub(super) type HealthRound = watch::Receiver<Option<Vec<Health>>>;

impl Masters {
    /// Resolves with the reason once it is certain that no master can serve requests. Never resolves if one can.
    pub(super) async fn wait_for_outage(self: &Arc<Self>, is_write: bool) -> ConnectError {
        // Skip the delay if a round is running: an earlier request, such as discovery, was slow but succeeded.
        if self.last_health_round.lock().unwrap_or_else(PoisonError::into_inner).as_ref().is_none_or(is_finished) {
            sleep(SLOW_REQUEST_DELAY).await;
        }

        let mut silent = 0;
        loop {
            let replies = self.health_round().wait_for(Option::is_some).await.ok().and_then(|replies| replies.clone());
            let replies = replies.unwrap_or_default();

            // A 4xx response also shows that the master is serving.
            if replies.iter().any(|health| health.quorum_read.as_ref().is_ok_and(|(code, _)| *code < 500)) {
                // The request is merely slow.
                return std::future::pending().await;
            }

            let statuses = replies.iter().filter_map(|health| health.status.as_ref().ok());
            let statuses: Vec<Value> = statuses
                .filter_map(|(code, body)| serde_json::from_slice(body).ok().filter(|_| *code == 200))
                .collect();
            match Quorum::from_statuses(&statuses) {
                Some(quorum) if quorum.is_lost() => return ConnectError::NoQuorum { quorum, is_write },
                // An election, a startup or a partition: the request may still succeed.
                Some(_) => silent = 0,
                None => silent += 1,
            }

            if silent == MAX_SILENT_ROUNDS {
                let reasons = replies
                    .iter()
                    .enumerate()
                    .filter_map(|(index, health)| Some((index, health.status.as_ref().err()?)));
                let tried = reasons.map(|(index, reason)| format!("{}: {reason}", self.name(index))).collect();
                return ConnectError::Unreachable { tried };
            }

            sleep(SLOW_REQUEST_DELAY).await;
        }
    }

    /// Returns the running round, or starts one. A round outlives the request that started it.
    fn health_round(self: &Arc<Self>) -> HealthRound {
        let mut current = self.last_health_round.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(running) = current.as_ref().filter(|round| !is_finished(round)) {
            return running.clone();
        }

        let (sender, round) = watch::channel(None);
        let masters = Arc::clone(self);
        tokio::spawn(async move {
            let masters = &masters;
            let check = |index| async move {
                let (quorum_read, status) = tokio::join!(
                    masters.get_with_timeout(index, QUORUM_READ_PATH),
                    masters.get_with_timeout(index, STATUS_PATH)
                );
                Health { quorum_read, status }
            };
            sender.send_replace(Some(futures::future::join_all((0..masters.count()).map(check)).await));
        });

        current.insert(round).clone()
    }

    async fn get_with_timeout(&self, index: usize, path: &str) -> Reply {
        timeout(HEALTH_CHECK_TIMEOUT, self.get_from(index, path)).await.unwrap_or(Err(NoResponse::TimedOut))
    }
}

fn is_finished(round: &HealthRound) -> bool {
    round.borrow().is_some()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connect::ClientError;
    use crate::connect::fake::{FakeCluster, FakeResponse};
    use http::Method;
    use serde_json::json;
    use std::time::Instant;

    /// The last of three masters: serves its local status and hangs on anything that needs quorum.
    fn sole_survivor(line: &str) -> FakeResponse {
        if !line.contains(STATUS_PATH) {
            return FakeResponse::Hang;
        }
        let members: Vec<Value> =
            (1..=3).map(|id| json!({ "id": id, "name": format!("m{id}"), "voter": true })).collect();
        FakeResponse::Json(200, json!({ "member": 1, "term": 4, "leader": 2, "members": members }).to_string())
    }

    #[tokio::test]
    async fn reports_quorum_loss_quickly() {
        let fake = FakeCluster::new();
        let survivor = fake.server(sole_survivor).await;
        let gone = [fake.server(|_| FakeResponse::Hang).await, fake.server(|_| FakeResponse::Hang).await];
        let cluster = fake.cluster(&[gone[0].address, survivor.address, gone[1].address]).await;
        let body = json!({});

        let start = Instant::now();
        let (read, written) = tokio::join!(
            cluster.read("/api/v1/pods"),
            cluster.write(Method::POST, "/api/v1/namespaces", "application/json", &body)
        );
        assert!(start.elapsed() < Duration::from_secs(4), "{:?}", start.elapsed());

        let expected = "reachable (m1), quorum requires 2: start m2 or m3";
        for (response, may_be_applied) in [(read, false), (written, true)] {
            let error = response.unwrap_err();
            assert!(matches!(error, ClientError::Connect(ConnectError::NoQuorum { .. })), "{error}");
            let text = error.to_string();
            assert!(text.contains(expected) && text.contains("may still be applied") == may_be_applied, "{text}");
        }
    }

    #[tokio::test]
    async fn later_request_reuses_running_health_round() {
        use futures::FutureExt as _;
        let fake = FakeCluster::new();
        let survivor = fake.server(sole_survivor).await;
        let cluster = fake.cluster(&[survivor.address]).await;
        let mut round = cluster.masters().health_round();
        let mut next = std::pin::pin!(cluster.masters().wait_for_outage(false));
        assert!(futures::poll!(&mut next).is_pending());
        round.wait_for(Option::is_some).await.unwrap();
        assert!(matches!(next.now_or_never(), Some(ConnectError::NoQuorum { .. })), "a new round was started");
    }

    #[tokio::test]
    async fn waits_for_slow_response_from_healthy_master() {
        let fake = FakeCluster::new();
        let healthy = fake.server(|line| {
            if line.contains(QUORUM_READ_PATH) { FakeResponse::Json(404, "{}".to_owned()) } else { sole_survivor(line) }
        });
        let cluster = fake.cluster(&[healthy.await.address]).await;
        assert!(timeout(SLOW_REQUEST_DELAY * 2, cluster.masters().wait_for_outage(false)).await.is_err());
    }
}
