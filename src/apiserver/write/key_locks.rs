//! Per-key locks for contended writes. Writes that also update a shared object, such as a ResourceQuota, take turns
//! after a conflict; otherwise each would force the others to plan again.

use parking_lot::Mutex;
use raftsman_state::{Compare, Key};
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::OwnedMutexGuard;

/// One async mutex per contended key.
#[derive(Default)]
pub(super) struct KeyLocks(Mutex<HashMap<Key, Arc<tokio::sync::Mutex<()>>>>);

impl KeyLocks {
    /// Acquires the lock of a key.
    pub(super) async fn lock(&self, key: &Key) -> OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.0.lock();
            // Drop unused locks, which only this map references.
            locks.retain(|_, lock| Arc::strong_count(lock) > 1);
            locks.entry(key.clone()).or_default().clone()
        };
        lock.lock_owned().await
    }
}

/// The key that a comparison reads, if any.
pub(super) fn key_of(compare: &Compare) -> Option<&Key> {
    match compare {
        Compare::Absent(key) | Compare::Revision(key, _) | Compare::Uid(key, _) | Compare::NotDeleting(key) => {
            Some(key)
        }
        Compare::Term(_) => None,
    }
}
