//! Revisions have no gaps, and each denotes the same change on every member.

use super::{Event, Invariant, Observation};
use raftsman_chaos::events::Value;
use std::collections::BTreeMap;

pub struct DenseRevisions;

/// The changes that any member reported, by revision.
pub(super) fn changes(events: &[Event]) -> Result<BTreeMap<u64, (String, Option<Value>)>, String> {
    let mut changes: BTreeMap<u64, (u64, String, Option<Value>)> = BTreeMap::new();
    for event in events {
        if let Observation::Change { member, revision, key, value } = &event.observation {
            let (first, first_key, first_value) =
                changes.entry(*revision).or_insert_with(|| (*member, key.clone(), *value));
            if (&*first_key, &*first_value) != (key, value) {
                return Err(format!(
                    "revision {revision} set {first_key} to {first_value:?} on {first} and {key} to {value:?} on {member}"
                ));
            }
        }
    }

    Ok(changes.into_iter().map(|(revision, (_, key, value))| (revision, (key, value))).collect())
}

impl Invariant for DenseRevisions {
    fn name(&self) -> &'static str {
        "revisions are dense and equal on all members"
    }

    fn check(&self, events: &[Event]) -> Result<(), String> {
        let changes = changes(events)?;
        let revisions: Vec<u64> = changes.into_keys().collect();
        match revisions.windows(2).find(|pair| pair[0] + 1 != pair[1]) {
            Some(pair) => Err(format!("revision {} was followed by {}", pair[0], pair[1])),
            None => Ok(()),
        }
    }
}
