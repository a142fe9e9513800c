//! Probes each master for its readiness and Raft status.

use raftsman_client::connect::{Cluster, NoResponse};
use raftsman_client::quorum::Quorum;
use serde_json::Value;
use std::time::Duration;

/// How long to wait for a dead leader's successor.
const LEADER_WAIT_SECONDS: u64 = 2;

/// Ample for a master to report its local state; a dead machine never responds.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// One master's responses to `/readyz` and `/raftsman/v1/status`.
#[derive(Debug)]
pub struct MasterStatus {
    ready: Result<u16, NoResponse>,
    status: Value,
}

/// Probes the servers with these indexes. If none of the responding masters leads, asks them again, waiting for a
/// leader.
pub async fn probe_masters(api: &Cluster, indexes: impl IntoIterator<Item = usize>) -> Vec<MasterStatus> {
    let indexes: Vec<usize> = indexes.into_iter().collect();
    let probe = |index: usize| async move {
        let both = async { tokio::join!(api.masters().get_from(index, "/readyz"), fetch_status(api, index, "")) };
        let result = tokio::time::timeout(PROBE_TIMEOUT, both).await;
        let (ready, status) = result.unwrap_or((Err(NoResponse::TimedOut), Value::Null));
        MasterStatus { ready: ready.map(|(code, _)| code), status }
    };
    let mut masters = futures::future::join_all(indexes.iter().copied().map(probe)).await;

    let Some(query) = leader_wait_query(&masters) else {
        return masters;
    };

    let responsive = masters.iter_mut().zip(indexes).filter(|(master, _)| !master.status.is_null());
    let retries = responsive.map(|(master, index)| {
        let query = &query;
        async move { master.status = fetch_status(api, index, query).await }
    });
    futures::future::join_all(retries).await;

    masters
}

/// The member ID of the master at the virtual IP, which is the server with this index.
///
/// # Errors
/// Fails if there is no response.
pub async fn vip_holder(api: &Cluster, index: usize) -> Result<Option<u64>, NoResponse> {
    let response = tokio::time::timeout(PROBE_TIMEOUT, api.masters().get_from(index, "/raftsman/v1/status")).await;
    let (_, body) = response.unwrap_or(Err(NoResponse::TimedOut))?;
    let status: Value = serde_json::from_slice(&body).unwrap_or_default();
    Ok(status["member"].as_u64())
}

async fn fetch_status(api: &Cluster, index: usize, query: &str) -> Value {
    match api.masters().get_from(index, &format!("/raftsman/v1/status{query}")).await {
        Ok((200, body)) => serde_json::from_slice(&body).unwrap_or_default(),
        _ => Value::Null,
    }
}

/// The query that waits for a new leader if no responding master leads, as the leader that they name is gone. `None`
/// without quorum, when there will be no leader.
fn leader_wait_query(masters: &[MasterStatus]) -> Option<String> {
    let statuses: Vec<Value> = masters.iter().map(|masters| masters.status.clone()).filter(Value::is_object).collect();
    if Quorum::from_statuses(&statuses).is_some_and(|quorum| quorum.is_lost()) {
        return None;
    }
    let newest = masters.iter().filter(|masters| masters.term().is_some()).max_by_key(|masters| masters.term())?;
    if masters.iter().any(|masters| masters.is_leader() && masters.term() == newest.term()) {
        return None;
    }
    let exclude_leader = newest.leader().map_or(String::new(), |leader| format!("&leaderOtherThan={leader}"));
    Some(format!("?leaderWithinSeconds={LEADER_WAIT_SECONDS}{exclude_leader}"))
}

impl MasterStatus {
    pub fn is_ready(&self) -> bool {
        matches!(self.ready, Ok(200))
    }

    /// Text of the `READY` column.
    pub fn readiness(&self) -> String {
        match &self.ready {
            Ok(200) => "yes".to_owned(),
            Ok(code) => format!("no ({code})"),
            Err(NoResponse::Refused) => "refused".to_owned(),
            Err(NoResponse::TimedOut) => "no answer".to_owned(),
            Err(NoResponse::Other(reason)) => format!("no ({reason})"),
        }
    }

    /// Index of the last applied log entry.
    pub fn applied(&self) -> Option<u64> {
        self.status["applied"].as_u64()
    }

    /// The latest store revision.
    pub fn revision(&self) -> Option<u64> {
        self.status["revision"].as_u64()
    }

    /// Whether the master considers itself the leader.
    pub fn is_leader(&self) -> bool {
        self.leader().is_some() && self.leader() == self.member()
    }

    /// Member ID of the leader known to this master.
    pub fn leader(&self) -> Option<u64> {
        self.status["leader"].as_u64()
    }

    fn term(&self) -> Option<u64> {
        self.status["term"].as_u64()
    }

    pub fn member(&self) -> Option<u64> {
        self.status["member"].as_u64()
    }

    /// Process start time, in Unix milliseconds.
    pub fn started(&self) -> Option<u64> {
        self.status["started"].as_u64()
    }

    /// How many log entries `member` is behind. Only the leader knows this.
    pub fn lag_of(&self, member: u64) -> Option<u64> {
        let members = self.status["members"].as_array()?;
        let matched = members.iter().find(|other| other["id"] == member)?["matched"].as_u64()?;
        Some(self.status["last_log"].as_u64()?.saturating_sub(matched))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use serde_json::json;

    impl MasterStatus {
        pub(in crate::masters) fn set(&mut self, field: &str, value: Value) {
            self.status[field] = value;
        }
    }

    pub(crate) fn ready_master(member: u64, term: u64, leader: Option<u64>) -> MasterStatus {
        MasterStatus { ready: Ok(200), status: json!({ "member": member, "term": term, "leader": leader }) }
    }

    pub(crate) fn down_master() -> MasterStatus {
        MasterStatus { ready: Err(NoResponse::Refused), status: Value::Null }
    }

    #[test]
    fn waits_for_leader_only_if_no_responder_leads() {
        assert_eq!(leader_wait_query(&[ready_master(1, 3, Some(2)), ready_master(2, 3, Some(2)), down_master()]), None);
        assert_eq!(leader_wait_query(&[down_master(), down_master()]), None, "no master to ask");
        let killed = [ready_master(1, 3, Some(2)), down_master(), ready_master(3, 3, Some(2))];
        assert_eq!(leader_wait_query(&killed).as_deref(), Some("?leaderWithinSeconds=2&leaderOtherThan=2"));
        let voting = [ready_master(1, 4, None), down_master(), ready_master(3, 3, Some(2))];
        assert_eq!(leader_wait_query(&voting).as_deref(), Some("?leaderWithinSeconds=2"));
        let deposed = [ready_master(1, 4, Some(3)), ready_master(2, 3, Some(2)), down_master()];
        assert_eq!(leader_wait_query(&deposed).as_deref(), Some("?leaderWithinSeconds=2&leaderOtherThan=3"));
    }

    #[test]
    fn formats_readiness() {
        assert_eq!(down_master().readiness(), "refused");
        assert_eq!(ready_master(1, 3, Some(1)).readiness(), "yes");
    }
}
