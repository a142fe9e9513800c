//! What a copy has applied.

use super::Replica;
use crate::group::Holder;
use crate::types::{MemberId, Node, is_voter};

/// Unlike a [`crate::Status`], it holds only what the group has committed, so it may be old but was never untrue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Summary {
    /// The index of the last applied entry. Within a lineage, the same index means the same data.
    pub applied: u64,
    pub size: u64,
    pub epoch: u64,
    pub holder: Option<Holder>,
    /// The index of the entry that set the members.
    pub membership: u64,
    /// Empty on a copy that has not been rebuilt yet.
    pub members: Vec<MemberSummary>,
    /// While this copy receives a transfer.
    pub rebuild: Option<crate::Progress>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberSummary {
    pub member: MemberId,
    pub node: Node,
    pub is_voter: bool,
    /// It votes only in the old half of a joint membership.
    pub is_leaving: bool,
}

impl Replica {
    /// Asks nobody, and does no I/O.
    pub fn summary(&self) -> Summary {
        let view = self.core.machine.view();
        let group = &view.group;
        let newest_voters = group.membership.get_joint_config().last();

        let describe = |(member, node): (&MemberId, &Node)| {
            let is_voter = is_voter(&group.membership, *member);
            let is_leaving = is_voter && newest_voters.is_some_and(|voters| !voters.contains(member));

            MemberSummary { member: *member, node: node.clone(), is_voter, is_leaving }
        };

        Summary {
            applied: group.applied.map_or(0, |applied| applied.index()),
            size: group.size,
            epoch: group.epoch,
            holder: group.holder.clone(),
            membership: group.membership.log_id().map_or(0, |entry| entry.index()),
            members: group.membership.nodes().map(describe).collect(),
            rebuild: view.rebuild,
        }
    }
}
