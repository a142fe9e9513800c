//! Cluster invariants, one per file. They are checked on recorded events, from simulations and from real processes
//! alike.

mod applied_once;
mod dense_revisions;
mod durable_writes;
mod leaders;
mod linearizable;
mod log_matching;
mod views;
mod watches;
mod wgl;

pub use raftsman_chaos::events::{Action, Event, MaybeKnown, Observation, Operation};

use std::fmt;

/// A property of a cluster's recorded events.
pub trait Invariant: Sync {
    /// A short statement of the invariant.
    fn name(&self) -> &'static str;

    /// Checks the invariant.
    ///
    /// # Errors
    /// A description of the violation.
    fn check(&self, events: &[Event]) -> Result<(), String>;
}

pub fn all() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::new(leaders::OneLeaderPerTerm),
        Box::new(log_matching::LogMatching),
        Box::new(dense_revisions::DenseRevisions),
        Box::new(durable_writes::DurableWrites),
        Box::new(applied_once::AppliedOnce),
        Box::new(views::Views),
        Box::new(watches::Watches),
        Box::new(linearizable::Linearizable),
    ]
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    pub invariant: &'static str,
    pub message: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "invariant violated: {}: {}", self.invariant, self.message)
    }
}

/// Checks all invariants and returns the violations.
pub fn violations(events: &[Event]) -> Vec<Violation> {
    let violation = |invariant: Box<dyn Invariant>| {
        invariant.check(events).err().map(|message| Violation { invariant: invariant.name(), message })
    };
    all().into_iter().filter_map(violation).collect()
}

#[cfg(test)]
mod tests;
