//! Forwards proposals to the leader, batching concurrent ones into one request.

use crate::member::admission::AdmissionPermit;
use crate::member::{Core, RaftState};
use crate::peers::PeerError;
use crate::rt;
use bytes::Bytes;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc, oneshot};

/// Maximum number of requests in flight. Further proposals accumulate meanwhile.
const MAX_IN_FLIGHT: usize = 4;

/// Maximum number of proposals in one request.
const MAX_BATCH_COUNT: usize = 512;

/// Maximum size of one request; the last proposal added may exceed it.
const MAX_BATCH_BYTES: usize = 1 << 20;

/// Timeout for one attempt, after which the proposal is retried.
pub(super) const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(4);

/// The result of one attempt to write a proposal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Attempt<T> {
    /// Applied, with this outcome (encoded or not), at this log index.
    Applied(T, u64),
    /// Definitely not in any log.
    Rejected(String),
    /// Definitely not in any log: the leader's queue is full.
    Overloaded(String),
    /// Possibly in a log.
    Unknown(String),
}

struct PendingProposal {
    leader: u64,
    txn: Bytes,
    responder: oneshot::Sender<Attempt<Bytes>>,
    /// Held as long as the bytes are, even after the caller has given up.
    permit: Arc<AdmissionPermit>,
}

/// The sending end of the forwarding queue.
pub(crate) struct Forwarding(mpsc::UnboundedSender<PendingProposal>);

/// The receiving end of a [`Forwarding`].
pub(crate) struct ForwardQueue(mpsc::UnboundedReceiver<PendingProposal>);

impl Forwarding {
    /// The channel is unbounded: each queued proposal holds its admission permit ([`Core::propose`]).
    pub(crate) fn new() -> (Self, ForwardQueue) {
        let (sender, queue) = mpsc::unbounded_channel();
        (Self(sender), ForwardQueue(queue))
    }

    /// Forwards a proposal to the presumed leader.
    pub(crate) async fn forward(&self, leader: u64, txn: Bytes, permit: Arc<AdmissionPermit>) -> Attempt<Bytes> {
        let (responder, response) = oneshot::channel();
        if self.0.send(PendingProposal { leader, txn, responder, permit }).is_err() {
            return Attempt::Rejected("this member is stopping".into());
        }
        response.await.unwrap_or_else(|_| Attempt::Unknown("this member is stopping".into()))
    }
}

/// Sends queued proposals until the store is dropped.
pub(crate) async fn serve_forwarding(core: Weak<Core>, mut queue: ForwardQueue) {
    let in_flight = Arc::new(Semaphore::new(MAX_IN_FLIGHT));
    let mut rest = Vec::new();
    while queue.0.recv_many(&mut rest, MAX_BATCH_COUNT).await > 0 {
        while !rest.is_empty() {
            let Ok(slot) = in_flight.clone().acquire_owned().await else { return };
            let Some(core) = core.upgrade() else { return };

            // Callers may have given up meanwhile.
            rest.retain(|pending| !pending.responder.is_closed());
            let later = rest.split_off(next_batch_len(&rest));
            let request = std::mem::replace(&mut rest, later);
            if request.is_empty() {
                break;
            }

            rt::spawn(async move {
                core.send_batch(request).await;
                drop(slot);
            });
        }
    }
}

/// Returns how many proposals go into the next request: all for one leader, within the limits, and at least one.
fn next_batch_len(pending: &[PendingProposal]) -> usize {
    let leader = pending.first().map(|first| first.leader);
    let mut bytes = 0;
    let fitting = pending.iter().take_while(|next| {
        let fits = Some(next.leader) == leader && bytes <= MAX_BATCH_BYTES;
        bytes += next.txn.len();
        fits
    });
    fitting.count()
}

impl Core {
    async fn send_batch(&self, request: Vec<PendingProposal>) {
        let Some(leader) = request.first().map(|first| first.leader) else { return };

        let mut txns = Vec::with_capacity(request.len());
        let mut responders = Vec::with_capacity(request.len());
        let mut permits = Vec::with_capacity(request.len());
        for PendingProposal { txn, responder, permit, .. } in request {
            txns.push(txn);
            responders.push(responder);
            permits.push(permit);
        }

        let (mut attempts, error) = self.propose_to_leader(leader, txns).await;
        // A missing result means an unknown outcome.
        attempts.resize_with(responders.len(), || {
            Attempt::Unknown("the leader returned no result for this proposal".into())
        });

        drop(permits);
        for (responder, attempt) in responders.into_iter().zip(attempts) {
            let _ = responder.send(attempt);
        }

        // Only after responding: callers stop waiting once they see that this member was removed.
        if let Some(error) = error {
            self.handle_peer_error(&error);
        }
    }

    async fn propose_to_leader(&self, leader: u64, txns: Vec<Bytes>) -> (Vec<Attempt<Bytes>>, Option<PeerError>) {
        let count = txns.len();
        let all = |attempt: Attempt<Bytes>| (vec![attempt; count], None);

        let mut states = self.raft_state.subscribe();
        let state = states.borrow_and_update().clone();
        if state.leader != Some(leader) {
            return all(Attempt::Rejected(format!("member {leader} is no longer the leader")));
        }
        let Some(node) = state.members.get_node(&leader) else {
            return all(Attempt::Rejected(format!("leader {leader} is not a known member")));
        };

        let peer = match self.transport.peer(leader, node) {
            Ok(peer) => peer,
            Err(error) => return all(Attempt::Rejected(error.to_string())),
        };

        // On a leader change callers retry with the new leader, so this request must free its slot.
        let leader_changed = |later: &RaftState| later.leader != state.leader || later.term != state.term;
        let proposed = tokio::select! {
            biased;
            proposed = peer.propose(txns, ATTEMPT_TIMEOUT) => proposed,
            _ = states.wait_for(leader_changed) => {
                return all(Attempt::Unknown("the leader changed".into()));
            }
        };

        let proposed = match proposed {
            Ok(proposed) => proposed,
            Err(error) => {
                let attempt = match &error {
                    PeerError::Removed(reason) => Attempt::Rejected(reason.clone()),
                    error => Attempt::Unknown(format!("{}: {error}", node.name)),
                };
                return (vec![attempt; count], Some(error));
            }
        };

        let attempt = |result: raftsman_proto::v1::Proposed| {
            if result.overloaded {
                Attempt::Overloaded(format!("too many writes are waiting for the leader, {}", node.name))
            } else if !result.error.is_empty() {
                Attempt::Unknown(format!("{}: {}", node.name, result.error))
            } else if result.outcome.is_empty() {
                Attempt::Rejected(format!("{} is no longer the leader", node.name))
            } else {
                Attempt::Applied(result.outcome, result.index)
            }
        };
        (proposed.into_iter().map(attempt).collect(), None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::{Admission, Capacity};
    use futures::FutureExt;

    #[test]
    fn a_request_goes_to_one_leader_and_is_bounded() {
        let admission = Admission::new(100, 100 * MAX_BATCH_BYTES);
        let pending = |leader: u64, bytes: usize| PendingProposal {
            leader,
            txn: Bytes::from(vec![0; bytes]),
            responder: oneshot::channel().0,
            permit: Arc::new(admission.admit([bytes]).unwrap()),
        };
        assert_eq!(next_batch_len(&[]), 0);
        assert_eq!(next_batch_len(&[pending(1, 10), pending(1, 10), pending(2, 10), pending(1, 10)]), 2);
        assert_eq!(next_batch_len(&[pending(1, 3 * MAX_BATCH_BYTES), pending(1, 10)]), 1);
        assert_eq!(next_batch_len(&[pending(1, MAX_BATCH_BYTES), pending(1, 10), pending(1, 10)]), 2);
    }

    #[test]
    fn queued_proposal_holds_permit_after_caller_gives_up() {
        let admission = Admission::new(2, 100);
        let (forwarding, mut queue) = Forwarding::new();
        {
            let permit = Arc::new(admission.admit([60]).unwrap());
            let forwarded = forwarding.forward(1, Bytes::from(vec![0; 60]), permit);
            assert!(forwarded.now_or_never().is_none(), "nothing serves the queue");
        }
        assert_eq!(admission.available(), Capacity { requests: 1, bytes: 40 });
        drop(queue.0.try_recv());
        assert_eq!(admission.available(), Capacity { requests: 2, bytes: 100 });
    }
}
