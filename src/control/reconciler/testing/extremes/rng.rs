//! Extreme values, and their substitution into valid objects.

use raftsman_resources::registry;
use raftsman_util::splitmix::SplitMix64;
use serde_json::Value;

const COUNTS: [i64; 9] = [0, 1, 3, 1000, 50_000_000, i32::MAX as i64 - 1, i32::MAX as i64, i64::MAX, -1];
const QUANTITIES: [&str; 8] = ["0", "1n", "100m", "3", "8Gi", "7Ei", "9223372036854775807", "1e30"];
const PERCENTAGES: [&str; 4] = ["0%", "33%", "100%", "99999999999%"];

/// A seeded generator of extreme values.
pub struct Rng(SplitMix64);

/// A JSON pointer and a generator of values for it.
type Mutation<'a> = (&'a str, fn(&mut Rng) -> Value);

impl Rng {
    pub fn new(seed: u64) -> Self {
        Self(SplitMix64::new(seed))
    }

    pub fn next_u64(&mut self) -> u64 {
        self.0.next_u64()
    }

    pub fn choose<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[usize::try_from(self.next_u64() % choices.len() as u64).unwrap()].clone()
    }

    pub(super) fn count(&mut self) -> Value {
        self.choose(&COUNTS).into()
    }

    pub(super) fn quantity(&mut self) -> Value {
        self.choose(&QUANTITIES).into()
    }

    pub(super) fn int_or_percent(&mut self) -> Value {
        if self.next_u64().is_multiple_of(2) { self.choose(&PERCENTAGES).into() } else { self.count() }
    }

    /// Applies each mutation that leaves the object valid.
    pub(super) fn vary(&mut self, mut object: Value, mutations: &[Mutation<'_>]) -> Value {
        let errors = validation_errors(&object);
        assert!(errors.is_empty(), "{errors:?} {object}");
        for (pointer, value) in mutations {
            let mut changed = object.clone();
            *changed.pointer_mut(pointer).unwrap_or_else(|| panic!("no {pointer} in {object}")) = value(self);
            if validation_errors(&changed).is_empty() {
                object = changed;
            }
        }
        object
    }
}

fn validation_errors(object: &Value) -> Vec<String> {
    let (group, version) = object["apiVersion"].as_str().unwrap().rsplit_once('/').unwrap_or(("", "v1"));
    let kind = registry::by_kind(group, version, object["kind"].as_str().unwrap()).unwrap();
    let mut object = object.clone();
    kind.default(&mut object);
    let decoded = kind.decode(object.clone()).err().unwrap_or_default();
    decoded.iter().chain(&kind.validate(&object)).map(|cause| format!("{cause:?}")).collect()
}
