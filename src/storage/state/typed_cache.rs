//! Lazily decodes objects, and caches the typed forms of those that were used recently.
//!
//! A typed pod takes several times the memory of its JSON, so the cache is bounded for the whole process. Eviction is
//! first in, first out, with a second chance for values that were read again. A value is also freed with its object.
//! History keeps superseded revisions for minutes, but they are read only briefly, so their values are evicted early.

use parking_lot::Mutex;
use std::any::Any;
use std::collections::VecDeque;
use std::sync::{Arc, OnceLock, Weak};

/// The total weight of the cached values. A value weighs as much as its JSON.
const MAX_WEIGHT: usize = 16 << 20;
/// Even short JSON decodes into a large struct.
const MIN_WEIGHT: usize = 2048;
/// The values of this many superseded revisions stay cached, for readers of a change or of a slightly older view.
const KEPT_SUPERSEDED: usize = 256;
/// The most values that the cache can hold.
const MAX_VALUES: usize = MAX_WEIGHT / MIN_WEIGHT;

static EVICTION_QUEUE: Mutex<EvictionQueue> = Mutex::new(EvictionQueue::new());

type Value = Arc<dyn Any + Send + Sync>;

#[derive(Default)]
struct Slot {
    /// `None` after eviction.
    value: Option<Value>,
    /// The value was read since it entered the queue.
    referenced: bool,
}

#[derive(Default)]
pub(crate) struct TypedCache(OnceLock<Arc<Mutex<Slot>>>);

impl TypedCache {
    /// Returns the cached value, or decodes and caches it. Only one type is cached per object; a second type is decoded
    /// on every call.
    pub(crate) fn get<T, E>(&self, json_len: usize, decode: impl FnOnce() -> Result<T, E>) -> Result<Arc<T>, E>
    where
        T: Send + Sync + 'static,
    {
        if let Some(Ok(typed)) = self.cached().map(Arc::downcast::<T>) {
            return Ok(typed);
        }
        let typed: Arc<T> = Arc::new(decode()?);
        self.store(typed.clone(), json_len, &EVICTION_QUEUE);
        Ok(typed)
    }

    /// Records that the object has been replaced or deleted. This runs while a transaction is applied, so it neither
    /// waits for the queue nor frees a value. A value that it misses is evicted in the normal order.
    pub(crate) fn mark_superseded(&self) {
        if let Some(shared) = self.0.get()
            && let Some(mut queue) = EVICTION_QUEUE.try_lock()
            && queue.superseded.len() < MAX_VALUES
        {
            queue.superseded.push_back(Arc::downgrade(shared));
        }
    }

    fn cached(&self) -> Option<Value> {
        let mut slot = self.0.get()?.lock();
        slot.referenced = true;
        slot.value.clone()
    }

    fn store(&self, value: Value, json_len: usize, queue: &Mutex<EvictionQueue>) {
        let shared = self.0.get_or_init(Arc::default);
        {
            let mut slot = shared.lock();
            if slot.value.is_some() {
                return;
            }
            *slot = Slot { value: Some(value), referenced: false };
        }
        let evicted = queue.lock().push(Arc::downgrade(shared), json_len.max(MIN_WEIGHT));
        // Drop outside the locks, because the values may be large.
        drop(evicted);
    }
}

struct EvictionQueue {
    /// Every slot that has a value, with its weight, oldest first. A slot that is emptied early keeps its entry.
    slots: VecDeque<(Weak<Mutex<Slot>>, usize)>,
    weight: usize,
    /// The slots of superseded revisions, oldest first.
    superseded: VecDeque<Weak<Mutex<Slot>>>,
}

impl EvictionQueue {
    const fn new() -> Self {
        Self { slots: VecDeque::new(), weight: 0, superseded: VecDeque::new() }
    }

    /// Adds a slot, and returns the values that it evicted.
    fn push(&mut self, new: Weak<Mutex<Slot>>, weight: usize) -> Vec<Value> {
        self.weight += weight;

        let mut evicted = Vec::new();
        // Each of these slots was pushed at least once, so two per push work off any backlog.
        let excess = self.superseded.len().saturating_sub(KEPT_SUPERSEDED).min(2);
        for shared in self.superseded.drain(..excess).filter_map(|slot| slot.upgrade()) {
            evicted.extend(shared.lock().value.take());
        }

        // Concurrent readers must not keep this loop running.
        let mut second_chances = self.slots.len();
        while self.weight > MAX_WEIGHT
            && let Some((oldest, oldest_weight)) = self.slots.pop_front()
        {
            if let Some(shared) = oldest.upgrade() {
                let mut slot = shared.lock();
                if std::mem::take(&mut slot.referenced) && second_chances > 0 {
                    second_chances -= 1;
                    self.slots.push_back((oldest, oldest_weight));
                    continue;
                }
                evicted.extend(slot.value.take());
            }
            self.weight -= oldest_weight;
        }

        self.slots.push_back((new, weight));
        evicted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_the_first_type_once() {
        let cache = TypedCache::default();
        assert_eq!(cache.get(1, || Err::<u8, _>("invalid")), Err("invalid"));
        for n in [1_u8, 2] {
            assert_eq!(*cache.get(1, || Ok::<_, ()>(n)).unwrap(), 1);
            assert_eq!(*cache.get(1, || Ok::<_, ()>(u32::from(n))).unwrap(), u32::from(n));
        }
    }

    #[test]
    fn is_bounded_and_keeps_values_in_use() {
        let queue = Mutex::new(EvictionQueue::new());
        let value = Arc::new(7_u8);
        let json_len = MAX_WEIGHT / 10;
        let hot = TypedCache::default();
        hot.store(value.clone(), json_len, &queue);
        let others: Vec<TypedCache> = (0..50).map(|_| TypedCache::default()).collect();

        // Values that are decoded again are evicted again.
        for other in others.iter().chain(&others) {
            other.store(value.clone(), json_len, &queue);
            assert!(hot.cached().is_some());
        }

        assert_eq!(Arc::strong_count(&value), 1 + 10);
        drop((hot, others));
        assert_eq!(Arc::strong_count(&value), 1);
    }
}
