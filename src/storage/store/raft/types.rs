//! The store's openraft type configuration and aliases.

use raftsman_state::Outcome;

pub(crate) use raftsman_raft::types::{Command, Entry, LogId, Member, Vote, term_of};

impl From<&crate::config::MemberAddress> for Member {
    fn from(member: &crate::config::MemberAddress) -> Self {
        Self { name: member.name.clone(), address: member.address.to_string() }
    }
}

openraft::declare_raft_types!(
    /// This store's choice of types: standard Raft, one leader per term.
    pub(crate) TypeConfig:
        D = Command,
        R = Option<Outcome>,
        NodeId = u64,
        Node = Member,
        LeaderId = raftsman_raft::types::LeaderId,
        AsyncRuntime = crate::rt::RaftRuntime,
);

pub(crate) use openraft::type_config::alias as of;

pub(crate) type Membership = of::StoredMembershipOf<TypeConfig>;
pub(crate) type SnapshotMeta = of::SnapshotMetaOf<TypeConfig>;
pub(crate) type Snapshot = of::SnapshotOf<TypeConfig, crate::disk::SnapshotDir>;
pub(crate) type Raft = openraft::Raft<TypeConfig, super::StateMachine>;

/// Whether a member is a voter, in both halves of a joint membership. Until then the cluster cannot rely on it.
pub(crate) fn is_voter(membership: &Membership, member: u64) -> bool {
    let configs = membership.get_joint_config();
    !configs.is_empty() && configs.iter().all(|voters| voters.contains(&member))
}
