//! Member status: this master's own, and the combined report for the cluster.

use crate::certificates::Problems;
use crate::members::keys::has_keys;
use crate::members::service::request_with_timeout;
use crate::members::unreachable::describe_cause;
use futures::future::join_all;
use raftsman_api::problems::{NODE_UNCONFIRMED, ObjectRef, Problem, Scope};
use raftsman_apiserver::write::Api;
use raftsman_master_backups::BackupStatus;
use raftsman_master_base::{LeaderStatus, NodeContact, Peers, WarningSource};
use raftsman_master_quota::QuotaStore;
use raftsman_pki::{HostCredentials, days_left};
use raftsman_proto::v1::membership_client::MembershipClient;
use raftsman_proto::v1::{DescribeRequest, DescribeResponse};
use raftsman_state::store::{Store, StoreStatus};
use raftsman_state::{View, level};
use raftsman_store::{RaftStore, is_tiebreaker};
use serde_json::{Value, json};
use std::error::Error as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A master that does not respond in time is listed without details.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(1);
/// A request that fails within this time is sent once more.
const RETRY_WINDOW: Duration = Duration::from_millis(400);
/// Right after an election all nodes are unconfirmed, and one is enough to make the state unknown.
const MAX_UNCONFIRMED_NODES: usize = 20;

/// Why another master's status is not known.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DescribeError {
    #[error("the master is unreachable")]
    NoChannel,
    #[error("{reporter} cannot reach {name} at {address}: {source}")]
    Unreachable { reporter: String, name: String, address: String, source: TransportError },
    /// The master was removed during the request.
    #[error(transparent)]
    Removed(TransportError),
    /// The other master sent this error, so it is reachable.
    #[error("{}", .0.message())]
    Rejected(#[source] tonic::Status),
    #[error("member {member} has this master's address")]
    OtherMember { member: u64 },
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum TransportError {
    #[error("{}", describe_cause(.0))]
    Failed(#[source] tonic::Status),
    #[error("no response within {} s", DESCRIBE_TIMEOUT.as_secs())]
    TimedOut,
}

/// What all masters report.
pub struct MemberSurvey {
    /// The body of `/raftsman/v1/members`.
    pub members: Value,
    /// What the leader's tasks have found.
    pub task_problems: Vec<Problem>,
}

/// The sources of member status.
pub struct MemberStatus {
    pub store: Arc<RaftStore>,
    pub peers: Arc<Peers>,
    pub credentials: HostCredentials,
    pub api: Arc<Api>,
    /// The nodes and masters that were rejected for following another history.
    pub lineage: Arc<dyn WarningSource>,
    /// The masters whose release cannot run with this one.
    pub window: Arc<dyn WarningSource>,
    pub problems: Arc<Problems>,
    /// The PKI directory.
    pub pki: PathBuf,
    /// The data directory.
    pub data_dir: PathBuf,
    pub quota: Arc<QuotaStore>,
    pub leader_status: Arc<LeaderStatus>,
    pub node_contact: Arc<dyn NodeContact>,
    pub backups: Arc<BackupStatus>,
    pub logs: raftsman_logs::host::HostLogs,
}

impl MemberStatus {
    pub(crate) fn describe_local(&self) -> DescribeResponse {
        let health = self.store.health().borrow().clone();
        let now = jiff::Timestamp::now().as_second();
        let days = |certificate: &str| days_left(certificate, now).unwrap_or_default();
        let pems = self.credentials.current();

        // The view is the older one, so the reported revision includes any write that took a silent node off the list.
        let view = self.store.view();
        let status = self.store.status();
        let problems = [self.leader_status.problems(), self.unconfirmed_nodes(&status, &view)].concat();

        let disk = nix::sys::statvfs::statvfs(&self.data_dir).ok();
        let bytes = |blocks: u64| disk.map_or(0, |disk| blocks.saturating_mul(disk.fragment_size()));

        DescribeResponse {
            version: raftsman_util::version::current().to_owned(),
            store: serde_json::to_vec(&status).unwrap_or_default().into(),
            ready: health.ready,
            reason: health.reason,
            certificate_days: days(&pems.certificate),
            authority_days: days(&pems.ca),
            disk_free: bytes(disk.map_or(0, |disk| disk.blocks_available())),
            disk_total: bytes(disk.map_or(0, |disk| disk.blocks())),
            signs: has_keys(&self.pki),
            warnings: [
                self.leader_status.warnings(),
                self.problems.warnings(),
                self.lineage.warnings(),
                self.window.warnings(),
                self.logs.shipper.warnings(),
            ]
            .concat(),
            token_keys: self.api.token_key_ids(),
            controllers_down: self.leader_status.controllers_down(),
            backups: serde_json::to_vec(&self.backups.ages()).unwrap_or_default().into(),
            problems: serde_json::to_vec(&problems).unwrap_or_default().into(),
        }
    }

    /// Computed for each request. A task that reported them would leave a gap after the election, when it matters.
    fn unconfirmed_nodes(&self, status: &StoreStatus, view: &View) -> Vec<Problem> {
        if status.leader != Some(status.member) {
            return Vec::new();
        }

        let notice = |name: &String| {
            let node = ObjectRef::api("", "nodes", "Node", "", name);
            Problem::new(NODE_UNCONFIRMED, Scope::Cluster, node, "state unknown")
                .notice()
                .cause("the leader has not heard from it since its election or the return of its quorum")
                .next(format!("raftsman describe node {name}"))
        };
        let nodes = self.node_contact.unconfirmed_nodes(status.term, view);
        nodes.iter().take(MAX_UNCONFIRMED_NODES).map(notice).collect()
    }

    pub(crate) fn member_id(&self) -> u64 {
        self.store.status().member
    }

    pub(crate) async fn describe(&self, member: u64) -> Result<DescribeResponse, DescribeError> {
        if member == self.store.status().member {
            return Ok(self.describe_local());
        }

        let channel = self.peers.channel_without_timeout(member).ok_or(DescribeError::NoChannel)?;
        let mut client = MembershipClient::new(channel);
        let request = || request_with_timeout(DescribeRequest {}, DESCRIBE_TIMEOUT);

        let started = Instant::now();
        let call = async {
            let first = client.describe(request()).await;
            // An idle connection to a master that has since rebooted fails on its next use. The retry reconnects.
            if first.is_err() && started.elapsed() < RETRY_WINDOW { client.describe(request()).await } else { first }
        };

        let source = match tokio::time::timeout(DESCRIBE_TIMEOUT, call).await {
            Ok(Ok(response)) => return check_responder(member, response.into_inner()),
            Ok(Err(status)) if started.elapsed() < DESCRIBE_TIMEOUT => match status.source() {
                Some(_) => TransportError::Failed(status),
                None => return Err(DescribeError::Rejected(status)),
            },
            // Either timer may fire first: the request's or the one above.
            Ok(Err(_)) | Err(_) => TransportError::TimedOut,
        };

        let members = self.store.members().borrow().clone();
        let reporter = members.get(self.member_id()).map_or("this master", |own| own.name.as_str());
        Err(match members.get(member) {
            Some(other) => DescribeError::Unreachable {
                reporter: reporter.to_owned(),
                name: other.name.clone(),
                address: other.address.clone(),
                source,
            },
            None => DescribeError::Removed(source),
        })
    }

    /// All masters, combining the leader's view of each with its own report.
    pub(crate) async fn describe_all(&self) -> Value {
        // A linearizable read catches up with acknowledged changes; without quorum, local state is used.
        let _ = tokio::time::timeout(DESCRIBE_TIMEOUT, self.store.read()).await;

        self.survey().await.members
    }

    /// Asks the members that this master knows. Takes at most a second.
    pub async fn survey(&self) -> MemberSurvey {
        let own = self.store.status();
        let members = self.store.members().borrow().clone();
        let view = self.store.view();

        let response = join_all(members.all.iter().map(|member| self.describe(member.id))).await;
        let statuses: Vec<Option<StoreStatus>> =
            response.iter().map(|response| serde_json::from_slice(&response.as_ref().ok()?.store).ok()).collect();

        // Use the newest term that any master reports, because this one may be behind.
        let newest =
            statuses.iter().flatten().max_by_key(|status| (status.term, status.leader.is_some())).unwrap_or(&own);
        let term = newest.term;
        let leader = newest.leader;
        let is_leader = |status: &&StoreStatus| Some(status.member) == leader && status.term == term;
        let leading = statuses.iter().flatten().find(is_leader);

        // The leader knows best why leadership changed; a master that restarted since has no record of it.
        let changes =
            leading.into_iter().chain(statuses.iter().flatten()).filter_map(|status| status.leader_change.as_ref());
        let change = changes.filter(|change| change.term == term).max_by_key(|change| change.ago_ms);

        let rows: Vec<Value> = members
            .all
            .iter()
            .zip(response.iter().zip(&statuses))
            .map(|(member, (response, status))| {
                let role = match (member.voter, Some(member.id) == leader) {
                    (_, true) => "leader",
                    (true, _) => "voter",
                    (false, _) => "learner",
                };
                let replication = leading.and_then(|leading| leading.members.iter().find(|replication| replication.id == member.id));
                let lag = replication.and_then(|replication| Some(leading?.last_log.saturating_sub(replication.matched?)));

                let mut row = json!({
                    "id": member.id, "name": member.name, "address": member.address, "role": role, "voter": member.voter,
                    "lag": lag, "lastSeenMillis": replication.and_then(|replication| replication.silent_ms), "level": level::member_level(&view, member.id),
                });
                row["tiebreaker"] = is_tiebreaker(&view, member.id).into();

                match response {
                    Ok(response) => {
                        row["version"] = response.version.as_str().into();
                        row["ready"] = response.ready.into();
                        row["reason"] = response.reason.as_str().into();
                        row["certificateDays"] = response.certificate_days.into();
                        row["authorityDays"] = response.authority_days.into();
                        row["diskFree"] = response.disk_free.into();
                        row["diskTotal"] = response.disk_total.into();
                        row["signs"] = response.signs.into();
                        row["warnings"] = response.warnings.clone().into();
                        row["controllersDown"] = response.controllers_down.into();
                        row["backups"] = serde_json::from_slice(&response.backups).unwrap_or_default();
                    }
                    Err(error) => row["error"] = error.to_string().into(),
                }

                if let Some(status) = status {
                    row["term"] = status.term.into();
                    row["applied"] = status.applied.into();
                    row["revision"] = status.revision.into();
                }

                row
            })
            .collect();

        let change = change.map(|change| json!({ "why": change.why, "agoMillis": change.ago_ms }));
        // A master whose Raft has not started knows no members, not even itself.
        let waiting = rows.is_empty().then(|| self.store.health().borrow().reason.clone());
        let epoch = waiting.is_none().then(|| self.store.view().epoch());
        let members = json!({
            "leader": leader, "term": term, "leaderChange": change, "members": rows, "store": self.quota.usage(),
            "waiting": waiting, "epoch": epoch,
        });

        // The field is empty in the response of a 0.2.0 master.
        let reported =
            response.iter().flatten().map(|response| serde_json::from_slice::<Vec<Problem>>(&response.problems));
        MemberSurvey { members, task_problems: reported.flatten().flatten().collect() }
    }
}

/// Rejects the response of another member. A replacement may have the name and address of `member`, which must not
/// appear ready because of it.
fn check_responder(member: u64, response: DescribeResponse) -> Result<DescribeResponse, DescribeError> {
    match serde_json::from_slice::<StoreStatus>(&response.store) {
        Ok(status) if status.member != member => Err(DescribeError::OtherMember { member: status.member }),
        _ => Ok(response),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replacement_does_not_report_for_the_member_at_its_address() {
        let store = serde_json::to_vec(&StoreStatus { member: 4, ..StoreStatus::default() }).unwrap();
        let response = DescribeResponse { store: store.into(), ready: true, ..DescribeResponse::default() };
        assert!(check_responder(4, response.clone()).unwrap().ready);
        assert_eq!(check_responder(1, response).unwrap_err().to_string(), "member 4 has this master's address");
    }
}
