//! A member's view at a revision equals the result of applying all changes up to that revision.

use super::dense_revisions::changes;
use super::{Event, Invariant, Observation};
use std::collections::BTreeMap;

pub struct Views;

impl Invariant for Views {
    fn name(&self) -> &'static str {
        "a view equals the changes up to its revision"
    }

    fn check(&self, events: &[Event]) -> Result<(), String> {
        let mut views: Vec<_> = events
            .iter()
            .filter_map(|event| match &event.observation {
                Observation::View { member, revision, content } => Some((*revision, *member, content)),
                _ => None,
            })
            .collect();
        views.sort();

        let changes = changes(events)?;
        let mut pending = changes.iter().peekable();
        let mut content = BTreeMap::new();
        for (revision, member, actual) in views {
            while let Some((_, (key, value))) = pending.next_if(|(at, _)| **at <= revision) {
                match value {
                    Some(value) => {
                        content.insert(key.clone(), *value);
                    }
                    None => {
                        content.remove(key);
                    }
                }
            }

            if *actual != content {
                return Err(format!("member {member} showed {actual:?} at revision {revision}, expected {content:?}"));
            }
        }

        Ok(())
    }
}
