//! The inventory of devices and their allocations, updated incrementally.

use super::pool::Pool;
use super::selectors::SelectorCache;
use crate::events::{ClusterEvent, ClusterEvents};
use k8s_openapi::api::resource::v1::{ResourceClaim, ResourceSlice};
use raftsman_api::devices;
use raftsman_reconciler::objects::{self, DEVICE_CLAIMS, DEVICE_CLASSES, DEVICE_SLICES};
use raftsman_state::Key;
use raftsman_state::{Object, View};
use raftsman_util::panic_guard;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::atomic::{AtomicU64, Ordering};

/// `DRIVER/POOL`.
type PoolId = String;

/// Devices that a claim may get through a write whose outcome is not yet visible in a `View`.
struct InFlightAllocation {
    /// The write's revision precondition. Any change to the claim therefore resolves it.
    revision: u64,
    devices: Vec<String>,
    write: WriteKind,
}

/// What a write to a claim changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WriteKind {
    /// Only the finalizer, so the devices are held only until the end of the plan.
    Finalizer,
    /// The allocation or the reservations.
    Status,
}

/// Search budget per plan, in steps plus CEL cost units. Beyond it, further pods with claims are deferred.
const MAX_PLAN_COST: u64 = 10_000_000;

#[derive(Default)]
pub struct Inventory {
    pools: HashMap<PoolId, Pool>,
    /// Each slice's pool and node.
    slices: HashMap<Key, (PoolId, Option<String>)>,
    /// Slices by node; multi-node slices are under `None`.
    by_node: HashMap<Option<String>, HashSet<Key>>,
    allocated: HashMap<Key, Vec<String>>,
    in_flight: HashMap<Key, InFlightAllocation>,
    /// The claims that hold each device, with one entry per allocation, including in-flight ones.
    holders: HashMap<String, Vec<Key>>,
    /// Claims that the current plan writes.
    written: HashSet<Key>,
    pub(super) selectors: SelectorCache,
    /// Search cost of the current plan.
    pub(super) spent: AtomicU64,
    revision: Option<u64>,
}

impl Inventory {
    /// Applies the changes up to `view`.
    pub fn sync(&mut self, view: &View, events: &mut ClusterEvents) {
        self.spent = AtomicU64::default();
        for key in std::mem::take(&mut self.written) {
            if self.in_flight.get(&key).is_some_and(|assumed| assumed.write == WriteKind::Finalizer)
                && let Some(assumed) = self.in_flight.remove(&key)
                && self.release(&key, assumed.devices)
            {
                events.push(ClusterEvent::Devices);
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
            events.push(ClusterEvent::Wildcard);
            let known = self.slices.keys().chain(self.allocated.keys()).chain(self.in_flight.keys()).cloned();
            known.chain(objects::keys(view, &DEVICE_CLAIMS)).chain(objects::keys(view, &DEVICE_SLICES)).collect()
        });

        let mut touched = HashSet::new();
        let mut devices_changed = false;
        for key in changed {
            let object = view.get(&key).map(|object| &**object);
            panic_guard::catch("default-scheduler", &key, || {
                if key.resource == *DEVICE_CLAIMS {
                    devices_changed |= self.put_claim(&key, object);
                    events.push(ClusterEvent::DeviceClaim(key.clone()));
                } else {
                    devices_changed = true;
                    if key.resource == *DEVICE_SLICES {
                        touched.extend(self.put_slice(&key, object));
                    }
                }
            });
        }

        for id in touched {
            match self.pools.get_mut(&id) {
                Some(pool) if !pool.slices.is_empty() => pool.refresh(),
                _ => {
                    self.pools.remove(&id);
                }
            }
        }

        if devices_changed {
            events.push(ClusterEvent::Devices);
        }
    }

    /// Returns the slice's old and new pools.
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
            let id = format!("{}/{}", slice.spec.driver, slice.spec.pool.name);
            let node = slice.spec.node_name.clone();
            self.pools.entry(id.clone()).or_default().slices.insert(key.name().to_owned(), slice);
            self.by_node.entry(node.clone()).or_default().insert(key.clone());
            self.slices.insert(key.clone(), (id.clone(), node));
            touched.push(id);
        }

        touched
    }

    /// Returns whether a device became free.
    fn put_claim(&mut self, key: &Key, object: Option<&Object>) -> bool {
        let mut previous = self.allocated.remove(key).unwrap_or_default();
        if self.in_flight.get(key).is_some_and(|assumed| object.is_none_or(|now| now.revision != assumed.revision)) {
            previous.extend(self.in_flight.remove(key).into_iter().flat_map(|assumed| assumed.devices));
        }

        let claim = object.and_then(objects::decode::<ResourceClaim>);
        let current: Vec<String> =
            claim.iter().flat_map(|claim| devices::exclusive_ids(devices::results(claim))).collect();
        for device in &current {
            self.holders.entry(device.clone()).or_default().push(key.clone());
        }
        if !current.is_empty() {
            self.allocated.insert(key.clone(), current);
        }

        self.release(key, previous)
    }

    /// Drops one of the claim's references to each device. Returns whether a device became free.
    fn release(&mut self, key: &Key, devices: Vec<String>) -> bool {
        let mut freed = false;
        for device in devices {
            let Some(holders) = self.holders.get_mut(&device) else { continue };
            if let Some(position) = holders.iter().position(|holder| holder == key) {
                holders.swap_remove(position);
            }
            if holders.is_empty() {
                self.holders.remove(&device);
                freed = true;
            }
        }

        freed
    }

    /// The pools that may have devices for a node, sorted by name.
    pub(super) fn pools(&self, node: &str) -> impl Iterator<Item = (&str, &Pool)> {
        let slices = [Some(node.to_owned()), None].into_iter().filter_map(|node| self.by_node.get(&node)).flatten();
        let ids: BTreeSet<&PoolId> = slices.filter_map(|key| self.slices.get(key)).map(|(id, _)| id).collect();
        ids.into_iter().filter_map(|id| Some((id.as_str(), self.pools.get(id)?)))
    }

    /// Whether no other claim holds the device, even in flight. Of two writes to one claim at one revision, only one
    /// can succeed.
    pub(super) fn is_free_for(&self, device: &str, claim: &Key) -> bool {
        self.holders.get(device).is_none_or(|holders| holders.iter().all(|holder| holder == claim))
    }

    /// Records a write to the claim in the current plan. The claim holds `devices` until it changes.
    pub(super) fn assume(&mut self, claim: &Object, devices: impl Iterator<Item = String>, write: WriteKind) {
        self.written.insert(claim.key.clone());
        for device in devices {
            let new = || InFlightAllocation { revision: claim.revision, devices: Vec::new(), write };
            let assumed = self.in_flight.entry(claim.key.clone()).or_insert_with(new);
            if !assumed.devices.contains(&device) {
                self.holders.entry(device.clone()).or_default().push(claim.key.clone());
                assumed.devices.push(device);
            }
        }
    }

    /// Whether the current plan has spent its search budget. Expensive claims must not delay all other pods.
    pub fn is_over_budget(&self) -> bool {
        self.spent.load(Ordering::Relaxed) >= MAX_PLAN_COST
    }

    /// Whether the current plan writes one of the pod's claims. If so, the pod waits for the next plan, which sees the
    /// outcome.
    pub fn has_pending_write(&self, pod: &crate::PodInfo) -> bool {
        let mut claims = pod.device_claims().iter().filter_map(devices::ClaimSource::claim);
        claims.any(|name| self.written.contains(&Key::new(&DEVICE_CLAIMS, pod.key.namespace(), name)))
    }
}
