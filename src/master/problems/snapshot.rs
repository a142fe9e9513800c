//! The list of problems at one moment, and the part of it that a user may read. Pure.

use crate::rules::events;
use crate::tracker::MAX_NAMED_PODS;
use jiff::Timestamp;
use raftsman_api::problems::{Problem, Unknown, plain};
use raftsman_state::Resource;
use std::collections::BTreeMap;

/// What a user needs in order to see an entry: the right to read what it was made from.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Right {
    /// To get `/raftsman/v1/members`.
    Masters,
    /// An empty namespace means all.
    List { resource: Resource, namespace: String },
}

impl Right {
    pub fn list(resource: &Resource, namespace: &str) -> Self {
        Self::List { resource: resource.clone(), namespace: namespace.to_owned() }
    }
}

/// A problem as one source tells it. Several entries can have the same ID, such as those of a Deployment and its pods.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    pub problem: Problem,
    pub right: Right,
    /// The message of a Warning Event that explains the problem.
    pub warning: Option<String>,
}

impl Entry {
    /// For what the masters report, and not an object.
    pub fn reported(problem: Problem) -> Self {
        let object = &problem.object;
        let right = match object.resource.as_str() {
            "" => Right::Masters,
            plural => Right::list(&Resource::new(&object.group, plural), &object.namespace),
        };

        Self { problem, right, warning: None }
    }
}

#[derive(Debug, Clone)]
pub struct Snapshot {
    pub time: Timestamp,
    pub unknown: Option<Unknown>,
    pub entries: Vec<Entry>,
}

impl Snapshot {
    /// Whether listed problems may have ended, and any may be missing. Unconfirmed nodes are listed, so they do not count.
    pub fn is_stale(&self) -> bool {
        self.unknown.as_ref().is_some_and(|unknown| !unknown.settling)
    }

    pub fn all_problems(&self) -> Vec<Problem> {
        self.problems(|_| true)
    }

    /// One problem for each ID, the most urgent first, made only of the entries that the user may read.
    pub fn problems(&self, mut has_right: impl FnMut(&Right) -> bool) -> Vec<Problem> {
        let events = Resource::from(events::RESOURCE);

        let mut by_id = BTreeMap::<&str, Problem>::new();
        for Entry { problem, right, warning } in &self.entries {
            if !has_right(right) {
                continue;
            }

            let mut readable = problem.clone();
            if let Some(warning) =
                warning.as_ref().filter(|_| has_right(&Right::list(&events, &problem.object.namespace)))
            {
                readable = readable.cause(join(&problem.cause, warning));
            }

            if let Some(known) = by_id.get(problem.id.as_str()) {
                readable = merge(known, readable);
            }
            by_id.insert(&problem.id, readable);
        }

        let mut problems: Vec<Problem> = by_id.into_values().collect();
        problems.sort_by(|a, b| a.rank().cmp(&b.rank()));
        problems
    }
}

/// A notice adds nothing to a problem. The entries of pods come last, and know the better command.
fn merge(first: &Problem, second: Problem) -> Problem {
    if first.severity != second.severity {
        return if first.is_notice() { second } else { first.clone() };
    }

    let what = second.summary.strip_prefix(&format!("{}: ", second.object)).unwrap_or(&second.summary);
    let summary = plain(&join(&first.summary, what));
    let cause = join(&first.cause, &second.cause);
    let since = first.start().into_iter().chain(second.start()).min();
    let pods = first.pods.iter().chain(&second.pods).take(MAX_NAMED_PODS).cloned().collect();

    Problem { summary, pods, ..second }.cause(cause).since(since)
}

/// Leaves out a text that the other contains.
fn join(first: &str, second: &str) -> String {
    if first.contains(second) {
        first.to_owned()
    } else if second.contains(first) {
        second.to_owned()
    } else {
        format!("{first}; {second}")
    }
}
