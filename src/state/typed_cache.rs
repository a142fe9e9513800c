//! Lazily decodes and caches an object's typed form.
//!
//! A typed pod takes several times the memory of its JSON. A few watchers decode each change right away, and most
//! objects are never needed again. A decoded value is therefore evicted once enough others have been decoded; if it is
//! requested again after that, it stays cached for the life of its object.

use parking_lot::Mutex;
use std::any::Any;
use std::collections::VecDeque;
use std::sync::{Arc, OnceLock, Weak};

/// The number of values that are kept after their first decoding.
const MAX_RECENT: usize = 1024;

/// The eviction queue, oldest first.
static EVICTION_QUEUE: Mutex<VecDeque<Weak<Slot>>> = Mutex::new(VecDeque::new());

/// A decoded value; `None` after eviction.
#[derive(Default)]
struct Slot(Mutex<Option<Arc<dyn Any + Send + Sync>>>);

#[derive(Default)]
pub(crate) struct TypedCache(OnceLock<Arc<Slot>>);

impl TypedCache {
    /// Returns the cached value, or decodes and caches it. Only one type is cached per object; a second type is decoded
    /// on every call.
    pub(crate) fn get<T, E>(&self, decode: impl FnOnce() -> Result<T, E>) -> Result<Arc<T>, E>
    where
        T: Send + Sync + 'static,
    {
        let cached = self.0.get().and_then(|slot| slot.0.lock().clone());
        if let Some(Ok(typed)) = cached.map(Arc::downcast::<T>) {
            return Ok(typed);
        }
        let typed: Arc<T> = Arc::new(decode()?);
        let erased: Arc<dyn Any + Send + Sync> = typed.clone();
        match self.0.get() {
            Some(slot) => {
                slot.0.lock().get_or_insert(erased);
            }
            None => {
                let slot = Arc::new(Slot(Mutex::new(Some(erased))));
                if self.0.set(slot.clone()).is_ok() {
                    enqueue_for_eviction(&slot);
                }
            }
        }
        Ok(typed)
    }
}

fn enqueue_for_eviction(slot: &Arc<Slot>) {
    let oldest = {
        let mut queue = EVICTION_QUEUE.lock();
        queue.push_back(Arc::downgrade(slot));
        if queue.len() > MAX_RECENT { queue.pop_front() } else { None }
    };
    let evicted = oldest.as_ref().and_then(Weak::upgrade).and_then(|slot| slot.0.lock().take());
    // Drop outside the locks, because the value may be large.
    drop(evicted);
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::convert::Infallible;

    /// Reads the value, counting cache misses in `decodes`.
    fn read(typed: &TypedCache, decodes: &mut usize) -> Arc<usize> {
        let read = || {
            *decodes += 1;
            Ok::<usize, Infallible>(7)
        };
        typed.get(read).unwrap()
    }

    #[test]
    fn value_is_evicted_once_and_then_stays_cached() {
        let (typed, mut decodes) = (TypedCache::default(), 0);
        for _ in 0..3 {
            assert_eq!(*read(&typed, &mut decodes), 7);
        }
        assert_eq!(decodes, 1);
        let others = || (0..=MAX_RECENT).map(|_| TypedCache::default()).collect::<Vec<_>>();
        for other in others() {
            read(&other, &mut 0);
        }
        for _ in 0..2 {
            read(&typed, &mut decodes);
            assert_eq!(decodes, 2);
            others().iter().for_each(|other| drop(read(other, &mut 0)));
        }
        // A second type is decoded every time.
        assert_eq!(*typed.get(|| Ok::<_, Infallible>("text")).unwrap(), "text");
        read(&typed, &mut decodes);
        assert_eq!(decodes, 2);
    }
}
