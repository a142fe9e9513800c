//! Plans a membership change as a list of steps, or rejects it. Pure, without I/O.

mod changes;
mod successors;

use crate::member::membership::record::{DesiredRole, Record, Records};
use crate::raft::types::Member;
use raftsman_state::store::MemberChange;
use std::collections::{BTreeMap, BTreeSet};

/// A learner that lags by at most this many entries may be promoted: catching up takes less time than an election.
pub(crate) const MAX_PROMOTION_LAG: u64 = 1024;

/// Whether a learner must have caught up to be promoted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Lag {
    Check,
    Ignore,
}

/// One member as the leader sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MemberStatus {
    pub(crate) member: Member,
    /// Whether the member responds to the leader's heartbeats.
    pub(crate) is_responsive: bool,
    /// Number of entries that the member lacks; `None` if unknown.
    pub(crate) lag: Option<u64>,
}

/// The input of planning. The membership is the newest in the leader's log, and is not joint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Roster {
    pub(crate) leader: u64,
    pub(crate) voters: BTreeSet<u64>,
    pub(crate) tiebreakers: BTreeSet<u64>,
    pub(crate) members: BTreeMap<u64, MemberStatus>,
    pub(crate) records: Records,
}

/// One step of a plan. Each is one log entry, except [`Step::ChangeVoters`], which is a joint and a final one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    WriteRecord(Record),
    AddLearner(u64, Member),
    /// Changes the voters. Removed voters become learners (`retain`) or leave the cluster.
    ChangeVoters {
        add: BTreeSet<u64>,
        remove: BTreeSet<u64>,
        retain: bool,
    },
    /// A member about to be removed stops accepting client writes and waits for the outcome of those in flight.
    Drain(u64),
    RemoveLearner(u64),
    /// Changes a name or address. With `verify`, the member must respond there first.
    UpdateMember {
        id: u64,
        to: Member,
        verify: bool,
    },
    /// Transfers leadership to this voter; the next leader does the rest.
    TransferLeadership(u64),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PlanError {
    Rejected(String),
    NotFound(String),
    /// Can be retried once the learner has caught up.
    Lagging(String),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Plan {
    /// The member concerned.
    pub(crate) member: u64,
    /// Empty if there is nothing to do.
    pub(crate) steps: Vec<Step>,
    /// Advice for the operator.
    pub(crate) advice: String,
}

type PlanResult = Result<Plan, PlanError>;

/// Plans a change.
///
/// # Errors
///
/// The reason why the change is not allowed, naming the members concerned.
pub(crate) fn plan(roster: &Roster, change: &MemberChange) -> PlanResult {
    match change {
        MemberChange::Add { name, address, voter, replaces, key } => roster.add(name, address, *voter, *replaces, key),
        MemberChange::Promote { member, force: false } => roster.promote(*member, Lag::Check),
        MemberChange::Promote { member, force: true } => roster.promote(*member, Lag::Ignore),
        MemberChange::Demote { member } => roster.demote(*member),
        MemberChange::Remove { member } => roster.remove(*member),
        MemberChange::Replace { member, with } => roster.replace(*member, *with),
        MemberChange::Update { member, name, address, force } => {
            roster.update(*member, name.as_deref(), address.as_deref(), *force)
        }
        MemberChange::Transfer { to } => roster.transfer(*to),
    }
}

/// Plans the next steps that a leader takes on its own: finishing a change that another leader started, or promoting a
/// learner that has caught up. A change that never reached the membership is rolled back. Call again after executing
/// the steps.
pub(crate) fn plan_reconcile(roster: &Roster) -> Vec<Step> {
    for (record, _) in roster.records.values().filter(|(record, _)| roster.members.contains_key(&record.id)) {
        let is_voter = roster.voters.contains(&record.id);
        match record.wants {
            DesiredRole::Gone if is_voter => {
                return vec![Step::WriteRecord(Record { wants: DesiredRole::Voter, ..record.clone() })];
            }
            DesiredRole::Gone => return roster.drain_step(record.id).chain([Step::RemoveLearner(record.id)]).collect(),
            DesiredRole::Voter if !is_voter => {
                let planned = match record.replaces.filter(|old| roster.members.contains_key(old)) {
                    Some(old) => roster.replace(old, record.id),
                    None => roster.promote(record.id, Lag::Check),
                };
                if let Ok(plan) = planned {
                    return plan.steps;
                }
            }
            DesiredRole::Voter | DesiredRole::Learner => {}
        }
    }

    Vec::new()
}

/// Whether a learner is waiting to be promoted.
pub(crate) fn has_pending_promotion(roster: &Roster) -> bool {
    let pending = |record: &Record| record.wants == DesiredRole::Voter && !roster.voters.contains(&record.id);
    roster.records.values().any(|(record, _)| roster.members.contains_key(&record.id) && pending(record))
}

impl Roster {
    pub(super) fn name(&self, id: u64) -> String {
        self.members.get(&id).map_or_else(|| format!("master {id}"), |status| status.member.name.clone())
    }

    fn is_responsive(&self, id: u64) -> bool {
        id == self.leader || self.members.get(&id).is_some_and(|status| status.is_responsive)
    }
}
