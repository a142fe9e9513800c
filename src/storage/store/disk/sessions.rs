//! Tracks members' session records for the database.

use crate::disk::record::AppliedEntry;
use raftsman_state::{SessionRecord, State};
use std::collections::{BTreeMap, BTreeSet};

/// Mirrors the state's sessions entry by entry, off the applying thread. Overwriting one record per member needs no
/// tombstones, however many outcomes come and go.
pub(crate) struct Sessions {
    records: BTreeMap<u64, SessionRecord>,
    /// Members whose record differs from the database.
    dirty: BTreeSet<u64>,
}

impl Sessions {
    pub(crate) fn from_state(state: &State) -> Self {
        Self { records: state.sessions().clone(), dirty: BTreeSet::new() }
    }

    pub(crate) fn record_outcome(&mut self, entry: &AppliedEntry) {
        if entry.applied.sessions_ended {
            self.records.clear();
            self.dirty.clear();
        }
        if let (Some(origin), Some(outcome)) = (&entry.origin, &entry.applied.outcome) {
            self.records.entry(origin.member).or_default().mirror(origin, outcome.clone());
            self.dirty.insert(origin.member);
        }
    }

    /// The records to write.
    pub(crate) fn dirty(&self) -> impl Iterator<Item = (u64, &SessionRecord)> {
        self.dirty.iter().filter_map(|member| self.records.get(member).map(|record| (*member, record)))
    }

    pub(crate) fn mark_written(&mut self) {
        self.dirty.clear();
    }
}
