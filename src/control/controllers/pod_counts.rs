//! Pod counts for workload statuses.

use jiff::Timestamp;
use raftsman_reconciler::PodSummary;
use std::time::Duration;

/// Pod counts by state. Terminated pods are not counted.
#[derive(Default)]
pub(crate) struct PodCounts {
    /// Neither terminated nor terminating.
    pub active: i64,
    /// Active and ready.
    pub ready: i64,
    /// Active and ready for `minReadySeconds`.
    pub available: i64,
    /// Being deleted, or replaced on a lost node, but not terminated yet.
    pub terminating: i64,
    /// Time until the next ready pod becomes available.
    pub next_available: Option<Duration>,
}

pub(crate) fn saturating_i32(count: i64) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX)
}

impl PodCounts {
    pub fn from_pods<'a>(all: impl Iterator<Item = &'a PodSummary>, min_ready_seconds: i32, now: Timestamp) -> Self {
        let min_ready = Duration::from_secs(min_ready_seconds.max(0).unsigned_abs().into());

        let mut counts = Self::default();
        for pod in all.filter(|pod| !pod.is_terminal()) {
            if pod.deleting || pod.is_replaced() {
                counts.terminating += 1;
                continue;
            }

            counts.active += 1;
            counts.ready += i64::from(pod.ready);
            match pod.available(min_ready, now) {
                Ok(available) => counts.available += i64::from(available),
                Err(left) => {
                    counts.next_available = Some(counts.next_available.map_or(left, |earliest| earliest.min(left)))
                }
            }
        }

        counts
    }
}
