//! Bound and assumed pods, indexed by label, namespace and PVC.

use super::nodes::{NodeId, NodeInfo};
use crate::PodInfo;
use crate::term::Term;
use raftsman_apimachinery::selector::{Operator, Selector};
use raftsman_reconciler::objects::hash;
use raftsman_state::Key;
use raftsman_state::{Object, View};
use rustc_hash::FxHashSet;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// A pod's slot in the cache.
pub type PodId = u32;

#[derive(Debug)]
pub struct PlacedPod {
    pub info: Arc<PodInfo>,
    pub node: NodeId,
    /// The pod is a preemption victim whose deletion is about to be written.
    pub preempted: bool,
}

impl PlacedPod {
    pub fn is_terminating(&self) -> bool {
        self.preempted || self.info.meta.deleting
    }
}

#[derive(Default)]
pub struct Pods {
    ids: HashMap<Key, PodId>,
    slots: Vec<Option<PlacedPod>>,
    free: Vec<PodId>,
    /// Keyed by hashes of labels, namespaces and PVCs. Hashes can collide, so readers recheck each pod.
    buckets: HashMap<u64, FxHashSet<PodId>>,
    namespaces: HashMap<Arc<str>, usize>,
    priorities: BTreeMap<i32, usize>,
}

fn in_namespace(namespace: &str) -> u64 {
    hash(&[namespace])
}

fn with_label(namespace: &str, key: &str, value: &str) -> u64 {
    hash(&[namespace, key, value])
}

fn with_claim(namespace: &str, claim: &str) -> u64 {
    hash(&["claim", namespace, claim, ""])
}

/// The buckets that a pod belongs to.
fn bucket_keys(info: &PodInfo) -> impl Iterator<Item = u64> {
    let namespace = info.key.namespace();
    let labels = info.meta.labels.iter().map(move |(key, value)| with_label(namespace, key, value));
    let claims = info.claims.iter().map(move |claim| with_claim(namespace, claim));
    labels.chain(claims).chain([in_namespace(namespace)])
}

fn decrement<K: std::hash::Hash + Eq + ?Sized, O: std::borrow::Borrow<K> + std::hash::Hash + Eq>(
    counts: &mut HashMap<O, usize>,
    key: &K,
) {
    match counts.get_mut(key) {
        Some(count) if *count > 1 => *count -= 1,
        _ => {
            counts.remove(key);
        }
    }
}

impl Pods {
    pub fn get(&self, id: PodId) -> Option<&PlacedPod> {
        self.slots.get(id as usize)?.as_ref()
    }

    pub fn find(&self, key: &Key) -> Option<&PlacedPod> {
        self.get(*self.ids.get(key)?)
    }

    pub fn on_node<'a>(&'a self, node: &'a NodeInfo) -> impl Iterator<Item = &'a PlacedPod> {
        node.pods.iter().filter_map(|id| self.get(*id))
    }

    pub fn lowest_priority(&self) -> Option<i32> {
        self.priorities.keys().next().copied()
    }

    /// Adds a pod. Its key must not be present.
    pub fn insert(&mut self, info: Arc<PodInfo>, node: NodeId) -> PodId {
        let id = self.free.pop().unwrap_or(self.slots.len() as PodId);

        for bucket in bucket_keys(&info) {
            self.buckets.entry(bucket).or_default().insert(id);
        }
        *self.namespaces.entry(info.key.object.namespace.clone()).or_default() += 1;
        *self.priorities.entry(info.priority).or_default() += 1;
        self.ids.insert(info.key.clone(), id);

        let placed = Some(PlacedPod { info, node, preempted: false });
        match self.slots.get_mut(id as usize) {
            Some(slot) => *slot = placed,
            None => self.slots.push(placed),
        }

        id
    }

    pub fn remove(&mut self, key: &Key) -> Option<(PodId, PlacedPod)> {
        let id = self.ids.remove(key)?;
        let placed = self.slots.get_mut(id as usize)?.take()?;
        self.free.push(id);

        for bucket in bucket_keys(&placed.info) {
            if let Some(pods) = self.buckets.get_mut(&bucket) {
                pods.remove(&id);
                if pods.is_empty() {
                    self.buckets.remove(&bucket);
                }
            }
        }

        decrement(&mut self.namespaces, key.namespace());
        match self.priorities.get_mut(&placed.info.priority) {
            Some(count) if *count > 1 => *count -= 1,
            _ => {
                self.priorities.remove(&placed.info.priority);
            }
        }

        Some((id, placed))
    }

    /// Makes an otherwise unchanged pod share the metadata of its current revision.
    pub fn refresh_metadata(&mut self, object: &Object) {
        if let Some(id) = self.ids.get(&object.key)
            && let Some(Some(placed)) = self.slots.get_mut(*id as usize)
            && !Arc::ptr_eq(&placed.info.meta, &object.meta)
        {
            placed.info = Arc::new(placed.info.with_metadata_of(object));
        }
    }

    /// Marks or unmarks a pod as a preemption victim.
    pub fn set_preempted(&mut self, key: &Key, preempted: bool) {
        if let Some(id) = self.ids.get(key)
            && let Some(Some(placed)) = self.slots.get_mut(*id as usize)
        {
            placed.preempted = preempted;
        }
    }

    /// The number of pods that use a PVC.
    pub fn claim_users(&self, namespace: &str, claim: &str) -> usize {
        let ids = self.buckets.get(&with_claim(namespace, claim)).into_iter().flatten();
        let uses = |pod: &&PlacedPod| {
            pod.info.key.namespace() == namespace && pod.info.claims.iter().any(|existing| **existing == *claim)
        };
        ids.filter_map(|id| self.get(*id)).filter(uses).count()
    }

    /// The pods in a namespace that match a selector, looked up by its most selective label.
    pub fn selected<'a>(&'a self, namespace: &'a str, selector: &'a Selector) -> impl Iterator<Item = &'a PlacedPod> {
        let all = self.buckets.get(&in_namespace(namespace));
        let mut count = all.map_or(0, FxHashSet::len);
        let mut fewest: Vec<&FxHashSet<PodId>> = all.into_iter().collect();

        for requirement in selector.requirements().iter().filter(|requirement| requirement.operator == Operator::In) {
            let buckets = requirement.values.iter().map(|value| with_label(namespace, &requirement.key, value));
            let matching: Vec<&FxHashSet<PodId>> = buckets.filter_map(|bucket| self.buckets.get(&bucket)).collect();
            let size = matching.iter().map(|pods| pods.len()).sum();
            if size < count {
                count = size;
                fewest = matching;
            }
        }

        let selected = move |pod: &&PlacedPod| {
            pod.info.key.namespace() == namespace && selector.matches(|key| pod.info.label(key))
        };
        fewest.into_iter().flatten().filter_map(|id| self.get(*id)).filter(selected)
    }

    pub fn matching_term<'a>(&'a self, term: &'a Term, view: &View) -> impl Iterator<Item = &'a PlacedPod> + use<'a> {
        let mut namespaces: Vec<&'a str> = Vec::new();
        if term.namespace_selector.is_none() {
            namespaces.extend(term.namespaces.iter().map(String::as_str));
            namespaces.sort_unstable();
            namespaces.dedup();
        } else {
            let all = self.namespaces.keys().map(|namespace| &**namespace);
            namespaces.extend(all.filter(|namespace| term.matches_namespace(namespace, view)));
        }

        let selector = term.selector.as_ref();
        namespaces.into_iter().flat_map(move |namespace| {
            selector.into_iter().flat_map(move |selector| self.selected(namespace, selector))
        })
    }
}
