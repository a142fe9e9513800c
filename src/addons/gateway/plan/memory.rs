//! Divides the memory of a routing table between namespaces.
//!
//! Every namespace has the same limit. If their sum exceeds the total, the limit is halved and the table is planned
//! again, so only the largest users lose anything.

use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug)]
pub struct MemoryPool {
    pub namespace_limit: usize,
    free: usize,
    used: BTreeMap<String, usize>,
    /// A charge within a namespace's limit did not fit the total.
    pub is_exhausted: bool,
    /// The namespaces for which a charge was refused.
    pub over_limit: BTreeSet<String>,
}

impl Default for MemoryPool {
    fn default() -> Self {
        Self::new(usize::MAX, usize::MAX)
    }
}

impl MemoryPool {
    pub fn new(namespace_limit: usize, total: usize) -> Self {
        Self { namespace_limit, free: total, used: BTreeMap::new(), is_exhausted: false, over_limit: BTreeSet::new() }
    }

    /// Returns whether the bytes fit. If not, nothing is charged.
    pub fn charge(&mut self, namespace: &str, bytes: usize) -> bool {
        let used = self.used.entry(namespace.to_owned()).or_default();
        let is_within_limit = used.saturating_add(bytes) <= self.namespace_limit;

        if !is_within_limit || bytes > self.free {
            self.is_exhausted |= is_within_limit;
            self.over_limit.insert(namespace.to_owned());
            return false;
        }

        *used += bytes;
        self.free -= bytes;
        true
    }

    pub fn refund(&mut self, namespace: &str, bytes: usize) {
        if let Some(used) = self.used.get_mut(namespace) {
            *used -= bytes;
            self.free += bytes;
        }
    }

    /// The namespace limit for the next attempt at a plan.
    pub fn next_limit(&self) -> usize {
        if self.is_exhausted { self.namespace_limit / 2 } else { self.namespace_limit }
    }
}
