//! Which devices there are and which are taken, kept from changes.

use super::pool::Pool;
use super::selectors::Selectors;
use crate::news::{AllNews, News};
use k8s_openapi::api::resource::v1::{ResourceClaim, ResourceSlice};
use raftsman_api::devices;
use raftsman_controllers::objects::{self, DEVICE_CLAIMS, DEVICE_CLASSES, DEVICE_SLICES};
use raftsman_controllers::{Key, panics};
use raftsman_state::{Object, View};
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::atomic::{AtomicU64, Ordering};

/// `DRIVER/POOL`.
type PoolId = String;

/// Devices that a claim may get by a write whose outcome no View has shown yet.
struct Promise {
    /// The write is refused unless the claim is at this revision: any change of the claim settles it.
    revision: u64,
    devices: Vec<String>,
    /// The write only sets the finalizer: the devices are kept for the rest of its plan, and no longer.
    brief: bool,
}

/// What the searches of one plan may cost before further pods with claims are put off, in steps and in units of selectors.
const PLAN_COST: u64 = 10_000_000;

/// The devices of the cluster.
#[derive(Default)]
pub struct Inventory {
    pools: HashMap<PoolId, Pool>,
    /// Each slice's pool and node.
    slices: HashMap<Key, (PoolId, Option<String>)>,
    /// Slices by the one node that they are of; under `None` those of several.
    by_node: HashMap<Option<String>, HashSet<Key>>,
    allocated: HashMap<Key, Vec<String>>,
    promised: HashMap<Key, Promise>,
    /// The claims that have a device or were promised it, once for each.
    holders: HashMap<String, Vec<Key>>,
    /// Claims that the plan under way writes.
    written: HashSet<Key>,
    pub(super) selectors: Selectors,
    /// What the searches of the plan under way have cost.
    pub(super) spent: AtomicU64,
    revision: Option<u64>,
}

impl Inventory {
    /// Catches up with a View.
    pub fn sync(&mut self, view: &View, news: &mut AllNews) {
        self.spent = AtomicU64::default();
        for key in std::mem::take(&mut self.written) {
            if self.promised.get(&key).is_some_and(|promise| promise.brief)
                && let Some(promise) = self.promised.remove(&key)
                && self.let_go(&key, promise.devices)
            {
                news.push(News::Devices);
            }
        }
        if self.revision == Some(view.revision()) {
            return;
        }
        let after = self.revision.replace(view.revision()).filter(|after| *after < view.revision());
        let changed = after.and_then(|after| {
            let [claims, slices, classes] =
                [&DEVICE_CLAIMS, &DEVICE_SLICES, &DEVICE_CLASSES].map(|all| view.changes_after(all, after).ok());
            Some(claims?.chain(slices?).chain(classes?).map(|change| change.key().clone()).collect::<BTreeSet<Key>>())
        });
        let changed = changed.unwrap_or_else(|| {
            news.push(News::Anything);
            let known = self.slices.keys().chain(self.allocated.keys()).chain(self.promised.keys()).cloned();
            known.chain(objects::keys(view, &DEVICE_CLAIMS)).chain(objects::keys(view, &DEVICE_SLICES)).collect()
        });
        let (mut touched, mut more) = (HashSet::new(), false);
        for key in changed {
            let object = view.get(&key).map(|object| &**object);
            panics::contain("default-scheduler", &key, || {
                if key.resource == *DEVICE_CLAIMS {
                    more |= self.put_claim(&key, object);
                    news.push(News::DeviceClaim(key.clone()));
                } else {
                    more = true;
                    if key.resource == *DEVICE_SLICES {
                        touched.extend(self.put_slice(&key, object));
                    }
                }
            });
        }
        for id in touched {
            match self.pools.get_mut(&id) {
                Some(pool) if !pool.slices.is_empty() => pool.refresh(),
                _ => drop(self.pools.remove(&id)),
            }
        }
        if more {
            news.push(News::Devices);
        }
    }

    /// Gives the pools that the slice was in and is in.
    fn put_slice(&mut self, key: &Key, object: Option<&Object>) -> Vec<PoolId> {
        let mut touched = Vec::new();
        if let Some((id, node)) = self.slices.remove(key) {
            self.pools.entry(id.clone()).or_default().slices.remove(key.name());
            if self.by_node.get_mut(&node).is_some_and(|all| all.remove(key) && all.is_empty()) {
                self.by_node.remove(&node);
            }
            touched.push(id);
        }
        if let Some(slice) = object.and_then(objects::decode::<ResourceSlice>) {
            let (id, node) = (format!("{}/{}", slice.spec.driver, slice.spec.pool.name), slice.spec.node_name.clone());
            self.pools.entry(id.clone()).or_default().slices.insert(key.name().to_owned(), slice);
            self.by_node.entry(node.clone()).or_default().insert(key.clone());
            self.slices.insert(key.clone(), (id.clone(), node));
            touched.push(id);
        }
        touched
    }

    /// Gives whether a device has become free.
    fn put_claim(&mut self, key: &Key, object: Option<&Object>) -> bool {
        let mut had = self.allocated.remove(key).unwrap_or_default();
        if self.promised.get(key).is_some_and(|promise| object.is_none_or(|now| now.revision != promise.revision)) {
            had.extend(self.promised.remove(key).into_iter().flat_map(|promise| promise.devices));
        }
        let claim = object.and_then(objects::decode::<ResourceClaim>);
        let has: Vec<String> = claim.iter().flat_map(|claim| devices::exclusive(devices::results(claim))).collect();
        for device in &has {
            self.holders.entry(device.clone()).or_default().push(key.clone());
        }
        if !has.is_empty() {
            self.allocated.insert(key.clone(), has);
        }
        self.let_go(key, had)
    }

    /// A claim holds each of these once less. Gives whether one has become free.
    fn let_go(&mut self, key: &Key, devices: Vec<String>) -> bool {
        let mut freed = false;
        for device in devices {
            let Some(holders) = self.holders.get_mut(&device) else { continue };
            if let Some(at) = holders.iter().position(|holder| holder == key) {
                holders.swap_remove(at);
            }
            if holders.is_empty() {
                self.holders.remove(&device);
                freed = true;
            }
        }
        freed
    }

    /// The pools that may have devices for a node, in the order of their names.
    pub(super) fn pools(&self, node: &str) -> impl Iterator<Item = (&str, &Pool)> {
        let slices = [Some(node.to_owned()), None].into_iter().filter_map(|node| self.by_node.get(&node)).flatten();
        let ids: BTreeSet<&PoolId> = slices.filter_map(|key| self.slices.get(key)).map(|(id, _)| id).collect();
        ids.into_iter().filter_map(|id| Some((id.as_str(), self.pools.get(id)?)))
    }

    /// No other claim has the device, or was promised it. Of two writes to one claim at one revision only one can succeed.
    pub(super) fn is_free_for(&self, device: &str, claim: &Key) -> bool {
        self.holders.get(device).is_none_or(|holders| holders.iter().all(|holder| holder == claim))
    }

    /// The plan under way writes the claim as it was seen: these devices are the claim's until it has changed.
    pub(super) fn promise(&mut self, claim: &Object, devices: impl Iterator<Item = String>, brief: bool) {
        self.written.insert(claim.key.clone());
        for device in devices {
            let new = || Promise { revision: claim.revision, devices: Vec::new(), brief };
            let promise = self.promised.entry(claim.key.clone()).or_insert_with(new);
            if !promise.devices.contains(&device) {
                self.holders.entry(device.clone()).or_default().push(claim.key.clone());
                promise.devices.push(device);
            }
        }
    }

    /// The plan under way has searched for long enough: costly claims must not keep all other pods waiting.
    pub fn is_spent(&self) -> bool {
        self.spent.load(Ordering::Relaxed) >= PLAN_COST
    }

    /// The plan under way writes one of the pod's claims: the pod is decided by the next one, which sees what became of that.
    pub fn is_writing(&self, pod: &crate::Demand) -> bool {
        let mut claims = pod.device_claims().iter().filter_map(devices::Source::claim);
        claims.any(|name| self.written.contains(&Key::new(&DEVICE_CLAIMS, pod.key.namespace(), name)))
    }
}
