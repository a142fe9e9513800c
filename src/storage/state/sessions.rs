//! Deduplication of forwarded transactions: outcomes are kept until their origin no longer needs them.

use crate::{Origin, Outcome};
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::VecDeque;
use std::fmt;

/// A member's newest session, with the outcomes of the transactions that it may still retry.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionRecord {
    pub session: u64,
    /// Sequences below this have been answered.
    pub low_water: u64,
    /// Outcomes at and above the low-water mark.
    outcomes: Outcomes,
}

impl SessionRecord {
    /// Returns the outcome to give without applying, if this origin is a duplicate or has expired.
    pub(crate) fn previous_outcome(&self, origin: &Origin) -> Option<Outcome> {
        if origin.session < self.session {
            return Some(Outcome::Expired);
        }
        if origin.session > self.session {
            return None;
        }
        if let Some(outcome) = self.outcomes.get(origin.sequence) {
            return Some(outcome.clone());
        }
        (origin.sequence < self.low_water).then_some(Outcome::Expired)
    }

    /// Records an outcome and drops those that are no longer needed.
    pub(crate) fn record(&mut self, origin: &Origin, outcome: Outcome) {
        if origin.session > self.session {
            *self = Self { session: origin.session, ..Self::default() };
        }
        self.low_water = self.low_water.max(origin.low_water);
        self.outcomes.drop_below(self.low_water);
        if origin.sequence >= self.low_water {
            self.outcomes.insert(origin.sequence, outcome);
        }
    }

    /// Records the outcome that [`crate::State::apply`] returned for this origin, keeping this copy equal to the
    /// state's own record.
    pub fn mirror(&mut self, origin: &Origin, outcome: Outcome) {
        if self.previous_outcome(origin).is_none() {
            self.record(origin, outcome);
        }
    }
}

/// Outcomes sorted by sequence. They arrive nearly in order and are dropped from the front. Serialized as a map.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Outcomes(VecDeque<(u64, Outcome)>);

impl Outcomes {
    fn search(&self, sequence: u64) -> Result<usize, usize> {
        self.0.binary_search_by_key(&sequence, |(stored, _)| *stored)
    }

    fn get(&self, sequence: u64) -> Option<&Outcome> {
        self.0.get(self.search(sequence).ok()?).map(|(_, outcome)| outcome)
    }

    fn insert(&mut self, sequence: u64, outcome: Outcome) {
        if self.0.back().is_none_or(|(last, _)| *last < sequence) {
            self.0.push_back((sequence, outcome));
            return;
        }
        match self.search(sequence) {
            Ok(at) => self.0[at].1 = outcome,
            Err(at) => self.0.insert(at, (sequence, outcome)),
        }
    }

    fn drop_below(&mut self, sequence: u64) {
        while self.0.front().is_some_and(|(first, _)| *first < sequence) {
            self.0.pop_front();
        }
    }
}

impl Serialize for Outcomes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(sequence, outcome)| (sequence, outcome)))
    }
}

impl<'de> Deserialize<'de> for Outcomes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(OutcomesVisitor)
    }
}

struct OutcomesVisitor;

impl<'de> Visitor<'de> for OutcomesVisitor {
    type Value = Outcomes;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("outcomes by sequence")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Outcomes, A::Error> {
        let mut outcomes = Outcomes::default();
        while let Some((sequence, outcome)) = map.next_entry()? {
            outcomes.insert(sequence, outcome);
        }
        Ok(outcomes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    proptest! {
        /// The record behaves like a map, in whatever order sequences arrive.
        #[test]
        fn outcomes_match_a_map_model(steps in prop::collection::vec((0..4u64, 0..40u64, 0..30u64), 0..80)) {
            let mut record = SessionRecord::default();
            let mut session = 0;
            let mut low = 0;
            let mut map = BTreeMap::new();

            for (n, (step_session, sequence, low_water)) in steps.into_iter().enumerate() {
                let origin = Origin { member: 1, session: step_session, sequence, low_water };
                let outcome = Outcome::Committed(vec![n as u64]);

                let expected = match step_session.cmp(&session) {
                    std::cmp::Ordering::Less => Some(Outcome::Expired),
                    std::cmp::Ordering::Greater => None,
                    std::cmp::Ordering::Equal => {
                        let held = map.get(&sequence).cloned();
                        held.or((sequence < low).then_some(Outcome::Expired))
                    }
                };
                prop_assert_eq!(record.previous_outcome(&origin), expected.clone());

                record.mirror(&origin, outcome.clone());
                if expected.is_none() {
                    if step_session > session {
                        session = step_session;
                        low = 0;
                        map.clear();
                    }
                    low = low.max(low_water);
                    map = map.split_off(&low);
                    if sequence >= low {
                        map.insert(sequence, outcome);
                    }
                }

                prop_assert_eq!((record.session, record.low_water), (session, low));
                prop_assert!(record.outcomes.0.iter().map(|(s, o)| (s, o)).eq(map.iter()));
            }
        }
    }
}
