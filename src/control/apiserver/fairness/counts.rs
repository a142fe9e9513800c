//! Request statistics of a FlowSchema.

use raftsman_util::metrics::{Histogram, HistogramSnapshot};
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// The values of the `reason` label of rejections.
pub(super) const REJECTION_REASONS: [&str; 4] = ["queue-full", "concurrency-limit", "time-out", "cancelled"];
/// Upper bounds of the wait time histogram's buckets, in seconds.
const WAIT_BUCKETS: [f64; 13] = [0.0, 0.005, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 15.0, 30.0];

/// Wait times of queued requests.
#[derive(Debug)]
struct Waits {
    executed: Histogram,
    not_executed: Histogram,
}

impl Default for Waits {
    fn default() -> Self {
        Self { executed: Histogram::new(&WAIT_BUCKETS), not_executed: Histogram::new(&WAIT_BUCKETS) }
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
    waits: Waits,
}

impl FlowStats {
    pub(super) fn record_rejection(&self, reason: &str) {
        for (_, count) in REJECTION_REASONS.iter().zip(&self.rejected).filter(|(known, _)| **known == reason) {
            count.fetch_add(1, Relaxed);
        }
    }

    /// Records the wait of a request that then executed.
    pub(super) fn record_executed_wait(&self, waited: Duration) {
        self.waits.executed.observe_duration(waited);
    }

    /// Records the wait of a request that timed out or was cancelled.
    pub(super) fn record_abandoned_wait(&self, waited: Duration) {
        self.waits.not_executed.observe_duration(waited);
    }

    /// Each reason with its count.
    pub(super) fn rejected(&self) -> impl Iterator<Item = (&'static str, u64)> {
        REJECTION_REASONS.iter().zip(&self.rejected).map(|(reason, count)| (*reason, count.load(Relaxed)))
    }

    /// The wait times of all executed requests.
    pub(super) fn executed_waits(&self) -> HistogramSnapshot {
        let mut executed = self.waits.executed.snapshot();

        // The remaining requests did not wait at all.
        let immediate = self.dispatched.load(Relaxed).saturating_sub(executed.count());
        if let Some((_, count)) = executed.buckets.first_mut() {
            *count += immediate;
        }

        executed
    }

    pub(super) fn abandoned_waits(&self) -> HistogramSnapshot {
        self.waits.not_executed.snapshot()
    }
}
