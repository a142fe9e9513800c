//! Tracks this member's in-flight client writes, so that it can be drained before removal and no write has an unknown
//! outcome.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use tokio::sync::Notify;

#[derive(Debug, Default)]
pub(crate) struct OwnWrites {
    in_flight: AtomicUsize,
    /// Log index of the removal record that this member is draining for; 0 if none.
    removal_index: AtomicU64,
    idle: Notify,
}

/// Guard for one in-flight write.
#[derive(Debug)]
pub(crate) struct OwnWrite<'a>(&'a OwnWrites);

impl OwnWrites {
    /// Starts a write. Fails with the log index of the removal record if this member is draining.
    pub(crate) fn begin(&self) -> Result<OwnWrite<'_>, u64> {
        // Count first, so that either a concurrent drain waits for this write or this write sees the drain.
        self.in_flight.fetch_add(1, Ordering::SeqCst);
        let write = OwnWrite(self);
        match self.removal_index.load(Ordering::SeqCst) {
            0 => Ok(write),
            index => Err(index),
        }
    }

    /// Stops accepting writes, for the removal recorded at `index`, and waits until none is in flight.
    pub(crate) async fn drain(&self, index: u64) {
        self.removal_index.store(index, Ordering::SeqCst);
        loop {
            let idle = self.idle.notified();
            tokio::pin!(idle);
            idle.as_mut().enable();
            if self.in_flight.load(Ordering::SeqCst) == 0 {
                return;
            }
            idle.await;
        }
    }

    /// Accepts writes again after the removal at `index` was abandoned, unless a later removal has begun.
    pub(crate) fn resume(&self, index: u64) {
        let _ = self.removal_index.compare_exchange(index, 0, Ordering::SeqCst, Ordering::SeqCst);
    }
}

impl Drop for OwnWrite<'_> {
    fn drop(&mut self) {
        if self.0.in_flight.fetch_sub(1, Ordering::SeqCst) == 1 {
            self.0.idle.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[test]
    fn drain_rejects_new_writes_and_waits_for_those_in_flight() {
        let writes = OwnWrites::default();
        let one = writes.begin().unwrap();
        let two = writes.begin().unwrap();

        let mut drained = Box::pin(writes.drain(7));
        assert!(drained.as_mut().now_or_never().is_none());
        assert_eq!(writes.begin().err(), Some(7), "a write was accepted while draining");

        drop(one);
        assert!(drained.as_mut().now_or_never().is_none(), "a write is still in flight");
        drop(two);
        assert!(drained.as_mut().now_or_never().is_some());

        writes.resume(5);
        assert_eq!(writes.begin().err(), Some(7), "resuming an earlier removal must not end this drain");
        writes.resume(7);
        assert!(writes.begin().is_ok());
    }
}
