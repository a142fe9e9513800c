//! Identities, and the openraft type configuration.

use crate::group::Outcome;
use crate::machine::{Installation, StateMachine};
use openraft::type_config::alias;
use raftsman_raft::rt;
use serde::{Deserialize, Serialize};
use std::fmt;

pub(crate) use raftsman_raft::types::{Command, CommittedLeaderId, Entry, LeaderId, LogId, Vote, term_of};

/// A node's name, which its certificate proves, and the address at which it was reachable when its copy joined.
pub type Node = raftsman_raft::types::Member;

/// A copy's ID in its group. It is random, and never used again.
pub type MemberId = u64;

/// One history of a volume. Copies of different lineages never exchange anything.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Lineage(pub u64);

impl fmt::Display for Lineage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyId {
    pub lineage: Lineage,
    pub member: MemberId,
}

impl CopyId {
    pub(crate) fn new_member(lineage: Lineage) -> Self {
        Self { lineage, member: rt::random() }
    }

    pub(crate) fn new_lineage() -> Self {
        Self::new_member(Lineage(rt::random()))
    }
}

openraft::declare_raft_types!(
    pub(crate) TypeConfig:
        D = Command,
        R = Outcome,
        NodeId = MemberId,
        Node = Node,
        LeaderId = LeaderId,
        AsyncRuntime = rt::RaftRuntime,
);

pub(crate) type Membership = alias::StoredMembershipOf<TypeConfig>;
pub(crate) type SnapshotMeta = alias::SnapshotMetaOf<TypeConfig>;
/// The image is its own snapshot, so only a received one carries anything.
pub(crate) type SnapshotData = Option<Box<Installation>>;
pub(crate) type RaftSnapshot = alias::SnapshotOf<TypeConfig, SnapshotData>;
pub(crate) type Raft = openraft::Raft<TypeConfig, StateMachine>;

/// Whether the members for which `agrees` holds are a majority of the voters, in both halves of a joint membership.
pub(crate) fn is_quorum(membership: &Membership, agrees: impl Fn(MemberId) -> bool) -> bool {
    let configs = membership.get_joint_config();
    let has_majority = |voters: &std::collections::BTreeSet<MemberId>| {
        2 * voters.iter().filter(|voter| agrees(**voter)).count() > voters.len()
    };

    !configs.is_empty() && configs.iter().all(has_majority)
}

pub(crate) fn is_voter(membership: &Membership, member: MemberId) -> bool {
    membership.voter_ids().any(|voter| voter == member)
}
