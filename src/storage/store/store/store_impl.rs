//! The [`Store`] implementation of [`RaftStore`].

use super::RaftStore;
use crate::raft::types::of::SerdeInstantOf;
use crate::raft::types::{TypeConfig, is_voter};
use crate::rt;
use openraft::async_runtime::watch::WatchReceiver;
use raftsman_state::store::{Health, LeaderChange, Leadership, MemberStatus, Store, StoreError, StoreStatus};
use raftsman_state::{Outcome, Txn, View};
use std::time::Duration;
use tokio::sync::watch;

fn silent_ms(at: &SerdeInstantOf<TypeConfig>) -> u64 {
    u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX)
}

#[async_trait::async_trait]
impl Store for RaftStore {
    fn view(&self) -> View {
        self.core.published.view()
    }

    async fn recent(&self) -> Result<View, StoreError> {
        self.core.recent().await
    }

    async fn read(&self) -> Result<View, StoreError> {
        self.core.read().await
    }

    async fn confirm_leadership(&self) -> Result<u64, StoreError> {
        self.core.confirm().await
    }

    fn lease_age(&self) -> Option<Duration> {
        Some(self.core.lease.held_since(self.core.raft().ok()?)?.elapsed())
    }

    async fn at_least(&self, revision: u64, wait: Duration) -> Result<View, StoreError> {
        self.core.check_running()?;
        let mut revisions = self.core.published.revision.subscribe();
        let reached = rt::timeout(wait, revisions.wait_for(|now| *now >= revision)).await;
        match reached {
            Ok(Ok(_)) => Ok(self.view()),
            _ => Err(StoreError::Behind { requested: revision, current: self.view().revision() }),
        }
    }

    async fn propose(&self, txn: Txn) -> Result<Outcome, StoreError> {
        self.core.propose(txn).await
    }

    fn revisions(&self) -> watch::Receiver<u64> {
        self.core.published.revision.subscribe()
    }

    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.core.leadership.subscribe()
    }

    fn health(&self) -> watch::Receiver<Health> {
        self.core.health.subscribe()
    }

    fn metrics(&self) -> String {
        self.core.render_metrics()
    }

    fn status(&self) -> StoreStatus {
        let state = self.core.raft_state.borrow().clone();
        let mut status = StoreStatus {
            member: self.core.config.member,
            term: state.term,
            leader: state.leader,
            revision: self.view().revision(),
            applied: self.core.published.applied.index().unwrap_or(0),
            leader_change: self.core.leader_change.lock().as_ref().map(|(change, at)| LeaderChange {
                ago_ms: u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX),
                ..change.clone()
            }),
            ..StoreStatus::default()
        };

        let Some(raft) = self.core.raft.get() else {
            return status;
        };

        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        status.last_log = metrics.last_log_index.unwrap_or(0);
        status.committed = metrics.cluster_committed.map_or(0, |id| id.index());

        // Use the committed membership: an uncommitted one may be lost with the leader.
        let membership = self.core.published.membership();
        status.members = membership
            .nodes()
            .map(|(id, member)| MemberStatus {
                id: *id,
                name: member.name.clone(),
                address: member.address.clone(),
                voter: is_voter(&membership, *id),
                silent_ms: metrics.heartbeat.as_ref().and_then(|all| all.get(id)?.as_ref()).map(silent_ms),
                matched: metrics.replication.as_ref().and_then(|all| all.get(id)).and_then(|m| m.map(|id| id.index())),
            })
            .collect();

        status
    }
}
