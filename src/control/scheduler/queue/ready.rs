//! The order of ready pods: higher priority first, round-robin between the namespaces of one priority, and older first
//! within a namespace.

use jiff::Timestamp;
use raftsman_state::Key;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::Arc;

/// The creation time and key of a pod.
type Entry = (Option<Timestamp>, Key);
type ByNamespace = BTreeMap<Arc<str>, BTreeSet<Entry>>;

#[derive(Default)]
pub struct ReadyPods {
    /// No inner map or set is empty.
    priorities: BTreeMap<Reverse<i32>, ByNamespace>,
    len: usize,
    /// The namespace at which the last full batch ended. The next one starts after it.
    cursor: Arc<str>,
}

impl ReadyPods {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn insert(&mut self, priority: i32, created: Option<Timestamp>, key: &Key) {
        let namespaces = self.priorities.entry(Reverse(priority)).or_default();
        let pods = namespaces.entry(key.object.namespace.clone()).or_default();
        self.len += usize::from(pods.insert((created, key.clone())));
    }

    pub fn remove(&mut self, priority: i32, created: Option<Timestamp>, key: &Key) {
        let Some(namespaces) = self.priorities.get_mut(&Reverse(priority)) else { return };
        let Some(pods) = namespaces.get_mut(key.namespace()) else { return };
        self.len -= usize::from(pods.remove(&(created, key.clone())));
        if pods.is_empty() {
            namespaces.remove(key.namespace());
        }
        if namespaces.is_empty() {
            self.priorities.remove(&Reverse(priority));
        }
    }

    /// The next `limit` pods, in O(`limit`). They stay in the set.
    pub fn next_batch(&mut self, limit: usize) -> Vec<Key> {
        let mut batch: Vec<Key> = Vec::new();
        for namespaces in self.priorities.values() {
            let after = namespaces.range::<str, _>((Excluded(&*self.cursor), Unbounded));
            let before = namespaces.range::<str, _>((Unbounded, Included(&*self.cursor)));
            let mut rotation: VecDeque<_> =
                after.chain(before).take(limit - batch.len()).map(|(_, pods)| pods.iter()).collect();

            while let Some(mut pods) = rotation.pop_front() {
                let Some((_, key)) = pods.next() else { continue };
                batch.push(key.clone());
                if batch.len() == limit {
                    self.cursor = key.object.namespace.clone();
                    return batch;
                }
                rotation.push_back(pods);
            }
        }

        batch
    }
}
