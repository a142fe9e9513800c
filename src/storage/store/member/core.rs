//! State shared by the components of a running member.

use crate::alarm::Alarm;
use crate::config::StoreConfig;
use crate::member::{Admission, Forwarding, Lease, Origins, OwnWrites, ReadGate, Sizes};
use crate::metrics::Metrics;
use crate::peers::{PeerError, PeerHandler, Transport};
use crate::raft::Published;
use crate::raft::types::{Membership, Raft};
use crate::rt::Instant;
use parking_lot::Mutex;
use raftsman_state::store::{Health, LeaderChange, Leadership, Members, StoreError};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{OnceCell, watch};

/// The current term, leader and membership, as the local Raft node reports them.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct RaftState {
    pub(crate) term: u64,
    pub(crate) leader: Option<u64>,
    pub(crate) members: Arc<Membership>,
}

pub(crate) struct Core {
    pub(crate) config: StoreConfig,
    pub(crate) raft: OnceLock<Raft>,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) published: Arc<Published>,
    pub(crate) peer_handler: Arc<PeerHandler>,
    /// Initialized by the first proposal.
    pub(crate) origins: OnceCell<Origins>,
    pub(crate) proposals: Admission,
    pub(crate) writes: Arc<OwnWrites>,
    pub(crate) forwarding: Forwarding,
    pub(crate) reads: ReadGate,
    pub(crate) lease: Arc<Lease>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) sizes: Mutex<Sizes>,
    /// See [`crate::RaftStore::keep_log_short`].
    pub(crate) short_log: AtomicBool,
    /// See [`crate::RaftStore::limit_history`].
    pub(crate) max_history_bytes: AtomicU64,
    /// Whether this member leads and sends heartbeats at [`crate::raft::config::Timing::idle_heartbeat`].
    pub(crate) uses_idle_heartbeats: AtomicBool,
    pub(crate) raft_state: watch::Sender<RaftState>,
    /// The last leader change, and when it was observed.
    pub(crate) leader_change: Mutex<Option<(LeaderChange, Instant)>>,
    pub(crate) leadership: watch::Sender<Leadership>,
    /// On a tiebreaker, the last term in which no other member could take over, so that it runs the leader tasks.
    pub(crate) acting_term: watch::Sender<Option<u64>>,
    pub(crate) health: watch::Sender<Health>,
    /// Why Raft has not started, and what to do about it.
    pub(crate) waiting_for: Mutex<Option<String>>,
    /// Raised on a storage failure.
    pub(crate) alarm: Alarm,
    /// Why this member has stopped serving.
    pub(crate) ended: watch::Sender<Option<StoreError>>,
    /// Serializes membership changes.
    pub(crate) membership_lock: tokio::sync::Mutex<()>,
    /// The members, published for other crates.
    pub(crate) members: watch::Sender<Arc<Members>>,
    last_read: Mutex<Option<Instant>>,
}

impl Core {
    #[allow(clippy::too_many_arguments)]
    pub(crate) fn new(
        config: StoreConfig,
        transport: Arc<dyn Transport>,
        published: Arc<Published>,
        peer_handler: Arc<PeerHandler>,
        reads: ReadGate,
        alarm: Alarm,
        forwarding: Forwarding,
        lease: Arc<Lease>,
        metrics: Arc<Metrics>,
    ) -> Self {
        Self {
            alarm,
            proposals: Admission::new(config.max_proposals, config.max_proposal_bytes),
            config,
            writes: peer_handler.writes(),
            raft: OnceLock::new(),
            transport,
            published,
            peer_handler,
            origins: OnceCell::new(),
            forwarding,
            reads,
            lease,
            metrics,
            sizes: Mutex::default(),
            short_log: AtomicBool::new(false),
            max_history_bytes: AtomicU64::new(u64::MAX),
            uses_idle_heartbeats: AtomicBool::new(false),
            raft_state: watch::Sender::new(RaftState::default()),
            leader_change: Mutex::default(),
            leadership: watch::Sender::new(Leadership::default()),
            acting_term: watch::Sender::new(None),
            health: watch::Sender::new(Health { ready: false, reason: "starting".into() }),
            waiting_for: Mutex::default(),
            ended: watch::Sender::new(None),
            membership_lock: tokio::sync::Mutex::default(),
            members: watch::Sender::new(Arc::default()),
            last_read: Mutex::new(None),
        }
    }

    pub(crate) fn raft(&self) -> Result<&Raft, StoreError> {
        self.check_running()?;
        self.raft.get().ok_or_else(|| StoreError::NoLeader("this member is starting".into()))
    }

    /// Waits until Raft has started and has reported a term or a membership.
    pub(crate) async fn wait_for_raft(&self) -> Raft {
        let mut states = self.raft_state.subscribe();

        loop {
            if let Some(raft) = self.raft.get() {
                return raft.clone();
            }

            // The sender lives as long as `self`.
            let _ = states.changed().await;
        }
    }

    /// Fails once this member has stopped serving.
    pub(crate) fn check_running(&self) -> Result<(), StoreError> {
        self.ended.borrow().clone().map_or(Ok(()), Err)
    }

    /// Also fails while the local disk is stalled, because requests would wait for it. Requests to a leader do not wait
    /// for its disk.
    pub(crate) fn check_disk(&self) -> Result<(), StoreError> {
        self.check_running()?;
        let is_leader = self.raft_state.borrow().leader == Some(self.config.member);
        if self.peer_handler.is_stalled() && !is_leader { Err(StoreError::Stalled) } else { Ok(()) }
    }

    /// Stops serving with an error. Only the first error is kept.
    pub(crate) fn end(&self, error: StoreError) {
        // Raft reports storage failures too, but the alarm has the more precise reason.
        let error = match (error, self.alarm.reason()) {
            (StoreError::Storage(_), Some(reason)) => StoreError::storage(reason),
            (error, _) => error,
        };

        let is_first = self.ended.send_if_modified(|ended| {
            let is_first = ended.is_none();
            if is_first {
                *ended = Some(error.clone());
            }
            is_first
        });
        if !is_first {
            return;
        }

        self.leadership.send_if_modified(|leadership| leadership.leading.take().is_some());
        self.health.send_replace(Health { ready: false, reason: error.to_string() });
    }

    /// Stops serving if a peer's error says that this member was removed.
    pub(crate) fn handle_peer_error(&self, error: &PeerError) {
        if let PeerError::Removed(reason) = error {
            self.mark_removed(reason);
        }
    }

    /// Handles this member's removal: stops serving, and stops campaigning so as not to disturb the cluster.
    pub(crate) fn mark_removed(&self, reason: &str) {
        if let Some(raft) = self.raft.get() {
            raft.runtime_config().elect(false);
        }
        self.end(StoreError::Removed(reason.to_owned()));
    }

    /// Records a successful linearizable read.
    pub(crate) fn record_read(&self) {
        *self.last_read.lock() = Some(Instant::now());
    }

    /// Time since the last linearizable read; `None` before the first.
    pub(crate) fn since_last_read(&self) -> Option<Duration> {
        self.last_read.lock().map(|at| at.elapsed())
    }

    /// Waits until the entry at `index` is applied and published locally.
    pub(crate) async fn wait_applied(&self, index: u64) -> Result<(), StoreError> {
        if self.published.applied.index() >= Some(index) {
            return Ok(());
        }
        let mut ended = self.ended.subscribe();
        tokio::select! {
            biased;
            () = self.published.applied.wait(index) => Ok(()),
            _ = ended.wait_for(Option::is_some) => self.check_running(),
        }
    }
}
