//! Adding, replacing and removing copies.

use super::{Core, Replica};
use crate::error::Error;
use crate::group::{Operation, Outcome};
use crate::protocol::{Probe, Request};
use crate::types::{CommittedLeaderId, CopyId, MemberId, Membership, Node, is_voter};
use openraft::{ChangeMembers, Precondition};
use raftsman_raft::rt::{self, Instant};
use std::collections::{BTreeMap, BTreeSet};

/// A voter is removed without a replacement only if this many remain.
const MIN_VOTERS: usize = 3;

type Change = ChangeMembers<MemberId, Node>;

impl Replica {
    /// Rebuilds a copy that [`crate::Host::join`] has created, and then makes it a voter, in the place of `replaces` if
    /// that is given. [`Replica::status`] shows the progress. The replaced copy's files are left alone.
    ///
    /// While the volume is attached, only the holder's copy changes the membership. No copy removes itself.
    pub async fn add_copy(&self, copy: CopyId, node: &Node, replaces: Option<MemberId>) -> Result<(), Error> {
        let core = &self.core;
        if copy.lineage != self.id().lineage {
            return Err(Error::Refused(format!("the copy on {} belongs to another lineage", node.name)));
        }
        if replaces == Some(self.id().member) || replaces == Some(copy.member) {
            return Err(Error::Refused("a copy cannot replace itself; ask one that stays".into()));
        }

        core.reconfigure(|membership| plan_learner(membership, copy.member, node, replaces)).await?;
        core.while_running(core.await_rebuild(copy.member, node)).await?;
        core.reconfigure(|membership| plan_voter(membership, copy.member, replaces)).await
    }

    /// Removes a copy that was still being added, or one of more than three. Its files are left alone.
    pub async fn remove_copy(&self, member: MemberId) -> Result<(), Error> {
        if member == self.id().member {
            return Err(Error::Refused("a copy cannot remove itself; ask one that stays".into()));
        }

        self.core.reconfigure(|membership| plan_removal(membership, member)).await
    }
}

fn removed(member: MemberId) -> Error {
    Error::Refused(format!("copy {member:016x} was removed during its rebuild"))
}

fn plan_learner(
    membership: &Membership,
    member: MemberId,
    node: &Node,
    replaces: Option<MemberId>,
) -> Result<Option<Change>, Error> {
    if membership.get_node(&member).is_some() {
        return Ok(None);
    }
    if let Some(unknown) = replaces.filter(|old| !is_voter(membership, *old)) {
        return Err(Error::Refused(format!("copy {unknown:016x} is not a voter, so it cannot be replaced")));
    }
    if let Some((other, _)) = membership.nodes().find(|(id, other)| other.name == node.name && Some(**id) != replaces) {
        return Err(Error::Refused(format!("{} already has copy {other:016x}; replace or remove that", node.name)));
    }

    Ok(Some(Change::AddNodes(BTreeMap::from([(member, node.clone())]))))
}

fn plan_voter(membership: &Membership, member: MemberId, replaces: Option<MemberId>) -> Result<Option<Change>, Error> {
    if membership.get_node(&member).is_none() {
        return Err(removed(member));
    }
    if is_voter(membership, member) {
        return Ok(None);
    }

    let voters = membership.voter_ids().filter(|voter| Some(*voter) != replaces).chain([member]);
    Ok(Some(Change::ReplaceAllVoters(voters.collect())))
}

fn plan_removal(membership: &Membership, member: MemberId) -> Result<Option<Change>, Error> {
    let members = BTreeSet::from([member]);
    if !is_voter(membership, member) {
        return Ok(membership.get_node(&member).map(|_| Change::RemoveNodes(members)));
    }
    if membership.voter_ids().count() <= MIN_VOTERS {
        return Err(Error::Refused(format!("fewer than {MIN_VOTERS} copies would remain; replace the copy instead")));
    }

    Ok(Some(Change::RemoveVoters(members)))
}

impl Core {
    fn check_may_reconfigure(&self, state: Outcome) -> Result<(), Error> {
        match state.holder {
            Some(holder) if holder.revoked => Err(Error::Busy("the revocation of an attachment")),
            Some(holder) if holder.member != self.peers.id.member => Err(Error::Held(holder)),
            _ => Ok(()),
        }
    }

    /// Makes the changes that `plan` asks for, until it asks for none.
    async fn reconfigure(&self, plan: impl Fn(&Membership) -> Result<Option<Change>, Error>) -> Result<(), Error> {
        self.retry(|round| self.try_reconfigure(&plan, round)).await
    }

    async fn try_reconfigure(
        &self,
        plan: &impl Fn(&Membership) -> Result<Option<Change>, Error>,
        round: u32,
    ) -> Result<Option<()>, Error> {
        // Ask first, so that the holder keeps the leadership.
        self.check_may_reconfigure(self.commit(Operation::Barrier).await?)?;

        let _reconfiguring = self.reconfiguring.lock().await;
        let Some((vote, state)) = self.try_lead(&Operation::Barrier, None, round).await? else { return Ok(None) };
        self.check_may_reconfigure(state)?;

        loop {
            let membership = self.machine.view().group.membership.clone();
            let change = match membership.get_joint_config().as_slice() {
                // An earlier leader was interrupted. If it was removing this copy, another one has to complete that.
                [_, new] if !new.contains(&self.peers.id.member) => {
                    return Err(Error::Refused("this copy is being removed; ask one that stays".into()));
                }
                [_, new] => Change::ReplaceAllVoters(new.clone()),
                _ => match plan(&membership)? {
                    Some(change) => change,
                    None => return Ok(Some(())),
                },
            };

            let unchanged = [
                Precondition::CommittedLeaderId { committed_leader_id: CommittedLeaderId::new(vote.leader_id.term) },
                Precondition::LastMembershipLogId { last_membership_log_id: *membership.log_id() },
            ];
            let change = self.raft.change_membership_if(change, false, unchanged);
            if !matches!(rt::timeout(self.options().timeout, change).await, Ok(Ok(_))) {
                return Ok(None);
            }
        }
    }

    /// Waits until a copy is settled, and has an entry that was committed a moment ago. The entries also make sure that
    /// there is a leader to rebuild it.
    async fn await_rebuild(&self, member: MemberId, node: &Node) -> Result<(), Error> {
        let options = self.options();
        let mut last_seen = Instant::now();
        let mut round = 0;
        loop {
            let barrier = self.commit(Operation::Barrier).await?.log_id;
            self.pause(round).await;
            round += 1;

            match self.peers.ask::<Probe>(member, node, options.timeout, Request::Probe).await {
                Ok(probe) if probe.is_settled && probe.applied >= Some(barrier) => return Ok(()),
                Ok(_) if self.membership().get_node(&member).is_some() => last_seen = Instant::now(),
                Ok(_) => return Err(removed(member)),
                Err(_) if last_seen.elapsed() < options.operation_timeout() => {}
                Err(reason) => return Err(Error::Peer { member, node: node.name.clone(), reason }),
            }
        }
    }
}
