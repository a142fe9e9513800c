//! Watchers see every change once and in order, even when they move between members.

use super::dense_revisions::changes;
use super::{Event, Invariant, Observation};
use std::collections::BTreeMap;

pub struct Watches;

impl Invariant for Watches {
    fn name(&self) -> &'static str {
        "watchers see every change once and in order"
    }

    fn check(&self, events: &[Event]) -> Result<(), String> {
        let changes = changes(events)?;

        let mut reached = BTreeMap::new();
        for event in events {
            match &event.observation {
                Observation::Watching { watcher, after } => {
                    reached.insert(*watcher, *after);
                }
                Observation::Watched { watcher, member, revision, key, value } => {
                    let Some(last) = reached.insert(*watcher, *revision) else {
                        return Err(format!("watcher {watcher} received revision {revision} before it started"));
                    };
                    if *revision != last + 1 {
                        return Err(format!(
                            "watcher {watcher} received revision {revision} after {last}, from {member}"
                        ));
                    }

                    if changes.get(revision) != Some(&(key.clone(), *value)) {
                        let expected = changes.get(revision);
                        return Err(format!(
                            "watcher {watcher} saw {key} = {value:?} at {revision}, expected {expected:?}"
                        ));
                    }
                }
                _ => {}
            }
        }

        Ok(())
    }
}
