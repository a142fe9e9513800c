//! Adds, replaces and moves copies, one step at a time, and deletes those that are left over.

use super::health::Condition;
use super::{Planner, task};
use crate::volumes::replicated::placement::{choose, explain};
use raftsman_api::replicated::{COPIES, CopyId, CopyState, Demand, Group, Member, Operation, Task};

/// A copy to build.
struct Addition {
    node: String,
    replaces: Option<u64>,
}

impl Planner<'_> {
    pub(super) fn change_membership(&mut self, group: &Group) -> Option<Task> {
        let lineage = self.record.lineage?;

        // An interrupted replacement leaves a joint membership, and two overlapping additions a fourth voter.
        let leaving = group.members.iter().find(|member| member.is_leaving);
        let surplus = leaving.or_else(|| self.worst_voter(group, None).filter(|_| group.voters().count() > COPIES));
        if let Some(member) = surplus {
            return self.removal(group, CopyId { lineage, member: member.id });
        }

        let addition = self.next_addition(group);
        let is_wanted = |learner: &Member| {
            addition.as_ref().is_some_and(|addition| addition.node == learner.node)
                && self.member_report(learner).is_some()
                && !self.is_retired(&learner.node, learner.id)
        };
        if let Some(learner) = group.members.iter().find(|member| !member.is_voter && !is_wanted(member)) {
            return self.removal(group, CopyId { lineage, member: learner.id });
        }

        // Without a quorum, even a damaged copy may be all that an expert has left to work with.
        let Addition { node, replaces } = addition?;
        let executor = self.executor(group, replaces)?;
        self.record.nodes.entry(node.clone()).or_default();

        match self.report(&node)?.state {
            CopyState::Absent => task(&node, Operation::Join { lineage, size: group.size }),
            CopyState::Damaged(_) => task(&node, Operation::Discard { copy: None }),
            CopyState::Running(copy) if copy.lineage != lineage || self.is_retired(&node, copy.member) => {
                task(&node, Operation::Discard { copy: Some(copy) })
            }
            CopyState::Running(copy) => task(executor, Operation::Add { copy, node, replaces }),
            CopyState::Stopped(_) => None,
        }
    }

    fn removal(&self, group: &Group, copy: CopyId) -> Option<Task> {
        task(self.executor(group, Some(copy.member))?, Operation::Remove { copy })
    }

    fn is_retired(&self, node: &str, member: u64) -> bool {
        self.record.nodes.get(node).is_some_and(|placement| placement.retired == Some(member))
    }

    fn next_addition(&mut self, group: &Group) -> Option<Addition> {
        let is_short = group.voters().count() < COPIES;

        // A pod waits for this one.
        if let Some(node) = self.node_in_need(group) {
            match self.obstacle(node, group.size) {
                None => {
                    let own = group.voters().find(|voter| voter.node == node);
                    let replaced = own.or_else(|| self.worst_voter(group, Some(node)).filter(|_| !is_short));

                    // Its own copy may only be about to report.
                    if own.is_none_or(|own| self.condition(own) == Condition::Gone) {
                        return Some(Addition { node: node.to_owned(), replaces: replaced.map(|voter| voter.id) });
                    }
                }
                Some(obstacle) => self.notes.push(format!("a pod waits for a copy on node {node}, which {obstacle}")),
            }
        }

        let failed = group.voters().filter(|voter| self.condition(voter) >= Condition::Overdue).map(Some);
        let vacancies: Vec<Option<&Member>> = failed.chain(is_short.then_some(None)).collect();

        let addition = vacancies.iter().find_map(|replaced| {
            Some(Addition { node: self.node_for(group, *replaced)?, replaces: replaced.map(|voter| voter.id) })
        });
        if addition.is_none() && !vacancies.is_empty() {
            self.note_lack_of_nodes(group.size);
        }
        addition
    }

    /// Prefers a node where the work has begun, and then the node of the copy that is replaced.
    fn node_for(&self, group: &Group, replaced: Option<&Member>) -> Option<String> {
        let staying = group.voters().filter(|voter| Some(*voter) != replaced);
        let staying: Vec<&str> = staying.map(|voter| voter.node.as_str()).collect();
        let is_fit = |node: &str| !staying.contains(&node) && self.obstacle(node, group.size).is_none();

        let placed = self.record.nodes.keys().filter(|node| is_fit(node)).max_by_key(|node| {
            let is_learner = group.members.iter().any(|member| !member.is_voter && member.node == **node);
            let has_copy = self.report(node).is_some_and(|report| report.id().is_some());

            (is_learner, replaced.is_some_and(|voter| voter.node == **node), has_copy)
        });

        let facts = self.facts;
        placed.cloned().or_else(|| choose(facts.nodes, &facts.name, group.size, &staying, is_fit).map(str::to_owned))
    }

    /// Why a copy cannot be built on this node, if so. It completes "node NAME ...".
    pub(super) fn obstacle(&self, name: &str, size: u64) -> Option<String> {
        let Some(node) = self.facts.nodes.node(name) else { return Some("is not in the cluster".to_owned()) };
        if self.record.refusals.contains_key(name) {
            return Some("has just failed to create one".to_owned());
        }

        // Such a node needs no further room.
        let is_creating = self.record.task.as_ref().is_some_and(|task| {
            task.node == name && matches!(task.operation, Operation::Create { .. } | Operation::Join { .. })
        });

        match self.report(name).map(|report| &report.state) {
            Some(CopyState::Stopped(reason)) => Some(format!("has a copy that has stopped: {reason}")),
            Some(CopyState::Running(copy)) if !self.record.owns(copy.lineage) => {
                Some("has a copy with another history".to_owned())
            }
            Some(CopyState::Running(_) | CopyState::Damaged(_)) => node.obstacle(Demand::default()),
            Some(CopyState::Absent) | None if is_creating => node.obstacle(Demand::default()),
            Some(CopyState::Absent) | None => node.obstacle(Demand::addition(&self.record, name, size)),
        }
    }

    pub(super) fn note_lack_of_nodes(&mut self, size: u64) {
        let voters = self.record.group.iter().flat_map(Group::voters).map(|voter| voter.node.as_str());
        let taken: Vec<&str> = match self.record.group {
            Some(_) => voters.collect(),
            None => self.record.nodes.keys().map(String::as_str).collect(),
        };

        self.notes.push(format!("no node can take another copy: {}", explain(self.facts.nodes, size, &taken)));
    }

    /// The voter that is missed least, also by the spread over zones once `newcomer` has a copy. Never the holder.
    fn worst_voter<'g>(&self, group: &'g Group, newcomer: Option<&str>) -> Option<&'g Member> {
        let zone = |node: &str| self.facts.nodes.node(node).and_then(|node| node.zone);
        let nodes = || group.voters().map(|voter| voter.node.as_str()).chain(newcomer);
        let holder = self.record.attachment.as_ref().map(|order| &order.node);

        group.voters().filter(|voter| Some(&voter.node) != holder).max_by_key(|voter| {
            let neighbors = nodes().filter(|node| zone(node) == zone(&voter.node)).count();
            let is_cordoned = self.facts.nodes.node(voter.node.as_str()).is_none_or(|node| !node.is_settled);

            (self.condition(voter), neighbors, is_cordoned, voter.id)
        })
    }

    /// Copies that are no members stay for as long as the volume lacks any of its own.
    pub(super) fn clean_up(&mut self, group: &Group) -> Option<Task> {
        if self.healthy_copies() < COPIES || self.node_in_need(group).is_some() {
            return None;
        }

        let facts = self.facts;
        let is_member = |node: &str| group.members.iter().any(|member| member.node == node);
        self.record.nodes.retain(|node, _| {
            let is_empty = facts.reports.get(node).is_some_and(|report| report.state == CopyState::Absent);
            is_member(node) || (facts.nodes.has_node(node.as_str()) && !is_empty)
        });

        let mut others = self.record.nodes.keys().filter(|node| !is_member(node) && facts.is_ready(node));
        others.find_map(|node| match self.report(node)?.state {
            CopyState::Damaged(_) => task(node, Operation::Discard { copy: None }),
            CopyState::Running(copy)
                if self.record.abandoned.contains(&copy.lineage) || self.is_retired(node, copy.member) =>
            {
                task(node, Operation::Discard { copy: Some(copy) })
            }
            // The record's view of the group may be old, so the group must confirm it.
            CopyState::Running(copy) if Some(copy.lineage) == self.record.lineage => self.removal(group, copy),
            _ => None,
        })
    }
}
