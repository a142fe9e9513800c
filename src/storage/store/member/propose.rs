//! Proposals: sends a transaction to the current leader and retries until its outcome is known.

use crate::codec::{decode, encode_bytes};
use crate::member::admission::{AdmissionPermit, MAX_TXN_BYTES};
use crate::member::forward::ATTEMPT_TIMEOUT;
use crate::member::own_writes::OwnWrite;
use crate::member::{Attempt, Core, Origins, is_removed};
use crate::metrics::Queue;
use crate::raft::types::Command;
use crate::rt::{self, Instant};
use bytes::Bytes;
use openraft::errors::{ClientWriteError, RaftError};
use raftsman_state::store::StoreError;
use raftsman_state::{Outcome, Txn};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

const PROPOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a removed member waits for the leader to reject the proposals already sent.
const REJECTION_GRACE_PERIOD: Duration = Duration::from_millis(200);

impl Core {
    /// See [`raftsman_state::store::Store::propose`].
    pub(crate) async fn propose(&self, mut txn: Txn) -> Result<Outcome, StoreError> {
        self.check_disk()?;
        let _in_flight = self.own_write()?;

        // Reject early, before any work; the bytes are counted once the transaction is encoded.
        if self.proposals.available().requests == 0 {
            return Err(self.overloaded());
        }

        let started = Instant::now();
        let deadline = started + PROPOSE_TIMEOUT;
        let origins = rt::timeout_at(deadline, self.origins.get_or_try_init(|| self.begin_session())).await;
        let ticket = origins.map_err(|_| StoreError::NoLeader("timed out opening a session".into()))??.begin();
        txn.origin = Some(ticket.origin);

        let outcome = self.commit_and_wait(&txn, deadline).await;
        self.metrics.proposal.observe_duration(started.elapsed());
        outcome
    }

    /// Registers a client write; fails if this member is being removed.
    pub(super) fn own_write(&self) -> Result<OwnWrite<'_>, StoreError> {
        let removal_index = match self.writes.begin() {
            Ok(write) => return Ok(write),
            Err(removal_index) => removal_index,
        };

        // A leader needs writes to finish its predecessor's changes. A member whose removal was abandoned accepts
        // writes again, too.
        let is_leader = || self.leadership.borrow().leading.is_some();
        if is_removed(&self.published.view(), self.config.member) && !is_leader() {
            return Err(StoreError::Leaving);
        }

        self.writes.resume(removal_index);
        self.writes.begin().map_err(|_| StoreError::Leaving)
    }

    fn overloaded(&self) -> StoreError {
        self.metrics.record_rejected(Queue::Proposals, 1);
        let count = self.config.max_proposals;
        let bytes = self.config.max_proposal_bytes;
        StoreError::Overloaded(format!("{count} writes or {bytes} bytes of them are waiting"))
    }

    /// A session ID is the index of an entry that this process proposed. It therefore exceeds the IDs of this member's
    /// earlier processes, regardless of their disks and clocks.
    async fn begin_session(&self) -> Result<Origins, StoreError> {
        match self.commit(&Txn::default(), Instant::now() + PROPOSE_TIMEOUT).await {
            Ok((_, index)) => Ok(Origins::new(self.config.member, index)),
            // The actual proposal has not been sent yet, so its outcome is not in doubt.
            Err(StoreError::Unknown { reason, .. }) => Err(StoreError::NoLeader(reason)),
            Err(error) => Err(error),
        }
    }

    async fn commit_and_wait(&self, txn: &Txn, deadline: Instant) -> Result<Outcome, StoreError> {
        let started = Instant::now();
        let (outcome, index) = self.commit(txn, deadline).await?;
        if let Ok(Ok(())) = rt::timeout_at(deadline, self.wait_applied(index)).await {
            return Ok(outcome);
        }
        let reason = format!("written at log index {index}, which this member has not applied yet");
        Err(StoreError::Unknown { waited: started.elapsed(), reason })
    }

    /// Gets a transaction applied by any leader, and returns its outcome and log index.
    async fn commit(&self, txn: &Txn, deadline: Instant) -> Result<(Outcome, u64), StoreError> {
        let bytes = encode_bytes(txn).map_err(StoreError::storage)?;
        if bytes.len() > MAX_TXN_BYTES {
            return Err(StoreError::TooLarge { bytes: bytes.len(), limit: MAX_TXN_BYTES });
        }

        let Some(permit) = self.proposals.admit([bytes.len()]).map(Arc::new) else {
            return Err(self.overloaded());
        };

        let started = Instant::now();
        let mut states = self.raft_state.subscribe();
        let mut ended = self.ended.subscribe();
        let mut maybe_written = false;
        let mut reason = String::from("no leader is known");

        while Instant::now() < deadline {
            if let Err(error) = self.check_running() {
                let waited = started.elapsed();
                return Err(if maybe_written {
                    StoreError::Unknown { waited, reason: error.to_string() }
                } else {
                    error
                });
            }

            let state = states.borrow_and_update().clone();
            if let Some(leader) = state.leader {
                let until = deadline.min(Instant::now() + ATTEMPT_TIMEOUT);
                // Retries carry the same origin: the first one applied decides, and the others return its outcome.
                let attempt = tokio::select! {
                    biased;
                    attempt = self.attempt(leader, bytes.clone(), &permit) => attempt,
                    _ = states.wait_for(|later| later.leader != state.leader || later.term != state.term) => {
                        Attempt::Unknown("the leader changed".into())
                    }
                    () = wait_for_stop(&mut ended) => Attempt::Unknown("this member stopped".into()),
                    () = rt::sleep_until(until) => Attempt::Unknown("the leader did not respond".into()),
                };

                match attempt {
                    Attempt::Applied(outcome, index) => return Ok((outcome, index)),
                    Attempt::Rejected(cause) => reason = cause,
                    // Fail at once, since waiting only adds load. After an attempt with an unknown outcome, keep trying
                    // to learn it.
                    Attempt::Overloaded(cause) if !maybe_written => return Err(StoreError::Overloaded(cause)),
                    Attempt::Overloaded(cause) => reason = cause,
                    Attempt::Unknown(cause) => {
                        maybe_written = true;
                        reason = cause;
                    }
                }
            }

            let retry_at = deadline.min(Instant::now() + Duration::from_millis(15));
            let _ = rt::timeout_at(retry_at, states.changed()).await;
        }

        if maybe_written {
            Err(StoreError::Unknown { waited: started.elapsed(), reason })
        } else {
            Err(StoreError::NoLeader(reason))
        }
    }

    async fn attempt(&self, leader: u64, txn: Bytes, permit: &Arc<AdmissionPermit>) -> Attempt<Outcome> {
        if leader == self.config.member {
            return self.write_locally(txn).await;
        }
        match self.forwarding.forward(leader, txn, permit.clone()).await {
            Attempt::Rejected(reason) => Attempt::Rejected(reason),
            Attempt::Overloaded(reason) => Attempt::Overloaded(reason),
            Attempt::Unknown(reason) => Attempt::Unknown(reason),
            Attempt::Applied(outcome, index) => match decode::<Option<Outcome>>(&outcome) {
                Ok(Some(outcome)) => Attempt::Applied(outcome, index),
                Ok(None) => Attempt::Unknown("the entry has no outcome".into()),
                Err(error) => Attempt::Unknown(error.to_string()),
            },
        }
    }

    async fn write_locally(&self, txn: Bytes) -> Attempt<Outcome> {
        let raft = match self.raft() {
            Ok(raft) => raft,
            Err(error) => return Attempt::Rejected(error.to_string()),
        };
        if self.peer_handler.is_behind() {
            return Attempt::Overloaded("this member's disk is far behind".into());
        }

        match raft.client_write(Command(txn)).await {
            Ok(written) => match written.data {
                Some(outcome) => Attempt::Applied(outcome, written.log_id.index()),
                None => Attempt::Unknown("the entry has no outcome".into()),
            },
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => {
                Attempt::Rejected("this member is no longer the leader".into())
            }
            Err(error) => Attempt::Unknown(error.to_string()),
        }
    }
}

/// Completes when the member has stopped. A removed member waits a little longer: the leader rejects its proposals in
/// flight, which proves that they were not written.
async fn wait_for_stop(ended: &mut watch::Receiver<Option<StoreError>>) {
    if let Ok(reason) = ended.wait_for(Option::is_some).await.map(|reason| reason.clone())
        && matches!(reason, Some(StoreError::Removed(_)))
    {
        rt::sleep(REJECTION_GRACE_PERIOD).await;
    }
}
