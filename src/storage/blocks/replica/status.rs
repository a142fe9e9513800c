//! The state of a volume and its copies, for people and controllers.

use super::{Core, Replica};
use crate::error::Error;
use crate::group::Holder;
use crate::protocol::{Probe, Progress, Request};
use crate::types::{Lineage, LogId, MemberId, Membership, Node, is_quorum, is_voter};
use futures::StreamExt;
use std::collections::BTreeMap;

/// What one copy knows. That is current after [`Replica::catch_up`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    pub lineage: Lineage,
    pub size: u64,
    /// The number of the latest attachment.
    pub epoch: u64,
    pub holder: Option<Holder>,
    /// Whether a majority of the voters has responded.
    pub has_quorum: bool,
    /// Empty on a copy that has not been rebuilt yet.
    pub copies: Vec<CopyStatus>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopyStatus {
    pub member: MemberId,
    pub node: Node,
    /// Otherwise it is being added.
    pub is_voter: bool,
    pub is_leader: bool,
    pub health: Health,
    /// Blocks that it has repaired since it was opened.
    pub repaired_blocks: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Health {
    /// It is settled, and its log has every entry that the asked copy had applied a moment before.
    Healthy,
    CatchingUp,
    Rebuilding(Progress),
    /// With the reason, which may also be that the node's copy has stopped or is another one.
    Unreachable(String),
}

fn health(probe: &Probe, reference: Option<LogId>) -> Health {
    match probe.rebuild {
        Some(progress) => Health::Rebuilding(progress),
        None if probe.is_settled && probe.last >= reference => Health::Healthy,
        None => Health::CatchingUp,
    }
}

impl Replica {
    /// Asks every copy. It writes nothing, and needs no quorum.
    pub async fn status(&self) -> Result<Status, Error> {
        let core = &self.core;
        core.machine.check_running().map_err(Error::stopped)?;

        let group = core.machine.view().group.clone();
        let membership = core.membership();
        let mut probes = core.probe_all(&membership).await;

        // The slowest copy of a busy volume is always a few entries behind the quorum.
        if probes.values().flatten().any(|probe| health(probe, group.applied) == Health::CatchingUp) {
            core.pause(3).await;
            probes = core.probe_all(&membership).await;
        }

        let newest_term = probes.values().flatten().map(|probe| probe.term).max();
        let describe = |(member, node): (&MemberId, &Node)| {
            let probe = probes.get(member)?;
            Some(CopyStatus {
                member: *member,
                node: node.clone(),
                is_voter: is_voter(&membership, *member),
                is_leader: probe.as_ref().is_ok_and(|probe| probe.is_leader && Some(probe.term) == newest_term),
                health: probe
                    .as_ref()
                    .map_or_else(|why| Health::Unreachable(why.clone()), |probe| health(probe, group.applied)),
                repaired_blocks: probe.as_ref().map_or(0, |probe| probe.repaired_blocks),
            })
        };

        Ok(Status {
            lineage: self.id().lineage,
            size: group.size,
            epoch: group.epoch,
            has_quorum: is_quorum(&membership, |member| probes.get(&member).is_some_and(Result::is_ok)),
            copies: membership.nodes().filter_map(describe).collect(),
            holder: group.holder,
        })
    }
}

impl Core {
    /// Waits for every member's response or timeout.
    pub(super) async fn probe_all(&self, membership: &Membership) -> BTreeMap<MemberId, Result<Probe, String>> {
        let responses = self.peers.ask_all(membership, self.options().timeout, || Request::Probe);
        let mut probes: BTreeMap<_, _> = responses.collect().await;
        probes.insert(self.peers.id.member, Ok(self.probe()));

        probes
    }
}
