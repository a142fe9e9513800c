//! Digests with which a first sync recognizes the objects that its node already holds. Every master precomputes them
//! for all bound pods, so that it reads no pod when the nodes of a failed master reconnect.

use crate::feed::{POD_NODE, has_changed};
use crate::references;
use parking_lot::Mutex;
use raftsman_proto::held::object_digest;
use raftsman_state::store::Store;
use raftsman_state::{Key, Object, Resource, View};
use std::collections::HashSet;
use std::sync::{Arc, LazyLock, Weak};
use std::time::Duration;

/// Pod versions that are replaced within this time are mostly skipped.
const PRECOMPUTE_DELAY: Duration = Duration::from_secs(2);
const PODS_PER_STEP: usize = 32;
const STEP_DELAY: Duration = Duration::from_millis(10);
const MAX_SHARED_LISTS: usize = 4096;
/// At or above this size, unused lists are evicted whenever the set has doubled since the last eviction.
const MIN_EVICTION_LISTS: usize = 128;

static REFERENCE_LISTS: LazyLock<Mutex<ReferenceLists>> = LazyLock::new(Mutex::default);

struct Digest(u64);

fn compute_digest(object: &Object, json: &[u8]) -> u64 {
    let key = &object.key;
    object_digest(key.resource.as_str(), key.namespace(), key.name(), object.revision, json)
}

/// The digest that a node computes from this object's `Put`. For pods, see [`PodDigest`].
pub(crate) fn digest_of(object: &Object) -> u64 {
    object.summary(|json| Digest(compute_digest(object, json))).0
}

/// Kept for the life of a pod's version.
#[derive(Clone)]
pub(crate) struct PodDigest {
    pub digest: u64,
    /// The Secrets, ConfigMaps and claims that the pod references.
    pub references: Arc<[Key]>,
    fingerprint: Option<u64>,
}

impl PodDigest {
    /// `previous` belongs to an earlier version of the same pod, and saves decoding it after a status change.
    pub fn of<'a>(pod: &'a Object, previous: Option<&Self>) -> &'a Self {
        pod.summary(|json| {
            let fingerprint = references::fingerprint(json);
            let references = match previous {
                Some(previous) if fingerprint.is_some() && previous.fingerprint == fingerprint => {
                    previous.references.clone()
                }
                _ => {
                    let references = references::of_pod(&pod.key, json);
                    REFERENCE_LISTS.lock().share(references)
                }
            };

            Self { digest: compute_digest(pod, json), references, fingerprint }
        })
    }
}

/// Lets pods with the same references share one list.
#[derive(Default)]
struct ReferenceLists {
    lists: HashSet<Arc<[Key]>>,
    len_after_eviction: usize,
}

impl ReferenceLists {
    fn share(&mut self, references: Vec<Key>) -> Arc<[Key]> {
        if let Some(list) = self.lists.get(references.as_slice()) {
            return list.clone();
        }
        self.evict_if_due();
        let list: Arc<[Key]> = references.into();
        self.lists.insert(list.clone());
        list
    }

    fn evict_if_due(&mut self) {
        if self.lists.len() >= MAX_SHARED_LISTS {
            self.lists.clear();
        } else if self.lists.len() >= MIN_EVICTION_LISTS.max(2 * self.len_after_eviction) {
            self.lists.retain(|list| Arc::strong_count(list) > 1);
        } else {
            return;
        }
        self.len_after_eviction = self.lists.len();
    }
}

/// The bound pods whose current version was written after `revision`.
pub(crate) fn bound_pods_after(view: &View, revision: u64) -> Vec<Weak<Object>> {
    let pods = Resource::from("pods");
    if !has_changed(view, &pods, revision) {
        return Vec::new();
    }

    let select = |pod: &Arc<Object>| {
        let is_bound = pod.meta.index.iter().any(|(index, _)| &**index == POD_NODE);
        (is_bound && pod.revision > revision).then(|| Arc::downgrade(pod))
    };

    let Ok(changes) = view.changes_after(&pods, revision) else {
        return view.list(&pods, None).filter_map(select).collect();
    };
    let current = changes.filter_map(|change| view.get(change.key()).filter(|pod| pod.revision == change.revision));
    current.filter_map(select).collect()
}

/// Computes the [`PodDigest`] of every bound pod, in small steps, until the store stops.
pub(crate) async fn precompute(store: &dyn Store) {
    let mut revisions = store.revisions();
    let mut cursor = 0;

    loop {
        tokio::time::sleep(PRECOMPUTE_DELAY).await;
        revisions.borrow_and_update();
        let pods = {
            let view = store.view();
            bound_pods_after(&view, std::mem::replace(&mut cursor, view.revision()))
        };

        for step in pods.chunks(PODS_PER_STEP) {
            for pod in step.iter().filter_map(Weak::upgrade) {
                raftsman_util::panic_guard::catch("node-streams", pod.key.name(), || PodDigest::of(&pod, None).digest);
            }
            tokio::time::sleep(STEP_DELAY).await;
        }

        if revisions.changed().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_state::{Body, Meta, Op, State, Txn};
    use raftsman_util::splitmix::SplitMix64;
    use serde_json::json;

    /// Each part that can hold a reference varies alone, and so does one that cannot.
    fn pod_json([secret, claim, mirror, phase]: [bool; 4]) -> String {
        let annotations = if mirror { json!({ "kubernetes.io/config.mirror": "hash" }) } else { json!({}) };
        let container = json!({ "name": "c", "envFrom": [{ "secretRef": { "name": format!("secret-{secret}") } }] });

        let pod = json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": { "name": "p", "annotations": annotations },
            "spec": { "containers": [container], "resourceClaims": [{ "name": "gpu", "resourceClaimTemplateName": "t" }] },
            "status": {
                "phase": if phase { "Running" } else { "Pending" },
                "resourceClaimStatuses": [{ "name": "gpu", "resourceClaimName": format!("claim-{claim}") }],
            },
        });
        pod.to_string()
    }

    #[test]
    fn following_a_pods_versions_gives_the_digest_of_a_fresh_read() {
        let key = Key::new(&Resource::from("pods"), "x", "p");

        for seed in 0..10 {
            let mut random = SplitMix64::new(seed);
            let mut parts = [false; 4];
            let mut previous: Option<PodDigest> = None;

            for revision in 1..100 {
                // A reader may skip versions.
                for _ in 0..random.below(3) {
                    parts[random.below(4) as usize] ^= true;
                }

                // Two objects, because each keeps its first digest.
                let body = Body::plain(pod_json(parts));
                let pod = Object::new(key.clone(), Arc::default(), &body, revision);
                let copy = Object::new(key.clone(), Arc::default(), &body, revision);

                let followed = PodDigest::of(&pod, previous.as_ref());
                let fresh = PodDigest::of(&copy, None);
                assert_eq!(followed.digest, fresh.digest, "seed {seed}, revision {revision}");
                assert_eq!(followed.references, fresh.references, "seed {seed}, revision {revision}");
                previous = Some(followed.clone());
            }
        }
    }

    #[test]
    fn following_changes_finds_the_bound_pods_that_a_scan_finds_newer() {
        let pods = Resource::from("pods");
        let unbound = Arc::new(Meta::default());
        let bound = Arc::new(Meta { index: vec![(POD_NODE.into(), "n1".into())], ..Meta::default() });

        for seed in 0..20 {
            let mut random = SplitMix64::new(seed);
            let mut state = State::default();

            for step in 0..50 {
                let since = state.view().revision();
                for _ in 0..random.below(5) {
                    let key = Key::new(&pods, "x", &random.below(6).to_string());
                    let op = match random.below(8) {
                        0 => Op::Compact { resource: pods.clone(), floor: state.view().revision() },
                        1 => Op::Delete { key },
                        2 | 3 => Op::Put { key, meta: unbound.clone(), body: Body::plain("{}") },
                        _ => Op::Put { key, meta: bound.clone(), body: Body::plain("{}") },
                    };
                    state.apply(1, &Txn { ops: vec![op], ..Txn::default() });
                }

                let view = state.view();
                let mut followed: Vec<_> = bound_pods_after(&view, since).iter().filter_map(Weak::upgrade).collect();
                followed.sort_by(|a, b| a.key.cmp(&b.key));

                let newer = view.list(&pods, None).filter(|pod| pod.revision > since);
                let expected: Vec<_> = newer.filter(|pod| !pod.meta.index.is_empty()).cloned().collect();
                assert_eq!(followed, expected, "seed {seed}, step {step}");
            }
        }
    }

    #[test]
    fn unused_lists_are_evicted_and_used_ones_stay_shared() {
        let mut shared = ReferenceLists::default();
        let references = |number: usize| vec![Key::new(&Resource::from("secrets"), "x", &number.to_string())];
        let in_use: Vec<_> = (0..200).map(|number| shared.share(references(number))).collect();
        for number in 200..1500 {
            shared.share(references(number));
            assert!(shared.lists.len() <= 2 * in_use.len());
        }
        for (number, list) in in_use.iter().enumerate() {
            assert!(Arc::ptr_eq(&shared.share(references(number)), list));
        }
    }
}
