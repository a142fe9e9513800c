//! The conditions and steps of each membership change.

use super::{Lag, MAX_PROMOTION_LAG, MemberStatus, Plan, PlanError, PlanResult, Roster, Step};
use crate::member::membership::record::{DesiredRole, Record};
use crate::raft::types::Member;
use raftsman_state::store::MAX_VOTERS;
use std::collections::BTreeSet;

fn reject<T>(reason: impl Into<String>) -> Result<T, PlanError> {
    Err(PlanError::Rejected(reason.into()))
}

impl Roster {
    fn status(&self, id: u64) -> Result<&MemberStatus, PlanError> {
        self.members.get(&id).ok_or_else(|| {
            let gone = self.records.get(&id).is_some_and(|(record, _)| record.wants == DesiredRole::Gone);
            PlanError::NotFound(if gone {
                format!("master {id} was removed")
            } else {
                format!("there is no master {id}")
            })
        })
    }

    fn names(&self, ids: impl IntoIterator<Item = u64>) -> String {
        ids.into_iter().map(|id| self.name(id)).collect::<Vec<_>>().join(", ")
    }

    /// Returns the member's record with `wants` set. For a founding member without one, builds it from the membership.
    fn record(&self, id: u64, wants: DesiredRole) -> Result<Record, PlanError> {
        if let Some((record, _)) = self.records.get(&id) {
            return Ok(Record { wants, ..record.clone() });
        }
        let Member { name, address } = self.status(id)?.member.clone();
        Ok(Record { id, name, address, wants, replaces: None, key: String::new() })
    }

    /// Returns a step that writes the record, unless it is already up to date.
    fn record_step(&self, id: u64, wants: DesiredRole) -> Result<Option<Step>, PlanError> {
        let record = self.record(id, wants)?;
        let same = self.records.get(&id).is_some_and(|(known, _)| *known == record);
        Ok((!same).then_some(Step::WriteRecord(record)))
    }

    /// Returns a drain step if the member is responsive and close enough to learn the outcome of its writes soon.
    pub(super) fn drain_step(&self, id: u64) -> impl Iterator<Item = Step> {
        let caught_up = self.members.get(&id).and_then(|status| status.lag).is_some_and(|lag| lag <= MAX_PROMOTION_LAG);
        (caught_up && self.is_responsive(id)).then_some(Step::Drain(id)).into_iter()
    }

    /// Checks that a majority of `voters` is responsive.
    fn check_quorum(&self, voters: &BTreeSet<u64>, action: &str) -> Result<(), PlanError> {
        let unresponsive: Vec<u64> = voters.iter().copied().filter(|id| !self.is_responsive(*id)).collect();
        let responsive = voters.len() - unresponsive.len();
        let needed = voters.len() / 2 + 1;

        if voters.is_empty() {
            return reject(format!("{action} would leave no voter"));
        }
        if responsive < needed {
            return reject(format!(
                "{action} would cost the cluster its quorum: {} voters need a majority of {needed}, but only {responsive} would respond; start or remove {} first",
                voters.len(),
                self.names(unresponsive)
            ));
        }

        Ok(())
    }

    /// Replaces `steps` with a leadership transfer if the outgoing member is the leader.
    fn transfer_if_leader(&self, id: u64, action: &str, steps: Vec<Step>) -> Result<Vec<Step>, PlanError> {
        if id != self.leader {
            return Ok(steps);
        }
        match self.best_successor(id) {
            Some(successor) => Ok(vec![Step::TransferLeadership(successor)]),
            None => reject(format!("{action}: it is the leader, and no other voter is responding to take over")),
        }
    }

    fn advice(&self, voters: usize) -> String {
        match voters {
            1 => "one voter is left: the cluster does not survive its loss".to_owned(),
            even if even % 2 == 0 => format!(
                "{even} voters tolerate the loss of {}, the same as {}; an odd number is better",
                even.saturating_sub(1) / 2,
                even - 1
            ),
            _ => String::new(),
        }
    }

    pub(super) fn add(&self, name: &str, address: &str, voter: bool, replaces: Option<u64>, key: &str) -> PlanResult {
        if name.is_empty() || address.is_empty() {
            return reject("a master needs a name and an address");
        }

        // The same host retries.
        for (id, status) in &self.members {
            let same_host = self.records.get(id).is_some_and(|(record, _)| !key.is_empty() && record.key == key);
            if status.member.name == name && status.member.address == address && same_host {
                return Ok(Plan { member: *id, steps: Vec::new(), advice: String::new() });
            }
        }

        if let Some(old) = replaces {
            self.status(old)?;
        }
        for (id, status) in self.members.iter().filter(|(id, _)| Some(**id) != replaces) {
            if status.member.name == name {
                return reject(format!(
                    "there is a master {name:?} (id {id}) already; remove or replace it, or choose another name"
                ));
            }
            if status.member.address == address {
                return reject(format!("{address} is the address of master {:?} (id {id})", status.member.name));
            }
        }

        if voter && replaces.is_none_or(|old| !self.voters.contains(&old)) && self.voters.len() >= MAX_VOTERS {
            return reject(format!(
                "there are {} voters, and the maximum is {MAX_VOTERS}; add it as a learner",
                self.voters.len()
            ));
        }

        // The same host retries after its record was written but before it was added.
        let recorded = |record: &&Record| {
            record.key == key && record.wants != DesiredRole::Gone && !self.members.contains_key(&record.id)
        };
        let known = self.records.values().map(|(record, _)| record).filter(|_| !key.is_empty()).find(recorded);
        let next = || self.records.keys().chain(self.members.keys()).max().map_or(1, |highest| highest + 1);
        let id = known.map_or_else(next, |record| record.id);

        let wants = if voter { DesiredRole::Voter } else { DesiredRole::Learner };
        let name = name.to_owned();
        let address = address.to_owned();
        let member = Member { name: name.clone(), address: address.clone() };
        let record = Record { id, name, address, wants, replaces, key: key.to_owned() };
        let write = (known != Some(&record)).then_some(Step::WriteRecord(record));

        // A founding member has no record. Without one, its name would count as removed if this replacement is abandoned.
        let same_name = replaces.filter(|old| !self.records.contains_key(old) && self.name(*old) == member.name);
        let role = |old: u64| if self.voters.contains(&old) { DesiredRole::Voter } else { DesiredRole::Learner };
        let same_name = same_name.map(|old| self.record(old, role(old))).transpose()?.map(Step::WriteRecord);

        let steps = same_name.into_iter().chain(write).chain([Step::AddLearner(id, member)]).collect();
        Ok(Plan { member: id, steps, advice: String::new() })
    }

    /// Checks that the learner has caught up enough to vote.
    fn check_caught_up(&self, id: u64) -> Result<(), PlanError> {
        let status = self.status(id)?;
        let name = &status.member.name;
        if !status.is_responsive {
            return Err(PlanError::Lagging(format!("{name} is not responding to the leader; is it running?")));
        }
        // The CLI retries only if the message contains "catches up".
        match status.lag {
            Some(lag) if lag <= MAX_PROMOTION_LAG => Ok(()),
            Some(lag) => Err(PlanError::Lagging(format!("{name} catches up: {lag} entries behind"))),
            None => Err(PlanError::Lagging(format!("{name} catches up: its progress is not known yet"))),
        }
    }

    pub(super) fn promote(&self, id: u64, lag: Lag) -> PlanResult {
        let name = self.status(id)?.member.name.clone();
        if self.voters.contains(&id) {
            return Ok(Plan { member: id, steps: Vec::new(), advice: String::new() });
        }

        if self.voters.len() >= MAX_VOTERS {
            return reject(format!(
                "there are {} voters, and the maximum is {MAX_VOTERS}; demote or remove one first",
                self.voters.len()
            ));
        }
        if lag == Lag::Check {
            self.check_caught_up(id)?;
        }

        let mut voters = self.voters.clone();
        voters.insert(id);
        self.check_quorum(&self.voters, &format!("promoting {name}"))?;
        self.check_quorum(&voters, &format!("promoting {name}"))?;

        let mut steps: Vec<Step> = self.record_step(id, DesiredRole::Voter)?.into_iter().collect();
        steps.push(Step::ChangeVoters { add: BTreeSet::from([id]), remove: BTreeSet::new(), retain: true });
        Ok(Plan { member: id, steps, advice: self.advice(voters.len()) })
    }

    pub(super) fn demote(&self, id: u64) -> PlanResult {
        let action = format!("demoting {}", self.status(id)?.member.name);
        let mut steps: Vec<Step> = self.record_step(id, DesiredRole::Learner)?.into_iter().collect();
        if !self.voters.contains(&id) {
            return Ok(Plan { member: id, steps, advice: String::new() });
        }
        let mut voters = self.voters.clone();
        voters.remove(&id);
        self.check_quorum(&voters, &action)?;
        self.check_quorum(&self.voters, &action)?;
        steps.push(Step::ChangeVoters { add: BTreeSet::new(), remove: BTreeSet::from([id]), retain: true });
        Ok(Plan { member: id, steps: self.transfer_if_leader(id, &action, steps)?, advice: self.advice(voters.len()) })
    }

    pub(super) fn remove(&self, id: u64) -> PlanResult {
        let gone = self.records.get(&id).is_some_and(|(record, _)| record.wants == DesiredRole::Gone);
        if gone && !self.members.contains_key(&id) {
            return Ok(Plan { member: id, steps: Vec::new(), advice: String::new() });
        }

        let action = format!("removing {}", self.status(id)?.member.name);
        let mut steps: Vec<Step> =
            self.record_step(id, DesiredRole::Gone)?.into_iter().chain(self.drain_step(id)).collect();
        if !self.voters.contains(&id) {
            steps.push(Step::RemoveLearner(id));
            return Ok(Plan { member: id, steps, advice: String::new() });
        }

        let mut voters = self.voters.clone();
        voters.remove(&id);
        self.check_quorum(&voters, &action)?;
        self.check_quorum(&self.voters, &action)?;

        steps.push(Step::ChangeVoters { add: BTreeSet::new(), remove: BTreeSet::from([id]), retain: false });
        Ok(Plan { member: id, steps: self.transfer_if_leader(id, &action, steps)?, advice: self.advice(voters.len()) })
    }

    pub(super) fn replace(&self, old: u64, new: u64) -> PlanResult {
        let gone = self.records.get(&old).is_some_and(|(record, _)| record.wants == DesiredRole::Gone);
        if gone && self.voters.contains(&new) && !self.voters.contains(&old) {
            // Already done, except perhaps for the last step.
            let steps = if self.members.contains_key(&old) { vec![Step::RemoveLearner(old)] } else { Vec::new() };
            return Ok(Plan { member: new, steps, advice: String::new() });
        }

        let action = format!("replacing {} by {}", self.status(old)?.member.name, self.status(new)?.member.name);
        if old == new {
            return reject(format!("{action}: name two different masters"));
        }
        if self.voters.contains(&new) {
            return reject(format!("{action}: the new one votes already; remove the old one"));
        }

        self.check_caught_up(new)?;

        // The next leader must know which member is being replaced.
        let record = Record { replaces: Some(old), ..self.record(new, DesiredRole::Voter)? };
        let known = self.records.get(&new).is_some_and(|(known, _)| *known == record);
        let mut steps = if known { Vec::new() } else { vec![Step::WriteRecord(record)] };

        let mut voters = self.voters.clone();
        let was_voter = voters.remove(&old);
        if !was_voter && voters.len() >= MAX_VOTERS {
            return reject(format!("there are {} voters, and the maximum is {MAX_VOTERS}", self.voters.len()));
        }
        voters.insert(new);
        self.check_quorum(&voters, &action)?;
        self.check_quorum(&self.voters, &action)?;

        steps.extend(self.record_step(old, DesiredRole::Gone)?.into_iter().chain(self.drain_step(old)));
        let remove = if was_voter { BTreeSet::from([old]) } else { BTreeSet::new() };
        steps.push(Step::ChangeVoters { add: BTreeSet::from([new]), remove, retain: false });
        if !was_voter {
            steps.push(Step::RemoveLearner(old));
        }

        Ok(Plan {
            member: new,
            steps: self.transfer_if_leader(old, &action, steps)?,
            advice: self.advice(voters.len()),
        })
    }

    pub(super) fn update(&self, id: u64, name: Option<&str>, address: Option<&str>, force: bool) -> PlanResult {
        let current = &self.status(id)?.member;
        let to = Member {
            name: name.unwrap_or(&current.name).to_owned(),
            address: address.unwrap_or(&current.address).to_owned(),
        };
        if to.name.is_empty() || to.address.is_empty() {
            return reject("a master needs a name and an address");
        }

        let mut others = self.members.iter().filter(|(other, _)| **other != id);
        if let Some((other, _)) =
            others.find(|(_, status)| status.member.name == to.name || status.member.address == to.address)
        {
            return reject(format!("master {:?} (id {other}) has that name or address", self.name(*other)));
        }

        if to == *current {
            return Ok(Plan { member: id, steps: Vec::new(), advice: String::new() });
        }

        let record =
            self.record(id, if self.voters.contains(&id) { DesiredRole::Voter } else { DesiredRole::Learner })?;
        let wants = self.records.get(&id).map_or(record.wants, |(record, _)| record.wants);
        let record = Record { name: to.name.clone(), address: to.address.clone(), wants, ..record };

        // Only another member can check that the leader is reachable under its new name and address.
        let verify = !force && id != self.leader;
        if let Some(successor) = self.best_successor(id).filter(|_| !force && id == self.leader) {
            return Ok(Plan { member: id, steps: vec![Step::TransferLeadership(successor)], advice: String::new() });
        }

        Ok(Plan {
            member: id,
            steps: vec![Step::WriteRecord(record), Step::UpdateMember { id, to, verify }],
            advice: String::new(),
        })
    }

    pub(super) fn transfer(&self, to: Option<u64>) -> PlanResult {
        let successor = match to {
            Some(to) => {
                let name = self.status(to)?.member.name.clone();
                if to == self.leader {
                    return Ok(Plan { member: to, steps: Vec::new(), advice: String::new() });
                }

                if !self.voters.contains(&to) {
                    return reject(format!("{name} does not vote; `raftsman members promote {name}` first"));
                }
                if !self.is_responsive(to) {
                    return reject(format!("{name} is not responding to the leader; is it running?"));
                }
                if self.tiebreakers.contains(&to) && self.voters.difference(&self.tiebreakers).next().is_some() {
                    return reject(format!(
                        "{name} is a tiebreaker and would transfer leadership again; choose another master"
                    ));
                }

                to
            }
            None => match self.best_successor(self.leader) {
                Some(successor) => successor,
                None => return reject("no other voter is responding to take over"),
            },
        };

        let advice = if self.tiebreakers.contains(&successor) {
            format!("{} is a tiebreaker, and leads only until another master can", self.name(successor))
        } else {
            String::new()
        };
        Ok(Plan { member: successor, steps: vec![Step::TransferLeadership(successor)], advice })
    }
}
