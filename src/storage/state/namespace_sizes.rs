//! The bytes of objects in each namespace. Derived from the tables, and not stored.

use crate::Key;
use crate::persistent::PersistentVec;
use std::sync::Arc;

/// Sizes in the order of their namespaces. An empty namespace has no entry. Cloning is O(1).
#[derive(Clone, Default)]
pub(crate) struct NamespaceSizes(PersistentVec<(Arc<str>, u64)>);

impl NamespaceSizes {
    pub(crate) fn get(&self, namespace: &str) -> u64 {
        self.search(namespace).map_or(0, |(_, bytes)| bytes)
    }

    /// Records that the object at `key` changed its size. A missing object has the size 0.
    pub(crate) fn resize(&mut self, key: &Key, before: u64, after: u64) {
        if before == after {
            return;
        }

        let namespace = key.object.namespace.clone();
        match self.search(&namespace) {
            Ok((position, bytes)) if bytes + after == before => {
                self.0.remove(position);
            }
            Ok((position, bytes)) => {
                self.0.replace(position, (namespace, bytes + after - before));
            }
            Err(position) => self.0.insert(position, (namespace, after)),
        }
    }

    fn search(&self, namespace: &str) -> Result<(usize, u64), usize> {
        self.0.search(|(name, _)| (**name).cmp(namespace)).map(|(position, (_, bytes))| (position, *bytes))
    }
}
