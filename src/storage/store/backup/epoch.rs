//! Chooses the first revision and the number of a new epoch.

use crate::rt;
use std::time::Duration;

/// The revision jump if the clock is unusable. No cluster writes this much between a backup and its restore (30,000
/// changes a second for a year).
const REVISION_JUMP: u64 = 1_000_000_000_000;

/// A clock beyond this is not trusted: revisions must stay below 2^53 and have room to grow.
const MAX_CLOCK_MICROS: u64 = (1 << 53) - 1000 * REVISION_JUMP;

/// The first revision and the number of a new epoch.
///
/// Both come from the current time: the revision in microseconds, the number in milliseconds. A cluster makes fewer
/// than a million changes a second, so they exceed anything issued by another cluster with the same data: the original,
/// or one that has since been restored from the same backup or recovered from another member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct EpochStart {
    pub(super) revision: u64,
    pub(super) epoch: u64,
}

impl EpochStart {
    /// An epoch that starts now and follows data that ends at `revision` and `epoch`.
    pub(super) fn now(revision: u64, epoch: u64) -> Self {
        let start = Self::at(rt::unix_time(), revision, epoch);
        if start.revision == revision + REVISION_JUMP {
            tracing::warn!(
                "this host's clock is behind the data or far in the future; correct it before the next restore or recovery"
            );
        }
        start
    }

    /// Like [`Self::now`] at a Unix time. If the clock is behind the data, only the data is used.
    fn at(time: Duration, revision: u64, epoch: u64) -> Self {
        let micros = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        let is_plausible = |min: u64| micros > min && micros < MAX_CLOCK_MICROS;
        Self {
            revision: if is_plausible(revision) { micros } else { revision + REVISION_JUMP },
            epoch: if is_plausible(0) { (micros / 1000).max(epoch + 1) } else { epoch + 1 },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(1_800_000_000);

    fn at(time: Duration, revision: u64, epoch: u64) -> (u64, u64) {
        let EpochStart { revision, epoch } = EpochStart::at(time, revision, epoch);
        (revision, epoch)
    }

    #[test]
    fn repeated_restores_start_at_higher_revisions() {
        let first = at(NOW, 5_000, 0);
        assert_eq!(first, (1_800_000_000_000_000, 1_800_000_000_000));
        // The earlier clusters have written at the highest possible rate in the meantime.
        for (since, wrote) in [(2, 1_900_000), (3_600, 3_500_000_000), (30 * 86_400, 7)] {
            let later = NOW + Duration::from_secs(since);
            let again = at(later, 5_000, 0);
            assert!(again.0 > first.0 + wrote && again.1 > first.1, "{again:?}");
            // The same holds for data written by the first of them.
            let next = at(later, first.0 + wrote, first.1);
            assert!(next.0 > first.0 + wrote && next.1 > first.1, "{next:?}");
        }
    }

    #[test]
    fn unusable_clock_jumps_far_ahead_of_the_data() {
        let behind = NOW - Duration::from_secs(60);
        let (revision, epoch) = at(NOW, 5_000, 0);
        assert_eq!(at(behind, revision, epoch), (revision + REVISION_JUMP, epoch + 1));
        assert_eq!(at(Duration::ZERO, 5_000, 7), (5_000 + REVISION_JUMP, 8));
        assert_eq!(at(Duration::MAX, 5_000, 7), (5_000 + REVISION_JUMP, 8));
    }
}
