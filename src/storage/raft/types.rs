//! The openraft types that the log stores: standard Raft, with one leader per term.

use bytes::Bytes;
use openraft::impls::leader_id_std;
use openraft::vote::RaftLeaderId;
use openraft::{EntryPayload, RaftTypeConfig};
use serde::{Deserialize, Serialize};
use std::fmt;

/// A member's entry in the Raft membership.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Host name; a name in its certificate.
    pub name: String,
    /// `host:port` of its peer service.
    pub address: String,
}

/// An encoded command of the state machine. The proposer encodes it once; the log and the transport only copy bytes.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command(pub Bytes);

impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "command of {} bytes", self.0.len())
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

pub type LeaderId = leader_id_std::LeaderId<u64, u64>;
pub type CommittedLeaderId = <LeaderId as RaftLeaderId>::Committed;
pub type Entry = openraft::Entry<CommittedLeaderId, EntryPayload<Command, openraft::Membership<u64, Member>>>;
pub type LogId = openraft::LogId<CommittedLeaderId>;
pub type Vote = openraft::Vote<LeaderId>;

/// A type configuration whose entries and votes the log can store.
pub trait LogTypes: RaftTypeConfig<LeaderId = LeaderId, Entry = Entry, Vote = Vote> {}

impl<C: RaftTypeConfig<LeaderId = LeaderId, Entry = Entry, Vote = Vote>> LogTypes for C {}

pub fn term_of(log_id: &LogId) -> u64 {
    log_id.committed_leader_id().term
}
