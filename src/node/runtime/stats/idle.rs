//! Avoids reading the statistics of an idle cgroup again. The kernel takes five times as long to format `memory.stat` as
//! a single counter.
//!
//! A cgroup is idle while its CPU time and memory usage, which are always read, stay exactly the same.

use std::time::Duration;
use tokio::time::Instant;

/// Statistics still change after the last activity: the kernel flushes memory statistics every two seconds, and counts
/// up to two more periods of a CPU limit, each of at most a second.
pub(super) const SETTLE_TIME: Duration = Duration::from_secs(3);
/// Limits the delay of changes from outside the cgroup, such as page cache that the kernel marks as inactive.
pub(super) const MAX_AGE: Duration = Duration::from_secs(30);

/// The last CPU time and memory usage, and when they were first seen.
#[derive(Debug, Default)]
pub(super) struct IdleTracker(Option<((u64, u64), Instant)>);

impl IdleTracker {
    /// Returns the time since which the cgroup is known to be idle.
    pub(super) fn observe(&mut self, cpu: u64, usage: u64) -> Instant {
        match self.0 {
            Some((counters, since)) if counters == (cpu, usage) => since,
            _ => self.0.insert(((cpu, usage), Instant::now())).1,
        }
    }
}

/// The last value of a statistic, and when it was read.
#[derive(Debug, Default)]
pub(super) struct IdleCache<T>(Option<(T, Instant)>);

impl<T: Clone> IdleCache<T> {
    /// Calls `read`, unless the last value is recent and was read after the cgroup had settled. A failure is not cached.
    pub(super) fn get(&mut self, idle_since: Option<Instant>, read: impl FnOnce() -> Option<T>) -> Option<T> {
        let now = Instant::now();
        let is_current = |at: Instant| idle_since.is_some_and(|since| at >= since + SETTLE_TIME) && now < at + MAX_AGE;
        if !self.0.as_ref().is_some_and(|(_, at)| is_current(*at)) {
            self.0 = read().map(|value| (value, now));
        }
        self.0.as_ref().map(|(value, _)| value.clone())
    }
}
