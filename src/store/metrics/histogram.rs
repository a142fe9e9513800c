//! A lock-free histogram of durations.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Upper bucket bounds in microseconds, from an fsync on a fast disk to a lost quorum.
pub(crate) const BOUNDS: [u64; 15] =
    [50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000, 5_000_000];

/// A reader may see an observation partially; the next read sees all of it.
#[derive(Debug, Default)]
pub(crate) struct Histogram {
    buckets: [AtomicU64; BOUNDS.len()],
    count: AtomicU64,
    nanos: AtomicU64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct HistogramSnapshot {
    /// Number of observations at or below each bound.
    pub(crate) cumulative: [u64; BOUNDS.len()],
    pub(crate) count: u64,
    pub(crate) sum: Duration,
}

impl Histogram {
    pub(crate) fn observe(&self, duration: Duration) {
        let micros = u64::try_from(duration.as_nanos().div_ceil(1000)).unwrap_or(u64::MAX);
        if let Some(bucket) = self.buckets.get(BOUNDS.partition_point(|bound| *bound < micros)) {
            bucket.fetch_add(1, Ordering::Relaxed);
        }
        self.count.fetch_add(1, Ordering::Relaxed);
        self.nanos.fetch_add(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    pub(crate) fn snapshot(&self) -> HistogramSnapshot {
        let mut cumulative = [0; BOUNDS.len()];
        let mut sum = 0;
        for (total, bucket) in cumulative.iter_mut().zip(&self.buckets) {
            sum += bucket.load(Ordering::Relaxed);
            *total = sum;
        }
        let nanos = self.nanos.load(Ordering::Relaxed);
        // Never less than the bucket total, despite concurrent observations.
        let count = self.count.load(Ordering::Relaxed).max(sum);
        HistogramSnapshot { cumulative, count, sum: Duration::from_nanos(nanos) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_counts_in_its_bucket_and_all_above() {
        let histogram = Histogram::default();
        for nanos in [0, 50_000, 50_001, 7_000_000, 60_000_000_000] {
            histogram.observe(Duration::from_nanos(nanos));
        }
        let snapshot = histogram.snapshot();
        assert_eq!(snapshot.cumulative[..8], [2, 3, 3, 3, 3, 3, 3, 4]);
        assert_eq!((snapshot.cumulative[14], snapshot.count), (4, 5));
        assert_eq!(snapshot.sum, Duration::from_nanos(60_007_100_001));
    }
}
