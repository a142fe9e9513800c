//! Caches derived from the state must agree with a fresh computation, even for stale views.

use crate::auth::{Rbac, UserInfo};
use crate::kinds::ServedKinds;
use crate::revision_cache::RevisionCache;
use raftsman_resources::crd::CRDS;
use raftsman_state::{Body, Key, Op, Resource, State, Txn, View};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use std::sync::Arc;

const ROLES: &str = "rbac.authorization.k8s.io/clusterroles";
const BINDINGS: &str = "rbac.authorization.k8s.io/clusterrolebindings";

fn random_op(rng: &mut StdRng) -> Op {
    let resource = *[ROLES, BINDINGS, CRDS].choose(rng).unwrap();
    let [name, value] = [(); 2].map(|()| *["a", "b", "c"].choose(rng).unwrap());
    let mut object = match resource {
        ROLES => json!({ "rules": [{ "verbs": [value] }] }),
        BINDINGS => {
            json!({ "roleRef": { "kind": "ClusterRole", "name": value }, "subjects": [{ "kind": "User", "name": "jane" }] })
        }
        _ => json!({
            "spec": { "group": "example.com", "versions": [{ "name": value, "served": true, "storage": true }] },
            "status": {
                "acceptedNames": { "plural": name, "kind": name }, "conditions": [{ "type": "Established", "status": "True" }],
            },
        }),
    };
    object["metadata"] = json!({ "name": name });

    let key = Key::new(&Resource::from(resource), "", name);
    match rng.random_range(0..5) {
        0 => Op::Delete { key },
        1 => Op::Compact { resource: Resource::from(resource), floor: u64::MAX },
        _ => Op::Put { key, meta: Arc::default(), body: Body::plain(object.to_string()) },
    }
}

#[test]
fn caches_agree_with_a_fresh_computation() {
    let objects = |cache: &RevisionCache<Value>, view: &View| cache.get(view, |_, json| vec![json.clone()]);
    let kinds = |served: &ServedKinds, view: &View| -> Vec<_> {
        served.at(view).all().iter().map(|kind| (kind.info().plural, kind.info().version)).collect()
    };
    let jane = UserInfo::named("jane");

    for seed in 0..10 {
        let mut rng = StdRng::seed_from_u64(seed);
        let cache = RevisionCache::new(ROLES);
        let served = ServedKinds::default();
        let rbac = Rbac::default();
        let mut state = State::default();
        let mut views = Vec::new();

        for _ in 0..60 {
            state.apply(1, &Txn { ops: vec![random_op(&mut rng)], ..Txn::default() });
            views.push(state.view());
            for view in [views.last().unwrap(), views.choose(&mut rng).unwrap()] {
                assert_eq!(objects(&cache, view), objects(&RevisionCache::new(ROLES), view), "seed {seed}");
                assert_eq!(kinds(&served, view), kinds(&ServedKinds::default(), view), "seed {seed}");
                assert_eq!(rbac.rules(view, &jane, ""), Rbac::default().rules(view, &jane, ""), "seed {seed}");
            }
        }
    }
}
