//! One leader per term (Raft, Election Safety).

use super::{Event, Invariant, Observation};
use std::collections::BTreeMap;

pub struct OneLeaderPerTerm;

impl Invariant for OneLeaderPerTerm {
    fn name(&self) -> &'static str {
        "one leader per term"
    }

    fn check(&self, events: &[Event]) -> Result<(), String> {
        let mut leaders = BTreeMap::new();
        for event in events {
            if let Observation::Leading { member, term } = event.observation {
                let first = *leaders.entry(term).or_insert(member);
                if first != member {
                    return Err(format!("both {first} and {member} were leader in term {term}"));
                }
            }
        }
        Ok(())
    }
}
