//! Linearizability: each operation on a key appears to take effect at one instant between its invocation and its
//! response (Herlihy and Wing, 1990).

use super::dense_revisions::changes;
use super::wgl::{self, Call};
use super::{Action, Event, Invariant, Observation, Operation};
use std::collections::{BTreeMap, BTreeSet};

pub struct Linearizable;

impl Invariant for Linearizable {
    fn name(&self) -> &'static str {
        "operations on a key are linearizable"
    }

    fn check(&self, events: &[Event]) -> Result<(), String> {
        // A write without a response that no member ever showed did not happen. If changes were recorded, dropping such
        // writes shrinks the search.
        let committed = changes(events)?;
        let values: BTreeSet<u64> = committed.values().filter_map(|(_, value)| *value).collect();
        let had_no_effect = |operation: &Operation| {
            operation.returned.is_none()
                && !committed.is_empty()
                && operation.writes().is_some_and(|value| !values.contains(&value))
        };

        let mut keys: BTreeMap<&str, Vec<&Operation>> = BTreeMap::new();
        for event in events {
            if let Observation::Operation(operation) = &event.observation
                && !had_no_effect(operation)
            {
                keys.entry(&operation.key).or_default().push(operation);
            }
        }

        for (key, operations) in keys {
            let calls = operations.iter().map(|operation| call(operation)).collect::<Vec<_>>();
            if let Err(stuck) = wgl::check(&calls) {
                let candidates: Vec<String> =
                    stuck.iter().filter_map(|at| operations.get(*at)).map(|o| format!("{o:?}")).collect();
                return Err(format!(
                    "{key}: no valid linearization; none of these operations can come next:\n    {}",
                    candidates.join("\n    ")
                ));
            }
        }

        Ok(())
    }
}

fn call(operation: &Operation) -> Call {
    let effect = match operation.action {
        Action::Put { value, .. } => wgl::Effect::Put(value),
        Action::Swap { expected, value, revision } => {
            wgl::Effect::Swap { expected, value, done: revision.get().map(|revision| revision.is_some()) }
        }
        Action::Read { found } => wgl::Effect::Read(found),
    };
    Call { invoked: operation.invoked, returned: operation.returned, effect }
}
