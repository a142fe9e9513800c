//! Request statistics of a FlowSchema.

use parking_lot::Mutex;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// The values of the `reason` label of rejections.
pub(super) const REJECTION_REASONS: [&str; 4] = ["queue-full", "concurrency-limit", "time-out", "cancelled"];
/// Upper bounds of the wait time histogram's buckets, in seconds.
pub(super) const WAIT_BUCKETS: [f64; 13] = [0.0, 0.005, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 15.0, 30.0];

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct WaitHistogram {
    pub buckets: [u64; WAIT_BUCKETS.len()],
    pub count: u64,
    pub sum: f64,
}

impl WaitHistogram {
    fn add(&mut self, waited: Duration) {
        let seconds = waited.as_secs_f64();
        (self.count, self.sum) = (self.count + 1, self.sum + seconds);
        for (bound, bucket) in WAIT_BUCKETS.iter().zip(&mut self.buckets) {
            *bucket += u64::from(seconds <= *bound);
        }
    }
}

/// Totals since the process started.
#[derive(Debug, Default)]
pub(super) struct FlowStats {
    /// Requests that have started executing.
    pub dispatched: AtomicU64,
    /// Exempt requests that are executing, which no dispatcher counts.
    pub exempt: AtomicI64,
    rejected: [AtomicU64; REJECTION_REASONS.len()],
    /// Wait times of queued requests: those that executed in the end, and those that did not.
    waits: Mutex<[WaitHistogram; 2]>,
}

impl FlowStats {
    pub(super) fn record_rejection(&self, reason: &str) {
        for (_, count) in REJECTION_REASONS.iter().zip(&self.rejected).filter(|(known, _)| **known == reason) {
            count.fetch_add(1, Relaxed);
        }
    }

    pub(super) fn record_wait(&self, waited: Duration, was_executed: bool) {
        let [executed, not_executed] = &mut *self.waits.lock();
        if was_executed { executed.add(waited) } else { not_executed.add(waited) }
    }

    /// Each reason with its count.
    pub(super) fn rejected(&self) -> impl Iterator<Item = (&'static str, u64)> {
        REJECTION_REASONS.iter().zip(&self.rejected).map(|(reason, count)| (*reason, count.load(Relaxed)))
    }

    /// Wait times of all executed requests, and of those that were not executed.
    pub(super) fn waits(&self) -> [WaitHistogram; 2] {
        let [mut executed, not_executed] = *self.waits.lock();
        // The remaining requests did not wait at all.
        let immediate = self.dispatched.load(Relaxed).saturating_sub(executed.count);
        executed.count += immediate;
        executed.buckets.iter_mut().for_each(|bucket| *bucket += immediate);
        [executed, not_executed]
    }
}
