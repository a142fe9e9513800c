//! Judges each copy, and the volume as a whole.

use super::Planner;
use raftsman_api::replicated::{COPIES, CopyState, Group, Health, HealthState, Member};

/// A copy on a lost node is replaced only after this long. A reboot takes less, and the copy then gets only what changed.
const REPLACEMENT_DELAY_SECONDS: i64 = 600;

/// Of a voter. The worst comes last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Condition {
    Healthy,
    /// It may recover by itself.
    Unwell,
    /// It has not, or its Node was deleted.
    Overdue,
    /// Its node no longer has it.
    Gone,
}

impl Planner<'_> {
    pub(super) fn learn_health(&mut self) {
        let facts = self.facts;
        let voters: Vec<Member> = self.record.group.iter().flat_map(Group::voters).cloned().collect();

        // A copy that can call the others, but cannot be called, does not know that it falls behind.
        let current = || voters.iter().filter(|voter| self.is_current(voter));
        let is_reachable = |node: &String| {
            current().filter_map(|other| self.report(&other.node)).all(|other| !other.unreachable.contains(node))
        };
        let healthy: Vec<&String> = current().map(|voter| &voter.node).filter(|node| is_reachable(node)).collect();

        for (node, placement) in &mut self.record.nodes {
            let has_stopped =
                facts.reports.get(node).is_some_and(|report| matches!(report.state, CopyState::Stopped(_)));
            let is_lost = has_stopped || !facts.is_ready(node);

            placement.is_healthy = healthy.contains(&node);
            placement.lost_since = is_lost.then(|| placement.lost_since.unwrap_or(facts.now).min(facts.now));
        }

        let was_attached = self.record.group.as_ref().is_some_and(|group| group.epoch > 0);
        self.record.is_new &= healthy.len() < COPIES && !was_attached;
    }

    pub(super) fn healthy_copies(&self) -> usize {
        self.record.nodes.values().filter(|placement| placement.is_healthy).count()
    }

    pub(super) fn condition(&self, voter: &Member) -> Condition {
        let placement = self.record.nodes.get(&voter.node).cloned().unwrap_or_default();
        let is_overdue =
            placement.lost_since.is_some_and(|since| self.facts.now.saturating_sub(since) >= REPLACEMENT_DELAY_SECONDS);
        let is_gone = self.report(&voter.node).is_some_and(|report| !matches!(report.state, CopyState::Stopped(_)))
            && self.member_report(voter).is_none();

        if is_gone {
            Condition::Gone
        } else if is_overdue || !self.facts.nodes.has_node(voter.node.as_str()) {
            Condition::Overdue
        } else if placement.is_healthy && self.member_report(voter).is_some() {
            Condition::Healthy
        } else {
            Condition::Unwell
        }
    }

    fn describe_copy(&self, voter: &Member) -> String {
        let node = &voter.node;

        match self.report(node).map(|report| &report.state) {
            _ if !self.facts.nodes.has_node(node.as_str()) => format!("node {node} was deleted"),
            _ if !self.facts.is_ready(node) => format!("node {node} is not ready"),
            None => format!("node {node} has not reported its copy"),
            Some(CopyState::Stopped(reason)) => format!("the copy on {node} has stopped: {reason}"),
            Some(CopyState::Damaged(reason)) => format!("the copy on {node} is damaged: {reason}"),
            Some(_) if self.member_report(voter).is_none() => format!("node {node} has lost its copy"),
            Some(_) => format!("the copy on {node} is catching up, or cannot reach the others"),
        }
    }

    pub(super) fn describe_health(&mut self) {
        let voters: Vec<&Member> = self.record.group.iter().flat_map(Group::voters).collect();

        let state = if self.record.is_new {
            HealthState::Provisioning
        } else if !voters.iter().any(|voter| self.is_current(voter)) {
            HealthState::Unavailable
        } else if self.healthy_copies() < COPIES {
            HealthState::Degraded
        } else {
            HealthState::Healthy
        };

        let is_failing = matches!(state, HealthState::Degraded | HealthState::Unavailable);

        let mut parts = Vec::new();
        if is_failing {
            let unwell = voters.iter().filter(|voter| self.condition(voter) != Condition::Healthy);
            parts.extend(unwell.map(|voter| self.describe_copy(voter)));

            match voters.len() {
                0 => parts.push("no node has reported a copy".to_owned()),
                count @ ..COPIES => parts.push(format!("it has {count} of {COPIES} copies")),
                _ => {}
            }
        }

        let reports = self.facts.reports.iter().filter(|_| self.record.lineage.is_some());
        let foreign = reports.filter(|(_, report)| report.id().is_some_and(|id| !self.record.owns(id.lineage)));
        parts.extend(foreign.map(|(node, _)| format!("node {node} keeps a copy with another history")));
        parts.append(&mut self.notes);

        let previous = &self.record.health;
        let since = if previous.state == state { previous.since } else { self.facts.now };
        let failing_since = is_failing.then(|| previous.failing_since.unwrap_or(self.facts.now));
        self.record.health = Health { state, message: parts.join("; "), since, failing_since };
    }
}
