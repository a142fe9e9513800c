//! Decides what a receiver is sent, and when. Pure.

use super::situation::{Alerts, OpenAlerts, Situation};
use raftsman_api::problems::{Problem, Scope};
use raftsman_config::{AlertReceiver, AlertReceiverKind};
use std::collections::BTreeMap;
use std::time::Duration;

/// A minute, less the time between two situations.
const REPEAT_INTERVAL: Duration = Duration::from_secs(54);
/// The least time between two messages to a chat. What happens meanwhile goes into the second.
const CHAT_INTERVAL: Duration = Duration::from_secs(30);
/// The same for a message that is only about workloads, which anyone can make fail.
const WORKLOAD_CHAT_INTERVAL: Duration = Duration::from_secs(300);
/// Bounds a request and the record. It applies to each severity and scope, so workloads cannot crowd out the cluster.
pub const MAX_ALERTS: usize = 250;

/// What a receiver knows to be open.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Told {
    /// From this master, about itself.
    pub own: Alerts,
    /// From the leaders. Valid only while this master leads.
    pub cluster: Alerts,
}

/// One request to a receiver.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Delivery {
    pub began: Vec<Problem>,
    pub ended: Vec<Problem>,
    /// All that is open, including what began.
    pub open: Vec<Problem>,
    /// What the receiver knows after this request.
    pub told: Told,
}

/// `idle` is the time since this master's last successful request to the receiver, if it has sent one.
pub fn plan(receiver: &AlertReceiver, situation: &Situation, told: &Told, idle: Option<Duration>) -> Option<Delivery> {
    let has_waited = |interval: Duration| idle.is_none_or(|idle| idle >= interval);
    if receiver.kind == AlertReceiverKind::Heartbeat {
        return (situation.leading.is_some() && has_waited(REPEAT_INTERVAL)).then(Delivery::default);
    }

    let mut delivery = Delivery::default();
    delivery.told.own = delivery.update(receiver, &told.own, &situation.own);
    delivery.told.cluster = match &situation.leading {
        Some((_, alerts)) => delivery.update(receiver, &told.cluster, alerts),
        None => told.cluster.clone(),
    };

    let most_urgent_change = delivery.began.iter().chain(&delivery.ended).map(|problem| problem.scope).min();
    let is_due = match (receiver.kind, most_urgent_change) {
        (AlertReceiverKind::Slack, None) => false,
        (AlertReceiverKind::Slack, Some(Scope::Cluster)) => has_waited(CHAT_INTERVAL),
        (AlertReceiverKind::Slack, Some(Scope::Workload)) => has_waited(WORKLOAD_CHAT_INTERVAL),
        (_, None) => !delivery.open.is_empty() && has_waited(REPEAT_INTERVAL),
        (_, Some(_)) => true,
    };

    is_due.then_some(delivery)
}

impl Delivery {
    /// Adds the difference between what was told and what is open, and returns what is told then.
    fn update(&mut self, receiver: &AlertReceiver, told: &Alerts, alerts: &OpenAlerts) -> Alerts {
        let mut next = Alerts::new();
        let mut counts = BTreeMap::<_, usize>::new();

        for (key, problem) in told.iter().filter(|(_, problem)| accepts(receiver, problem)) {
            if alerts.has_ended(key) {
                self.ended.push(problem.clone());
            } else {
                *counts.entry((problem.severity, problem.scope)).or_default() += 1;
                next.insert(key.clone(), alerts.open.get(key).unwrap_or(problem).clone());
            }
        }

        for (key, problem) in
            alerts.open.iter().filter(|(key, problem)| !told.contains_key(*key) && accepts(receiver, problem))
        {
            let count = counts.entry((problem.severity, problem.scope)).or_default();
            if *count < MAX_ALERTS {
                *count += 1;
                self.began.push(problem.clone());
                next.insert(key.clone(), problem.clone());
            }
        }

        self.open.extend(next.values().cloned());
        next
    }
}

/// An Alertmanager routes notices by their severity; a chat cannot.
fn accepts(receiver: &AlertReceiver, problem: &Problem) -> bool {
    let is_excluded = receiver.exclude_workloads && problem.scope == Scope::Workload;

    !is_excluded && (!problem.is_notice() || receiver.kind == AlertReceiverKind::Alertmanager)
}
