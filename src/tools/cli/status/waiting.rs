//! Why masters do not serve. The leader cannot ask those that a restore has left out or that hold a second history.

use raftsman_client::connect::Cluster;
use serde::Serialize;
use std::time::Duration;

/// A master reports its readiness from local state.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Serialize)]
pub struct WaitingMaster {
    pub server: String,
    pub reason: String,
}

/// Asks every server that the client knows.
pub(super) async fn waiting_masters(api: &Cluster) -> Vec<WaitingMaster> {
    let queries: Vec<_> =
        (0..api.masters().count()).map(|index| tokio::time::timeout(RESPONSE_TIMEOUT, query(api, index))).collect();

    futures::future::join_all(queries).await.into_iter().flatten().flatten().collect()
}

async fn query(api: &Cluster, index: usize) -> Option<WaitingMaster> {
    let (_, body) = api.masters().get_from(index, "/readyz").await.ok()?;

    let checks = String::from_utf8_lossy(&body);
    let failure = checks.lines().find_map(|line| line.strip_prefix("[-]raft failed: "))?;
    let reason = failure.replace(char::is_control, " ");

    Some(WaitingMaster { server: api.masters().name(index), reason })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::Report;
    use raftsman_api::problems::{ObjectRef, Problem, Scope};
    use raftsman_client::connect::fake::{FakeCluster, FakeResponse};

    #[tokio::test]
    async fn only_a_failed_raft_check_gives_a_reason() {
        let fake = FakeCluster::new();
        let checks = "[+]ping ok\n[-]raft failed: not a member\n";
        let ready = fake.server(|_| FakeResponse::Json(200, "ok".to_owned())).await;
        let outsider = fake.server(move |_| FakeResponse::Json(500, checks.to_owned())).await;
        let api = fake.cluster(&[ready.address, outsider.address]).await;

        assert!(query(&api, 0).await.is_none());
        assert_eq!(query(&api, 1).await.unwrap().reason, "not a member");
    }

    #[test]
    fn a_reason_is_printed_once() {
        let waiting = WaitingMaster { server: "https://192.0.2.2:6443".to_owned(), reason: "not a member".to_owned() };
        let mut report = Report { waiting_masters: vec![waiting], ..Report::default() };
        assert!(report.text().contains("https://192.0.2.2:6443: not a member\n"));
        assert_eq!(report.json()["waitingMasters"][0]["reason"], "not a member");

        let problem = Problem::new("MasterNotReady", Scope::Cluster, ObjectRef::master("m2"), "not ready");
        report.problems.entries.push(problem.cause("not a member"));
        assert_eq!(report.text().matches("not a member").count(), 1);
    }
}
