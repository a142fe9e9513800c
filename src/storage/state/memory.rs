//! An in-memory, single-member store for tests and `up --api-only`. Never used by a running master.

use crate::store::{Health, Leadership, MemberStatus, Store, StoreError, StoreStatus};
use crate::{Outcome, State, Txn, View};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// Applies transactions synchronously.
pub struct MemoryStore {
    state: Mutex<State>,
    revisions: watch::Sender<u64>,
    leadership: watch::Sender<Leadership>,
    health: watch::Sender<Health>,
    reads_blocked: watch::Sender<bool>,
    starting: AtomicBool,
}

impl Default for MemoryStore {
    fn default() -> Self {
        let leading = Leadership { term: 1, leader: Some(1), leading: Some(1) };
        Self {
            state: Mutex::new(State::default()),
            revisions: watch::Sender::new(0),
            leadership: watch::Sender::new(leading),
            health: watch::Sender::new(Health { ready: true, reason: String::new() }),
            reads_blocked: watch::Sender::new(false),
            starting: AtomicBool::new(false),
        }
    }
}

impl MemoryStore {
    /// Simulates an election.
    pub fn set_leadership(&self, leadership: Leadership) {
        self.leadership.send_replace(leadership);
    }

    /// Simulates a health change, such as a partition.
    pub fn set_health(&self, health: Health) {
        self.health.send_replace(health);
    }

    /// Makes linearizable reads wait, like a slow member.
    pub fn block_reads(&self, reads_blocked: bool) {
        self.reads_blocked.send_replace(reads_blocked);
    }

    /// Simulates a member that has just started and has not done a linearizable read yet.
    pub fn restart(&self) {
        self.starting.store(true, Ordering::Relaxed);
    }
}

#[async_trait::async_trait]
impl Store for MemoryStore {
    fn view(&self) -> View {
        self.state.lock().view()
    }

    async fn recent(&self) -> Result<View, StoreError> {
        if self.starting.load(Ordering::Relaxed) { self.read().await } else { Ok(self.view()) }
    }

    async fn read(&self) -> Result<View, StoreError> {
        let _ = self.reads_blocked.subscribe().wait_for(|reads_blocked| !reads_blocked).await;
        self.starting.store(false, Ordering::Relaxed);
        Ok(self.view())
    }

    async fn confirm_leadership(&self) -> Result<u64, StoreError> {
        let leading = self.leadership.borrow().leading;
        leading.ok_or_else(|| StoreError::NoLeader("another member leads".into()))
    }

    async fn at_least(&self, revision: u64, wait: Duration) -> Result<View, StoreError> {
        let mut revisions = self.revisions.subscribe();
        let reached = tokio::time::timeout(wait, revisions.wait_for(|now| *now >= revision)).await;
        match reached {
            Ok(Ok(_)) => Ok(self.view()),
            _ => Err(StoreError::Behind { requested: revision, current: self.view().revision() }),
        }
    }

    async fn propose(&self, txn: Txn) -> Result<Outcome, StoreError> {
        let mut state = self.state.lock();
        let term = self.leadership.borrow().term;
        let applied = state.apply(term, &txn);
        if !applied.changes.is_empty() {
            self.revisions.send_replace(state.revision());
        }
        applied.outcome.ok_or(StoreError::Closed)
    }

    fn revisions(&self) -> watch::Receiver<u64> {
        self.revisions.subscribe()
    }

    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.subscribe()
    }

    fn health(&self) -> watch::Receiver<Health> {
        self.health.subscribe()
    }

    fn metrics(&self) -> String {
        String::new()
    }

    fn status(&self) -> StoreStatus {
        let leadership = *self.leadership.borrow();
        let revision = self.view().revision();
        let members = vec![MemberStatus { id: 1, name: "m1".to_owned(), voter: true, ..MemberStatus::default() }];
        let term = leadership.term;
        let leader = leadership.leader;
        StoreStatus { member: 1, term, leader, revision, members, ..StoreStatus::default() }
    }
}
