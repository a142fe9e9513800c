//! The age limit of history: old versions and deleted objects must not stay readable by `resourceVersion`.
//!
//! The state holds no times, so every member samples its revision by its own clock. After a restart the age counts from
//! the start, which leaves clients the whole period to resume their watches.

use crate::rt::Instant;
use raftsman_state::{Compare, Op, Txn, View};
use std::collections::VecDeque;
use std::time::Duration;

/// Samples per period of the age limit.
const SAMPLES: u32 = 5;

/// Maps time to revisions.
#[derive(Default)]
pub(super) struct RevisionAges {
    samples: VecDeque<(Instant, u64)>,
    expired: u64,
}

impl RevisionAges {
    /// Records the current revision, and returns the newest one known to be at least `max_age` old.
    pub(super) fn expired(&mut self, revision: u64, max_age: Duration) -> u64 {
        if self.samples.back().is_none_or(|(at, _)| at.elapsed() >= max_age / SAMPLES) {
            self.samples.push_back((Instant::now(), revision));
        }
        while let Some((at, revision)) = self.samples.front()
            && at.elapsed() >= max_age
        {
            self.expired = *revision;
            self.samples.pop_front();
        }
        self.expired
    }
}

/// Compacts at most `step` changes up to the revision `expired`.
///
/// A floor moves to the resource's last expired change, not to `expired` itself: a client that has seen that change can resume
/// however long the resource has been idle since.
pub(super) fn plan_expiry(view: &View, expired: u64, mut step: usize, term: u64) -> Option<Txn> {
    let mut ops = Vec::new();
    for (resource, table) in view.tables() {
        let Ok(changes) = table.changes_after(table.floor()) else { continue };
        let old = changes.take(step).take_while(|change| change.revision <= expired);
        if let Some((index, last)) = old.enumerate().last() {
            step -= index + 1;
            ops.push(Op::Compact { resource: resource.clone(), floor: last.revision });
        }
    }
    (!ops.is_empty()).then(|| Txn { compares: vec![Compare::Term(term)], ops, origin: None })
}
