//! The Raft messages whose wire form is defined here, because openraft's own types have none or an unstable one.
//!
//! The tests also pin the encoding of the openraft types that are stored or sent as they are.

use crate::types::{LogId, LogTypes, Vote};
use openraft::errors::Fatal;
use openraft::raft::{AppendError, AppendResult};
use openraft::storage::RaftStateMachine;
use openraft::{Raft, RaftState};
use serde::{Deserialize, Serialize};

/// A request for a vote or a pre-vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct VoteRequest {
    pub vote: Vote,
    pub last_log_id: Option<LogId>,
    /// The receiver disregards the lease that it has granted to its leader, as in a leadership transfer.
    pub overrides_lease: bool,
}

impl<C: LogTypes> From<openraft::raft::VoteRequest<C>> for VoteRequest {
    fn from(request: openraft::raft::VoteRequest<C>) -> Self {
        let overrides_lease = request.leadership_transfer_from.is_some();
        Self { vote: request.vote, last_log_id: request.last_log_id, overrides_lease }
    }
}

impl VoteRequest {
    /// Converts the request for the receiver's Raft.
    ///
    /// openraft overrides a lease only if the request names the vote that holds it, which is the receiver's current one.
    /// If that changes before Raft handles the request, the new lease stands.
    pub async fn addressed_to<C: LogTypes, M: RaftStateMachine<C>>(
        self,
        raft: &Raft<C, M>,
    ) -> Result<openraft::raft::VoteRequest<C>, Fatal<C>> {
        let mut request = openraft::raft::VoteRequest::<C>::new(self.vote, self.last_log_id);
        if !self.overrides_lease {
            return Ok(request);
        }

        // Not `with_raft_state`, which logs an error whenever the candidate has stopped waiting.
        let (sender, current_vote) = tokio::sync::oneshot::channel();
        let read_vote = move |state: &RaftState<C>| {
            let _ = sender.send(*state.vote_ref());
        };
        raft.external_request(read_vote).await?;

        request.leadership_transfer_from = Some(current_vote.await.map_err(|_| Fatal::Stopped)?);
        Ok(request)
    }
}

/// The response to a single append. Its log IDs are implied by the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum AppendReply {
    Success,
    /// The follower has stored the entries only up to this one.
    PartialSuccess(Option<LogId>),
    /// The follower lacks the entry that precedes the request's.
    Conflict,
    HigherVote(Vote),
}

/// A follower's response that cannot be true, because every log continues an empty one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the follower reported a conflict at the start of the log")]
pub struct ImpossibleConflict;

impl AppendReply {
    pub fn from_result<C: LogTypes>(result: AppendResult<C>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }

    /// Converts the response to a request that follows `previous` and ends at `last`.
    pub fn into_result<C: LogTypes>(
        self,
        previous: Option<LogId>,
        last: Option<LogId>,
    ) -> Result<AppendResult<C>, ImpossibleConflict> {
        Ok(match self {
            Self::Success => Ok(last),
            Self::PartialSuccess(stored) => Ok(stored),
            Self::Conflict => Err(AppendError::Conflict { log_id: previous.ok_or(ImpossibleConflict)?, hint: None }),
            Self::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::{decode, encode};
    use crate::types::{Command, CommittedLeaderId, Entry, LeaderId, Member};
    use openraft::raft::{
        AppendEntriesRequest, SnapshotResponse, StreamAppendError, TransferLeaderError, TransferLeaderRequest,
        VoteResponse,
    };
    use openraft::type_config::alias::{SnapshotMetaOf, StoredMembershipOf};
    use openraft::{EntryPayload, Membership};
    use serde::de::DeserializeOwned;
    use std::collections::BTreeMap;

    openraft::declare_raft_types!(
        Types:
            D = Command,
            R = (),
            Node = Member,
            LeaderId = LeaderId,
            AsyncRuntime = crate::rt::RaftRuntime,
    );

    const VOTE: &[u8] = &[7, 1, 2, 1];
    const LOG_ID: &[u8] = &[5, 0xac, 0x02];
    const MEMBERSHIP: &[u8] = b"\x01\x01\x02\x01\x02\x02m2\x03h:1";

    fn vote() -> Vote {
        Vote::new_committed(7, 2)
    }

    fn log_id() -> LogId {
        LogId::new(CommittedLeaderId::new(5), 300)
    }

    fn membership() -> Membership<u64, Member> {
        let member = Member { name: "m2".into(), address: "h:1".into() };
        Membership::new(vec![[2].into()], BTreeMap::from([(2, member)])).unwrap()
    }

    #[track_caller]
    fn assert_encoding<T: Serialize + DeserializeOwned>(value: T, parts: &[&[u8]]) {
        let bytes = parts.concat();

        assert_eq!(encode(&value).unwrap(), bytes);
        assert_eq!(encode(&decode::<T>(&bytes).unwrap()).unwrap(), bytes);
    }

    #[test]
    fn stored_types_keep_their_encoding() {
        let entry = |payload| Entry { log_id: log_id(), payload };
        assert_encoding(vote(), &[VOTE]);
        assert_encoding(entry(EntryPayload::Blank), &[LOG_ID, &[0]]);
        assert_encoding(entry(EntryPayload::Normal(Command("ab".into()))), &[LOG_ID, b"\x01\x02ab"]);
        assert_encoding(entry(EntryPayload::Membership(membership())), &[LOG_ID, &[2], MEMBERSHIP]);

        let stored = StoredMembershipOf::<Types>::new(Some(log_id()), membership());
        assert_encoding(StoredMembershipOf::<Types>::default(), &[&[0, 0, 0]]);
        assert_encoding(stored.clone(), &[&[1], LOG_ID, MEMBERSHIP]);

        // It ends with an empty snapshot ID.
        let meta = SnapshotMetaOf::<Types> { last_log_id: None, last_membership: stored };
        assert_encoding(meta, &[&[0, 1], LOG_ID, MEMBERSHIP, &[0]]);
    }

    #[test]
    fn election_messages_keep_their_encoding() {
        let mut request = openraft::raft::VoteRequest::<Types>::new(vote(), Some(log_id()));
        assert_encoding(VoteRequest::from(request.clone()), &[VOTE, &[1], LOG_ID, &[0]]);
        request.leadership_transfer_from = Some(vote());
        assert_encoding(VoteRequest::from(request), &[VOTE, &[1], LOG_ID, &[1]]);
        assert_encoding(VoteResponse::<Types>::new(vote(), Some(log_id()), false), &[VOTE, &[0, 1], LOG_ID]);

        assert_encoding(TransferLeaderRequest::<Types>::new(vote(), 3, Some(log_id())), &[VOTE, &[3, 1], LOG_ID]);
        let changed = TransferLeaderError::<Types>::VoteChanged { expected: vote(), actual: vote() };
        assert_encoding(changed, &[&[0], VOTE, VOTE]);
        let behind = TransferLeaderError::<Types>::LogNotFlushed { expected: Some(log_id()), actual: None };
        assert_encoding(behind, &[&[1, 1], LOG_ID, &[0]]);
    }

    #[test]
    fn replication_messages_keep_their_encoding() {
        let entries = vec![Entry { log_id: log_id(), payload: EntryPayload::Blank }];
        let append =
            AppendEntriesRequest::<Types> { vote: vote(), prev_log_id: None, entries, leader_commit: Some(log_id()) };
        assert_encoding(append, &[VOTE, &[0, 1], LOG_ID, &[0, 1], LOG_ID]);

        assert_encoding(AppendReply::Success, &[&[0]]);
        assert_encoding(AppendReply::Conflict, &[&[2]]);
        assert_encoding(AppendReply::HigherVote(vote()), &[&[3], VOTE]);
        assert_encoding(StreamAppendError::<Types>::Conflict(log_id()), &[&[0], LOG_ID]);
        assert_encoding(StreamAppendError::<Types>::HigherVote(vote()), &[&[1], VOTE]);
        assert_encoding(SnapshotResponse::<Types>::new(vote()), &[VOTE]);
    }

    #[test]
    fn conflict_without_a_previous_entry_is_an_error() {
        assert_eq!(AppendReply::Conflict.into_result::<Types>(None, Some(log_id())), Err(ImpossibleConflict));
    }
}
