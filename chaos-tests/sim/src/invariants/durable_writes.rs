//! No acknowledged write is lost, and each has the revision that was returned to its client.

use super::dense_revisions::changes;
use super::{Event, Invariant, Observation};

pub struct DurableWrites;

impl Invariant for DurableWrites {
    fn name(&self) -> &'static str {
        "no acknowledged write is lost"
    }

    fn check(&self, events: &[Event]) -> Result<(), String> {
        let changes = changes(events)?;
        for event in events {
            let Observation::Operation(operation) = &event.observation else { continue };
            let Some(revision) = operation.revision() else { continue };
            match changes.get(&revision) {
                Some((key, value)) if (key, *value) == (&operation.key, operation.writes()) => {}
                actual => {
                    return Err(format!(
                        "revision {revision} holds {actual:?}, but was acknowledged for {operation:?}"
                    ));
                }
            }
        }

        Ok(())
    }
}
