//! Holds what is derived from objects against a rebuild.

use raftsman_state::{Body, Key, Op, Resource, State, Txn, View};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::Value;
use std::fmt::Debug;
use std::sync::Arc;

const SEEDS: u64 = 8;
const STEPS: usize = 60;

/// An object and where it is stored.
pub(crate) struct Stored {
    key: Key,
    object: Value,
}

impl Stored {
    pub(crate) fn new(resource: &str, namespace: &str, name: &str, mut object: Value) -> Self {
        object["metadata"]["name"] = name.into();
        Self { key: Key::new(&Resource::from(resource), namespace, name), object }
    }

    pub(crate) fn put(self) -> Op {
        Op::Put { key: self.key, meta: Arc::default(), body: Body::plain(self.object.to_string()) }
    }
}

pub(crate) fn apply(state: &mut State, op: Op) -> View {
    state.apply(1, &Txn { ops: vec![op], ..Txn::default() });
    state.view()
}

/// One of a few names, so that random objects often replace and refer to each other.
pub(crate) fn any_name(rng: &mut StdRng) -> &'static str {
    ["a", "b", "c"].choose(rng).unwrap()
}

/// Writes and deletes the objects that `generate` yields, compacts and begins epochs. After each step, `observe` must
/// tell the same of a long-lived subject as of a new one, for the newest view or for an older one.
pub(crate) fn assert_agrees_with_rebuild<S, O: PartialEq + Debug>(
    new_subject: impl Fn() -> S,
    generate: impl Fn(&mut StdRng) -> Stored,
    observe: impl Fn(&S, &View) -> O,
) {
    for seed in 0..SEEDS {
        let mut rng = StdRng::seed_from_u64(seed);
        let subject = new_subject();
        let mut state = State::default();
        let mut views = Vec::new();

        for step in 0..STEPS {
            let stored = generate(&mut rng);
            let op = match rng.random_range(0..30) {
                0 => Op::BeginEpoch { revision: 0, epoch: 0 },
                1..4 => {
                    let floor = state.revision().saturating_sub(rng.random_range(0..4));
                    Op::Compact { resource: stored.key.resource, floor }
                }
                4..10 => Op::Delete { key: stored.key },
                _ => stored.put(),
            };
            views.push(apply(&mut state, op));

            let view = if rng.random_bool(0.7) { views.last() } else { views.choose(&mut rng) }.unwrap();
            assert_eq!(observe(&subject, view), observe(&new_subject(), view), "seed {seed}, step {step}");
        }
    }
}
