//! Estimates a request's work in seats before it starts (upstream's work estimator).
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/util/flowcontrol/request/list_work_estimator.go` and
//! `staging/src/k8s.io/apiserver/pkg/util/flowcontrol/request/mutating_work_estimator.go`.

use raftsman_state::Table;
use std::time::Duration;

const BYTES_PER_SEAT: u64 = 100_000;
/// No more of a list than this is in memory at once, because it is written as the client reads.
const MAX_LIST_BYTES_IN_MEMORY: u64 = 1_000_000;
/// The number of watches that one seat notifies of a write within [`WATCH_NOTIFY_DURATION`].
const WATCHES_PER_SEAT: u32 = 10;
const WATCH_NOTIFY_DURATION: Duration = Duration::from_millis(5);
const MAX_SEATS: u32 = 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct WorkEstimate {
    /// Seats while the request executes.
    pub seats: u32,
    /// Seats for the work that follows the response, such as notifying watches.
    pub final_seats: u32,
    /// How long the final seats stay occupied.
    pub linger: Duration,
}

impl WorkEstimate {
    /// The estimate for most requests.
    pub(crate) const ONE: Self = Self { seats: 1, final_seats: 0, linger: Duration::ZERO };

    /// The seats occupied for the request's whole duration.
    pub(super) fn width(&self) -> u32 {
        self.seats.max(self.final_seats).max(1)
    }

    /// Estimates a list, or a watch that starts with one, from the size of its resource. Kubernetes adds a cost for
    /// lists served from etcd; there are none here.
    pub(crate) fn list(table: Option<&Table>, limit: Option<i64>) -> Self {
        let Some(table) = table else { return Self::ONE };

        let objects = limit.and_then(|limit| usize::try_from(limit).ok()).filter(|limit| *limit > 0);
        let objects = objects.map_or(table.len(), |limit| limit.min(table.len())) as u64;

        // Sample the first few objects for the average size.
        let (count, bytes) = table
            .list(None, None)
            .take(4)
            .fold((0, 0), |(count, bytes), object| (count + 1, bytes + object.json_len() as u64));
        let all = (objects * bytes).checked_div(count).unwrap_or(0).min(MAX_LIST_BYTES_IN_MEMORY);

        Self {
            seats: u32::try_from(all.div_ceil(BYTES_PER_SEAT)).unwrap_or(MAX_SEATS).clamp(1, MAX_SEATS),
            ..Self::ONE
        }
    }

    /// Estimates a write that this many watches are notified of.
    pub(crate) fn write(watches: usize) -> Self {
        let watches = u32::try_from(watches).unwrap_or(u32::MAX);
        if watches < WATCHES_PER_SEAT {
            return Self::ONE;
        }
        let final_seats = watches.div_ceil(WATCHES_PER_SEAT);
        Self { seats: 1, final_seats, linger: WATCH_NOTIFY_DURATION }
    }

    /// The same work with at most `max_seats` at a time; the final phase takes correspondingly longer.
    pub(super) fn capped(self, max_seats: u32) -> Self {
        let max_seats = max_seats.clamp(1, MAX_SEATS);
        let final_seats = self.final_seats.min(max_seats);
        let linger = self.linger.saturating_mul(self.final_seats).checked_div(final_seats).unwrap_or(Duration::ZERO);
        Self { seats: self.seats.min(max_seats), final_seats, linger }
    }
}

impl Default for WorkEstimate {
    fn default() -> Self {
        Self::ONE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn write_with_many_watches_holds_final_seats() {
        assert_eq!(WorkEstimate::write(9), WorkEstimate::ONE);
        let work = WorkEstimate::write(1000).capped(8);
        assert_eq!((work.width(), work.linger), (8, Duration::from_micros(62_500)));
        assert_eq!(WorkEstimate::write(usize::MAX).capped(0).final_seats, 1);
        assert_eq!(WorkEstimate::list(None, None), WorkEstimate::ONE);
    }
}
