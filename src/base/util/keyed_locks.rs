//! Asynchronous locks by key.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};

/// One fair lock for each key that is in use. The next call to [`lock`](Self::lock) forgets the others.
#[derive(Debug)]
pub struct KeyedLocks<K>(Mutex<HashMap<K, Arc<AsyncMutex<()>>>>);

impl<K> Default for KeyedLocks<K> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Eq + Hash> KeyedLocks<K> {
    /// Waits for the lock of `key`.
    pub async fn lock(&self, key: K) -> OwnedMutexGuard<()> {
        self.mutex(key).lock_owned().await
    }

    fn mutex(&self, key: K) -> Arc<AsyncMutex<()>> {
        let mut locks = self.0.lock();

        // Every holder and waiter has a reference, so a lock with only the map's is unused.
        locks.retain(|_, lock| Arc::strong_count(lock) > 1);

        Arc::clone(locks.entry(key).or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;

    #[tokio::test]
    async fn held_key_blocks_only_itself() {
        let locks = KeyedLocks::default();
        let guard = locks.lock("a").await;

        assert!(locks.lock("b").now_or_never().is_some());
        assert!(locks.lock("a").now_or_never().is_none());

        drop(guard);
        assert!(locks.lock("a").now_or_never().is_some());
    }

    #[tokio::test]
    async fn unused_keys_are_forgotten() {
        let locks = KeyedLocks::default();

        for key in 0..10 {
            drop(locks.lock(key).await);
        }

        assert_eq!(locks.0.lock().len(), 1);
    }
}
