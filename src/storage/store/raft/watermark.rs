//! A monotonically increasing log index that tasks can wait for.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::oneshot;

/// The index up to which the view is published. Each waiter is woken once, when its index is reached, rather than on
/// every batch.
#[derive(Debug, Default)]
pub(crate) struct Watermark {
    /// One more than the highest index reached.
    next: AtomicU64,
    waiters: Mutex<BTreeMap<u64, Vec<oneshot::Sender<()>>>>,
}

impl Watermark {
    pub(crate) fn new(index: Option<u64>) -> Self {
        let this = Self::default();
        this.advance(index);
        this
    }

    /// The highest index reached.
    pub(crate) fn index(&self) -> Option<u64> {
        self.next.load(Ordering::Acquire).checked_sub(1)
    }

    /// Marks `index` and all earlier ones as reached.
    pub(crate) fn advance(&self, index: Option<u64>) {
        let Some(index) = index else { return };
        // Store before locking, so that any waiter that locks later sees it.
        self.next.fetch_max(index + 1, Ordering::AcqRel);
        let reached = {
            let mut waiters = self.waiters.lock();
            let later = waiters.split_off(&(index + 1));
            std::mem::replace(&mut *waiters, later)
        };
        for waiter in reached.into_values().flatten() {
            let _ = waiter.send(());
        }
    }

    /// Waits until an index is reached.
    pub(crate) async fn wait(&self, index: u64) {
        let reached = {
            if self.index() >= Some(index) {
                return;
            }
            let mut waiters = self.waiters.lock();
            if self.index() >= Some(index) {
                return;
            }

            let (waiter, reached) = oneshot::channel();
            let same = waiters.entry(index).or_default();
            // Waiters that were dropped are removed before the list would grow.
            if same.len() == same.capacity() {
                same.retain(|waiter| !waiter.is_closed());
            }
            same.push(waiter);
            reached
        };

        // The sender is dropped only together with `self`.
        let _ = reached.await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[test]
    fn wakes_each_waiter_at_its_index() {
        let watermark = Watermark::new(Some(3));
        assert_eq!(watermark.index(), Some(3));
        assert!(watermark.wait(3).now_or_never().is_some());

        let mut five = Box::pin(watermark.wait(5));
        let mut seven = Box::pin(watermark.wait(7));
        assert!((&mut five).now_or_never().is_none() && (&mut seven).now_or_never().is_none());

        watermark.advance(Some(4));
        assert!((&mut five).now_or_never().is_none());

        watermark.advance(Some(6));
        assert!((&mut five).now_or_never().is_some());
        assert!((&mut seven).now_or_never().is_none());

        watermark.advance(Some(7));
        assert!(seven.now_or_never().is_some());
        assert!(watermark.waiters.lock().is_empty());
    }

    #[test]
    fn never_decreases_and_prunes_dropped_waiters() {
        let watermark = Watermark::new(None);
        assert_eq!(watermark.index(), None);
        for _ in 0..1000 {
            assert!(watermark.wait(9).now_or_never().is_none());
        }
        assert!(watermark.waiters.lock()[&9].len() < 100);
        watermark.advance(Some(9));
        watermark.advance(Some(2));
        assert_eq!(watermark.index(), Some(9));
    }
}
