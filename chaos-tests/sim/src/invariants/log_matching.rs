//! Committed entries are the same in all logs (Raft, Log Matching and State Machine Safety).

use super::{Event, Invariant, Observation};
use std::collections::BTreeMap;

pub struct LogMatching;

impl Invariant for LogMatching {
    fn name(&self) -> &'static str {
        "committed log entries are the same everywhere"
    }

    fn check(&self, events: &[Event]) -> Result<(), String> {
        let mut entries = BTreeMap::new();
        for event in events {
            if let Observation::Entry { member, index, term, digest } = event.observation {
                let (first, known) = *entries.entry(index).or_insert((member, (term, digest)));
                if known != (term, digest) {
                    return Err(format!(
                        "entry {index} has term {} in the log of {first} and term {term} in the log of {member}{}",
                        known.0,
                        if known.0 == term { ", with different content" } else { "" }
                    ));
                }
            }
        }

        let mut last = (0, 0);
        for (index, (_, (term, _))) in entries {
            if term < last.1 {
                return Err(format!(
                    "entry {index} has term {term}, but follows entry {} with term {}",
                    last.0, last.1
                ));
            }
            last = (index, term);
        }

        Ok(())
    }
}
