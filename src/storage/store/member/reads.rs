//! Linearizable reads (ReadIndex): concurrent readers share one request to the leader.

use crate::member::{Core, RaftState};
use crate::metrics::Queue;
use crate::peers::PeerError;
use crate::raft::config::Timing;
use crate::raft::types::{TypeConfig, term_of};
use crate::rt::{self, Instant};
use openraft::ReadPolicy;
use openraft::errors::{LinearizableReadError, RaftError};
use raftsman_state::View;
use raftsman_state::store::StoreError;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc, oneshot};

/// How long a read waits for a leader and a quorum.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of readers waiting for a read index or for it to be applied.
const MAX_PENDING_READS: usize = 16_384;

type Responder = oneshot::Sender<Result<u64, StoreError>>;

/// Why one attempt to get a read index failed.
#[derive(Debug, thiserror::Error)]
enum ReadIndexError {
    /// This member is starting or stopping.
    #[error(transparent)]
    NotRunning(#[from] StoreError),
    /// This member's own Raft could not confirm that it leads.
    #[error(transparent)]
    Raft(Box<RaftError<TypeConfig, LinearizableReadError<TypeConfig>>>),
    #[error("no response from a quorum")]
    NoQuorum,
    #[error("leader {leader} is not a known member")]
    UnknownLeader { leader: u64 },
    #[error("{leader}: {source}")]
    Peer { leader: String, source: PeerError },
    /// The leader responded with this message.
    #[error("{leader}: {reason}")]
    Rejected { leader: String, reason: String },
}

/// The sending end of the read queue. A reader holds a permit from its request until it has its view.
pub(crate) struct ReadGate {
    queue: mpsc::UnboundedSender<Responder>,
    permits: Semaphore,
}

/// The receiving end of a [`ReadGate`].
pub(crate) struct ReadQueue(mpsc::UnboundedReceiver<Responder>);

impl ReadGate {
    pub(crate) fn new() -> (Self, ReadQueue) {
        // Bounded by the permits.
        let (gate, queue) = mpsc::unbounded_channel();
        (Self { queue: gate, permits: Semaphore::new(MAX_PENDING_READS) }, ReadQueue(queue))
    }

    /// Number of pending reads.
    pub(crate) fn waiting(&self) -> usize {
        MAX_PENDING_READS - self.permits.available_permits()
    }
}

impl Core {
    /// Returns a view that includes every write acknowledged before the call.
    pub(crate) async fn read(&self) -> Result<View, StoreError> {
        self.check_disk()?;
        let started = Instant::now();
        let lease_index = self.raft.get().and_then(|raft| self.peer_handler.lease_read_index(raft));
        if lease_index.is_some() && self.published.applied.index() >= lease_index {
            self.record_read();
            self.metrics.read.observe_duration(started.elapsed());
            return Ok(self.published.view());
        }
        let Ok(_permit) = self.reads.permits.try_acquire() else {
            self.metrics.record_rejected(Queue::Reads, 1);
            return Err(StoreError::Overloaded(format!("{MAX_PENDING_READS} reads are waiting")));
        };
        let timed_out = || StoreError::NoLeader(format!("no linearizable read within {READ_TIMEOUT:?}"));
        let finish = async {
            if let Some(index) = lease_index {
                return self.wait_applied(index).await;
            }

            let (responder, response) = oneshot::channel();
            self.reads.queue.send(responder).map_err(|_| StoreError::Closed)?;
            let index = response.await.map_err(|_| StoreError::Closed)??;
            self.wait_applied(index).await
        };
        rt::timeout(READ_TIMEOUT, finish).await.map_err(|_| timed_out())??;
        self.record_read();
        self.metrics.read.observe_duration(started.elapsed());
        Ok(self.published.view())
    }

    /// Returns a view that may be stale, but not older than this process; see [`raftsman_state::store::Store::recent`].
    pub(crate) async fn recent(&self) -> Result<View, StoreError> {
        if self.since_last_read().is_some() { Ok(self.published.view()) } else { self.read().await }
    }

    /// Confirms with a quorum, after this call, that this member leads, and returns the term. Never forwarded to
    /// another member.
    pub(crate) async fn confirm(&self) -> Result<u64, StoreError> {
        self.check_running()?;
        let raft = self.raft()?;
        let read_timeout = Timing::from_profile(self.config.profile).read;
        let result = rt::timeout(read_timeout, raft.get_read_log_id(ReadPolicy::ReadIndex)).await;
        match result {
            // The index is not below the leader's first entry, so its term is the leader's.
            Ok(Ok((read, _))) => Ok(term_of(read.log_id())),
            Ok(Err(error)) => Err(StoreError::NoLeader(error.to_string())),
            Err(_) => Err(StoreError::NoLeader("no response from a quorum".into())),
        }
    }

    /// Returns a log index that covers every write acknowledged before the call.
    async fn read_index(&self) -> Result<u64, StoreError> {
        let deadline = Instant::now() + READ_TIMEOUT;
        let mut states = self.raft_state.subscribe();
        let mut ended = self.ended.subscribe();
        let mut reason = String::from("no leader is known");

        while Instant::now() < deadline {
            self.check_running()?;
            let state = states.borrow_and_update().clone();
            if let Some(leader) = state.leader {
                let result = tokio::select! {
                    biased;
                    result = self.request_read_index(leader, &state) => result,
                    _ = states.wait_for(|later| later.leader != state.leader || later.term != state.term) => continue,
                    _ = ended.wait_for(Option::is_some) => continue,
                };
                match result {
                    Ok(index) => return Ok(index),
                    Err(error) => reason = error.to_string(),
                }
            }

            let _ = rt::timeout(Duration::from_millis(15), states.changed()).await;
        }

        Err(StoreError::NoLeader(reason))
    }

    async fn request_read_index(&self, leader: u64, state: &RaftState) -> Result<u64, ReadIndexError> {
        let read_timeout = Timing::from_profile(self.config.profile).read;
        self.metrics.read_rounds.inc();

        if leader == self.config.member {
            let request = self.raft()?.get_read_log_id(ReadPolicy::ReadIndex);
            return match rt::timeout(read_timeout, request).await {
                Ok(Ok((read, _))) => Ok(read.index()),
                Ok(Err(error)) => Err(ReadIndexError::Raft(Box::new(error))),
                Err(_) => Err(ReadIndexError::NoQuorum),
            };
        }

        let node = state.members.get_node(&leader).ok_or(ReadIndexError::UnknownLeader { leader })?;
        let request = async { self.transport.peer(leader, node)?.read_index(read_timeout).await };
        let response = request.await.map_err(|source| {
            self.handle_peer_error(&source);
            ReadIndexError::Peer { leader: node.name.clone(), source }
        })?;

        if response.error.is_empty() {
            Ok(response.index)
        } else {
            Err(ReadIndexError::Rejected { leader: node.name.clone(), reason: response.error })
        }
    }
}

/// Serves all waiting readers with one round at a time, until the store is dropped.
pub(crate) async fn serve_reads(core: std::sync::Weak<Core>, mut queue: ReadQueue) {
    let mut waiting = Vec::new();
    while queue.0.recv_many(&mut waiting, MAX_PENDING_READS).await > 0 {
        let Some(core): Option<Arc<Core>> = core.upgrade() else {
            break;
        };

        // Drop readers that have given up; if none is left, skip the round.
        waiting.retain(|reader| !reader.is_closed());
        if waiting.is_empty() {
            continue;
        }

        let response = core.read_index().await;
        for reader in waiting.drain(..) {
            let _ = reader.send(response.clone());
        }
    }
}
