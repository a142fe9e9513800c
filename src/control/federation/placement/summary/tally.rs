//! The sum of the contributions to one policy's status. A change replaces only those that read what changed.

use super::contribution::{Contribution, Counts, Input};
use super::routing::template_of;
use crate::placement::decision::Fleet;
use crate::placement::policy::Policy;
use crate::placement::{autoscaling, template};
use jiff::Timestamp;
use raftsman_reconciler::Now;
use raftsman_state::{Change, Key, View};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// It is valid for one spec of its policy and one state of the members.
#[derive(Debug, Default)]
pub(super) struct Tally {
    /// The templates that the policy places.
    pub objects: usize,
    /// One per member.
    pub clusters: Vec<Counts>,
    pub problems: Messages,
    pub warnings: Messages,
    progressing: BTreeMap<Key, String>,
    deadlines: BTreeSet<(Timestamp, Key)>,
    readers: BTreeMap<Input, BTreeSet<Key>>,
    contributions: BTreeMap<Key, Contribution>,
    /// The templates to look at again, whether or not the policy selects them.
    stale: BTreeSet<Key>,
}

/// Messages in order, each with the number of templates that have it.
#[derive(Debug, Default)]
pub(super) struct Messages(BTreeMap<String, usize>);

impl Messages {
    pub fn iter(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }

    fn add(&mut self, messages: &BTreeSet<String>) {
        for message in messages {
            *self.0.entry(message.clone()).or_default() += 1;
        }
    }

    fn remove(&mut self, messages: &BTreeSet<String>) {
        for message in messages {
            match self.0.get_mut(message) {
                Some(count) if *count > 1 => *count -= 1,
                _ => {
                    self.0.remove(message);
                }
            }
        }
    }
}

impl Tally {
    /// It is empty until it is refreshed.
    pub fn new(view: &View, fleet: &Fleet, policy: &Policy) -> Self {
        Self {
            clusters: vec![Counts::default(); fleet.members.len()],
            stale: policy.selected(view).into_iter().map(|object| object.key.clone()).collect(),
            ..Self::default()
        }
    }

    /// Notes which contributions a change of a template or of a Work may alter.
    pub fn observe(&mut self, change: &Change, view: &View) {
        let Some(template) = template_of(change) else { return };

        let targets = autoscaling::targets(change);
        let mut inputs: Vec<Input> = targets.iter().map(|target| Input::Autoscaler(target.name().to_owned())).collect();
        inputs.push(Input::Dependency(template.clone()));
        if template::is_workload(view, &template.resource) {
            inputs.push(Input::Workloads);
        }

        self.stale.extend(inputs.iter().filter_map(|input| self.readers.get(input)).flatten().cloned());
        self.stale.insert(template);
    }

    /// Replaces the contributions that are stale or past their deadline.
    pub fn refresh(&mut self, view: &View, fleet: &Fleet, policy: &Policy, now: &Now) {
        let due = self.deadlines.iter().take_while(|(deadline, _)| *deadline <= now.time);
        self.stale.extend(due.map(|(_, key)| key.clone()));

        while let Some(key) = self.stale.pop_first() {
            self.remove(&key);

            if let Some(object) = view.get(&key).filter(|object| policy.selects(object)) {
                self.insert(key, Contribution::of(view, fleet, policy, object, now));
            }
        }
    }

    /// The first cluster that is working on an object, with its reason.
    pub fn progressing(&self) -> Option<&String> {
        self.progressing.values().next()
    }

    /// When time alone may change a decision.
    pub fn recheck_after(&self, now: &Now) -> Option<Duration> {
        let (deadline, _) = self.deadlines.first()?;

        Some(Duration::try_from(deadline.duration_since(now.time)).unwrap_or(Duration::ZERO))
    }

    fn insert(&mut self, key: Key, contribution: Contribution) {
        self.objects += usize::from(contribution.is_placed);
        for (total, counts) in self.clusters.iter_mut().zip(&contribution.clusters) {
            total.objects += counts.objects;
            total.ready_objects += counts.ready_objects;
            total.replicas += counts.replicas;
            total.ready_replicas += counts.ready_replicas;
        }

        self.problems.add(&contribution.problems);
        self.warnings.add(&contribution.warnings);
        self.progressing.extend(contribution.progressing.clone().map(|reason| (key.clone(), reason)));
        self.deadlines.extend(contribution.deadline.map(|deadline| (deadline, key.clone())));

        for input in &contribution.inputs {
            self.readers.entry(input.clone()).or_default().insert(key.clone());
        }
        self.contributions.insert(key, contribution);
    }

    fn remove(&mut self, key: &Key) {
        let Some(contribution) = self.contributions.remove(key) else { return };

        self.objects -= usize::from(contribution.is_placed);
        for (total, counts) in self.clusters.iter_mut().zip(&contribution.clusters) {
            total.objects -= counts.objects;
            total.ready_objects -= counts.ready_objects;
            total.replicas -= counts.replicas;
            total.ready_replicas -= counts.ready_replicas;
        }

        self.problems.remove(&contribution.problems);
        self.warnings.remove(&contribution.warnings);
        self.progressing.remove(key);
        if let Some(deadline) = contribution.deadline {
            self.deadlines.remove(&(deadline, key.clone()));
        }

        for input in &contribution.inputs {
            let Some(readers) = self.readers.get_mut(input) else { continue };
            readers.remove(key);
            if readers.is_empty() {
                self.readers.remove(input);
            }
        }
    }
}
