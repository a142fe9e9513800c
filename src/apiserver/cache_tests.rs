//! Caches of what is derived from the state give the same results as a fresh computation, also for views that are not the newest.
#![allow(clippy::unwrap_used)]

use crate::auth::{Rbac, UserInfo};
use crate::kept::Kept;
use crate::kinds::Served;
use raftsman_api::custom::DEFINITIONS;
use raftsman_state::{Body, Key, Op, Resource, State, Txn, View};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};
use std::sync::Arc;

const ROLES: &str = "rbac.authorization.k8s.io/clusterroles";
const BINDINGS: &str = "rbac.authorization.k8s.io/clusterrolebindings";

fn random_op(random: &mut StdRng) -> Op {
    let resource = *[ROLES, BINDINGS, DEFINITIONS].choose(random).unwrap();
    let [name, word] = [(); 2].map(|()| *["a", "b", "c"].choose(random).unwrap());
    let mut object = match resource {
        ROLES => json!({ "rules": [{ "verbs": [word] }] }),
        BINDINGS => {
            json!({ "roleRef": { "kind": "ClusterRole", "name": word }, "subjects": [{ "kind": "User", "name": "jane" }] })
        }
        _ => json!({
            "spec": { "group": "example.com", "versions": [{ "name": word, "served": true, "storage": true }] },
            "status": {
                "acceptedNames": { "plural": name, "kind": name }, "conditions": [{ "type": "Established", "status": "True" }],
            },
        }),
    };
    object["metadata"] = json!({ "name": name });
    let key = Key::new(&Resource::from(resource), "", name);
    match random.random_range(0..5) {
        0 => Op::Delete { key },
        1 => Op::Compact { resource: Resource::from(resource), floor: u64::MAX },
        _ => Op::Put { key, meta: Arc::default(), body: Body::plain(object.to_string()) },
    }
}

#[test]
fn caches_agree_with_a_fresh_computation() {
    let objects = |kept: &Kept<Value>, view: &View| kept.get(view, |_, json| vec![json.clone()]);
    let kinds = |served: &Served, view: &View| -> Vec<_> {
        served.of(view).all().iter().map(|kind| (kind.info().plural, kind.info().version)).collect()
    };
    let jane = UserInfo::named("jane");
    for seed in 0..10 {
        let mut random = StdRng::seed_from_u64(seed);
        let (kept, served, rbac) = (Kept::of(ROLES), Served::default(), Rbac::default());
        let (mut state, mut views) = (State::default(), Vec::new());
        for _ in 0..60 {
            state.apply(1, &Txn { ops: vec![random_op(&mut random)], ..Txn::default() });
            views.push(state.view());
            for view in [views.last().unwrap(), views.choose(&mut random).unwrap()] {
                assert_eq!(objects(&kept, view), objects(&Kept::of(ROLES), view), "seed {seed}");
                assert_eq!(kinds(&served, view), kinds(&Served::default(), view), "seed {seed}");
                assert_eq!(rbac.rules(view, &jane, ""), Rbac::default().rules(view, &jane, ""), "seed {seed}");
            }
        }
    }
}
