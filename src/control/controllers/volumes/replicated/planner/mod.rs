//! Computes a volume's next record from the previous one and the facts. Pure.
//!
//! The planner trusts neither its own record nor the freshness of any report. It orders only what the group or the node
//! checks again, so a wrong guess costs time but no data:
//!
//! - A group is created only for a new volume, once every node has said that it holds no copy of that name.
//! - A copy is replaced, never just removed, and the group makes the new one a voter only when it is complete.
//! - A copy is deleted only once the group has confirmed that it is no member, or while a quorum runs without it.
//! - An attachment begins only if the group has released the previous one.

mod attachment;
mod health;
mod membership;

use super::facts::Facts;
use super::placement::choose;
use health::Condition;
use raftsman_api::replicated::{
    COPIES, CopyId, CopyReport, CopyState, Demand, Group, Member, NodeStorage, Operation, Record, Scrub, Task,
};

/// How long a node that has failed to create a copy is passed over.
const REFUSAL_SECONDS: i64 = 60;
const SCRUB_INTERVAL_SECONDS: i64 = 7 * 24 * 3600;
/// After a scrub that has left something open.
const SCRUB_RETRY_SECONDS: i64 = 6 * 3600;

struct Planner<'a> {
    facts: &'a Facts<'a>,
    record: Record,
    /// What the volume waits for, besides its copies' health.
    notes: Vec<String>,
}

pub(super) fn plan<'a>(previous: &Record, facts: &'a Facts<'a>) -> Record {
    let mut planner = Planner { facts, record: previous.clone(), notes: Vec::new() };

    planner.forget_other_history();
    planner.learn_outcome();
    planner.learn_lineage();
    planner.learn_group();
    planner.learn_health();

    let was_holder = planner.update_attachment();
    planner.record.task = planner.next_task(was_holder);
    planner.describe_health();

    planner.record
}

fn task(node: &str, operation: Operation) -> Option<Task> {
    Some(Task { node: node.to_owned(), operation })
}

impl<'a> Planner<'a> {
    fn report(&self, node: &str) -> Option<&'a CopyReport> {
        self.facts.reports.get(node)
    }

    /// The report of a member's node, if that runs this very member.
    fn member_report(&self, member: &Member) -> Option<&'a CopyReport> {
        let id = CopyId { lineage: self.record.lineage?, member: member.id };

        self.report(&member.node).filter(|report| report.id() == Some(id))
    }

    /// Whether the member reaches a quorum, and its node could be told to act.
    fn is_current(&self, member: &Member) -> bool {
        self.facts.is_ready(&member.node) && self.member_report(member).is_some_and(|report| report.is_current)
    }

    /// The result of the last attempt at the previous task.
    fn outcome(&self) -> Option<&'a Result<String, String>> {
        let task = self.record.task.as_ref()?;
        let outcome = self.report(&task.node)?.outcome.as_ref()?;

        (outcome.operation == task.operation).then_some(&outcome.result)
    }

    /// After a restore, the group may have moved on in any way.
    fn forget_other_history(&mut self) {
        let record = &mut self.record;
        if record.cluster_epoch == self.facts.cluster_epoch {
            return;
        }

        record.cluster_epoch = self.facts.cluster_epoch;
        record.task = None;
        record.group = None;
        record.nodes.values_mut().for_each(|placement| *placement = Default::default());
    }

    fn learn_outcome(&mut self) {
        let now = self.facts.now;
        self.record.refusals.retain(|_, at| now.abs_diff(*at) < REFUSAL_SECONDS.unsigned_abs());
        let Some(Task { node, operation }) = self.record.task.clone() else { return };

        match (operation, self.outcome()) {
            (Operation::Create { .. } | Operation::Join { .. }, Some(Err(reason))) => {
                self.notes.push(format!("node {node} failed to create a copy: {reason}"));
                self.record.refusals.insert(node, now);
            }
            (Operation::Remove { copy }, Some(Ok(_))) => {
                let holders = self.facts.reports.iter().filter(|(_, report)| report.id() == Some(copy));
                for (node, _) in holders {
                    self.record.nodes.entry(node.clone()).or_default().retired = Some(copy.member);
                }
            }
            (Operation::Scrub { .. }, Some(Ok(finding))) => {
                self.record.scrub = Scrub { finished: now, finding: (!finding.is_empty()).then(|| finding.clone()) };
            }
            // The new lineage shows the success, even if the outcome was lost.
            (Operation::Recover { lineage, .. }, _) => {
                if let Some(id) = self.report(&node).and_then(CopyReport::id).filter(|id| id.lineage != lineage) {
                    self.record.abandoned.insert(lineage);
                    self.record.lineage = Some(id.lineage);
                    self.record.group = None;
                    self.record.attachment = None;
                }
            }
            (Operation::PlanRecovery { .. }, _) | (_, None | Some(Ok(_))) => {}
            (_, Some(Err(reason))) => self.notes.push(format!("an operation on node {node} fails: {reason}")),
        }
    }

    /// For a new volume, and for one that adopts orphans.
    fn learn_lineage(&mut self) {
        for node in &self.facts.orphan_nodes {
            self.record.nodes.entry(node.clone()).or_default();
        }

        // An adoption does not wait for lost nodes, because the volume may need a recovery from its last copy.
        let facts = self.facts;
        let is_new = self.record.is_new;
        let is_awaited = |node: &str| if is_new { facts.nodes.has_node(node) } else { facts.is_ready(node) };
        let have_reported = self.record.nodes.keys().all(|node| !is_awaited(node) || facts.reports.contains_key(node));
        if self.record.lineage.is_some() || !have_reported || (is_new && self.outdated_node().is_some()) {
            return;
        }

        let copies =
            self.facts.reports.values().filter_map(|report| Some((report.id()?.lineage, report.group.as_ref()?)));
        let copies: Vec<(u64, &Group)> = copies.collect();
        let Some((lineage, group)) = copies.iter().max_by_key(|(_, group)| (group.epoch, group.members.len())) else {
            return;
        };

        // A creation that was given up may have left a group that nobody ever attached. A recovery continues the epochs.
        if copies.iter().any(|(other, rival)| other != lineage && rival.epoch == group.epoch && group.epoch > 0) {
            return self
                .notes
                .push("its nodes hold several histories; adopt it again, and name the lineage".to_owned());
        }

        self.record.lineage = Some(*lineage);
        if !self.record.is_new {
            self.record.is_unformatted = group.epoch == 0;
            self.record.scrub.finished = self.facts.now;
        }
    }

    /// Any node gets into the record by listing an orphan, so only members are believed, unless the group may have left
    /// the nodes that the record knows.
    fn is_credible(&self, node: &str) -> bool {
        let is_member = |group: &Group| group.members.iter().any(|member| member.node == node);
        let may_have_moved = |group: &Group| {
            self.healthy_copies() == 0 && group.voters().any(|voter| self.condition(voter) >= Condition::Overdue)
        };

        self.facts.nodes.has_node(node)
            && self.record.group.as_ref().is_none_or(|group| is_member(group) || may_have_moved(group))
    }

    fn learn_group(&mut self) {
        let facts = self.facts;
        let is_own = |report: &CopyReport| report.id().is_some_and(|id| Some(id.lineage) == self.record.lineage);
        let own = facts.reports.iter().filter(|(node, report)| is_own(report) && self.is_credible(node));
        let own: Vec<&CopyReport> = own.map(|(_, report)| report).collect();

        // A false report must not outlast its Node.
        let record = &mut self.record;
        let known = record.group.take().filter(|_| record.nodes.keys().all(|node| facts.nodes.has_node(node.as_str())));

        record.is_unformatted &= !own.iter().any(|report| report.is_mounted);
        record.group = own.iter().filter_map(|report| report.group.clone()).chain(known).max_by_key(Group::version);

        for member in record.group.iter().flat_map(|group| &group.members) {
            let placement = record.nodes.entry(member.node.clone()).or_default();
            placement.retired = placement.retired.filter(|_| !member.is_voter || placement.retired != Some(member.id));
        }
    }

    fn next_task(&mut self, was_holder: bool) -> Option<Task> {
        if self.record.lineage.is_none() {
            return self.found_group();
        }

        // A request for a plan may have been left behind, so it holds up nothing that could succeed.
        if self.is_recovering() || (self.facts.recovery.is_some() && self.healthy_copies() == 0) {
            return self.recovery();
        }

        let group = self.record.group.clone()?;
        self.revocation(&group, was_holder)
            .or_else(|| self.change_membership(&group))
            .or_else(|| self.clean_up(&group))
            .or_else(|| self.expansion(&group))
            .or_else(|| self.scrub(&group))
            .or_else(|| self.recovery())
    }

    /// A node that has not listed its orphans since a restore. The record of a new volume may be older than a group that
    /// has since moved there.
    fn outdated_node(&self) -> Option<&'a str> {
        let facts = self.facts;
        let is_outdated = |storage: &NodeStorage| storage.cluster_epoch != facts.cluster_epoch;

        facts.nodes.all().find(|(_, node)| node.storage.is_some_and(is_outdated)).map(|(name, _)| name)
    }

    fn found_group(&mut self) -> Option<Task> {
        if !self.record.is_new {
            return None;
        }

        let facts = self.facts;
        let is_absent = |node: &str| match facts.reports.get(node) {
            Some(report) => report.state == CopyState::Absent,
            None => !facts.nodes.has_node(node),
        };
        let unfit: Vec<String> = self
            .record
            .nodes
            .keys()
            .filter(|node| is_absent(node) && self.obstacle(node, facts.size).is_some())
            .cloned()
            .collect();
        self.record.nodes.retain(|node, _| !unfit.contains(node));

        while self.record.nodes.len() < COPIES {
            let others: Vec<&str> = self.record.nodes.keys().map(String::as_str).collect();
            let spare =
                choose(facts.nodes, &facts.name, facts.size, &others, |node| !self.record.refusals.contains_key(node));
            let Some(spare) = spare else {
                self.note_lack_of_nodes(facts.size);
                return None;
            };
            self.record.nodes.insert(spare.to_owned(), Default::default());
        }

        if let Some(node) = self.outdated_node() {
            self.notes.push(format!(
                "node {node} has not reported its copies since the restore; start it, or delete the Node"
            ));
            return None;
        }

        for node in self.record.nodes.keys() {
            match self.report(node)?.state {
                CopyState::Absent => {}
                // An interrupted creation leaves this.
                CopyState::Damaged(_) => return task(node, Operation::Discard { copy: None }),
                CopyState::Running(_) | CopyState::Stopped(_) => return None,
            }
        }

        // A second founder would only leave an empty group behind, but that would keep its node from getting a copy.
        let ordered =
            self.record.task.as_ref().map(|task| &task.node).filter(|node| self.record.nodes.contains_key(*node));
        task(ordered.or(self.record.nodes.keys().next())?, Operation::Create { size: facts.size })
    }

    fn is_recovering(&self) -> bool {
        self.facts.recovery.as_ref().is_some_and(|request| request.accepted_plan.is_some())
    }

    fn recovery(&self) -> Option<Task> {
        let request = self.facts.recovery.as_ref().filter(|request| self.record.lineage == Some(request.lineage))?;
        let has_copy = self.report(&request.node)?.id().is_some_and(|id| id.lineage == request.lineage);

        // The copy stops while it is recovered, and its new lineage is learned only while the task stands.
        let wanted = task(&request.node, request.operation());
        if has_copy || wanted == self.record.task { wanted } else { None }
    }

    fn expansion(&mut self, group: &Group) -> Option<Task> {
        let size = self.facts.size;
        let growth = Some(Demand::growth(group.size, size)).filter(|growth| growth.disk > 0)?;
        let operation = Operation::Expand { size };
        let previous = self.record.task.as_ref().map(|task| &task.operation);

        // Once it has begun, the nodes' room shrinks by what they have reserved, so only they can tell whether it fits.
        if previous == Some(&operation) || self.facts.allocated >= size {
            // It may go on failing for as long as a disk is full.
            let has_failed = previous == Some(&operation) && matches!(self.outcome(), Some(Err(_)));
            if (has_failed || matches!(previous, Some(Operation::Scrub { .. })))
                && let Some(scrub) = self.scrub(group)
            {
                return Some(scrub);
            }
        } else {
            let obstacle = |voter: &Member| {
                Some((voter.node.clone(), self.facts.nodes.node(voter.node.as_str())?.obstacle(growth)?))
            };
            if let Some((node, obstacle)) = group.voters().find_map(obstacle) {
                self.notes.push(format!("it cannot grow, because node {node} {obstacle}"));
                return None;
            }
        }

        task(self.executor(group, None)?, operation)
    }

    fn scrub(&self, group: &Group) -> Option<Task> {
        let Scrub { finished, finding } = &self.record.scrub;
        let interval = if finding.is_some() { SCRUB_RETRY_SECONDS } else { SCRUB_INTERVAL_SECONDS };

        let is_due = self.facts.now.abs_diff(*finished) >= interval.unsigned_abs();
        if !is_due || self.healthy_copies() < COPIES {
            return None;
        }

        task(self.executor(group, None)?, Operation::Scrub { after: *finished })
    }

    /// The node that carries out an operation of the group, other than that of the member `excluded`. While the volume is
    /// attached, only the holder may change the membership.
    fn executor<'g>(&self, group: &'g Group, excluded: Option<u64>) -> Option<&'g str> {
        let holder = self.record.attachment.as_ref().map(|order| &order.node);
        let previous = self.record.task.as_ref().map(|task| &task.node);

        let able =
            group.voters().filter(|voter| self.is_current(voter) && !voter.is_leaving && Some(voter.id) != excluded);
        let allowed = able.filter(|voter| holder.is_none_or(|holder| *holder == voter.node));
        allowed.max_by_key(|voter| Some(&voter.node) == previous).map(|voter| voter.node.as_str())
    }
}
