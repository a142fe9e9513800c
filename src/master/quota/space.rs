//! How much may be written before space must be reclaimed, and when to reclaim it. Pure.
//!
//! Overwritten objects stay on disk until a snapshot lets the log go and the state database is rewritten. Both need free space
//! first, so writes must stop while there still is enough for them.

use crate::limits::Limits;

/// A written byte takes space in the log, in the state database, and in that database's next rewrite.
const WRITE_AMPLIFICATION: u64 = 3;

/// Kept free for a new segment, for writes that are not throttled, and for writes since the measurement.
const SLACK_SEGMENTS: u64 = 3;

/// One measurement of this master's disk, in bytes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Space {
    pub(crate) limits: Limits,
    pub(crate) free: u64,
    /// Objects and history: about what a rewrite of the state database keeps.
    pub(crate) data: u64,
    /// Appended to the log since the process started.
    pub(crate) logged: u64,
    /// The part of `logged` that may not be in the state database's files yet.
    pub(crate) unflushed: u64,
    pub(crate) state_files: u64,
    /// Mostly hard links to `state_files`.
    pub(crate) snapshot_files: u64,
}

impl Space {
    /// The bytes that may be written while leaving disk space for a snapshot and a rewrite of the state.
    pub(crate) fn allowance(&self) -> u64 {
        let needed = self.unflushed.min(self.data) + self.data + SLACK_SEGMENTS * self.limits.segment();
        self.free.saturating_sub(needed) / WRITE_AMPLIFICATION
    }

    /// Writes could use up the allowance soon.
    pub(crate) fn is_tight(&self) -> bool {
        self.allowance() < 2 * self.limits.segment()
    }

    /// A snapshot that does not fit would stop this master.
    pub(crate) fn snapshot_fits(&self) -> bool {
        self.free > self.limits.snapshot(self.data)
    }

    /// A snapshot would free at least half a log segment.
    pub(crate) fn log_has_grown(&self) -> bool {
        self.unflushed >= self.limits.segment() / 2
    }

    /// The snapshot keeps files that the state database has compacted away.
    pub(crate) fn snapshot_is_stale(&self) -> bool {
        self.snapshot_files > self.state_files + self.limits.segment()
    }

    /// A rewrite of the state database fits and would free space. `last` was measured before the previous one.
    pub(crate) fn should_defragment(&self, last: Option<&Self>) -> bool {
        let segment = self.limits.segment();
        // `data` is an estimate: files that stay larger must not be rewritten in a loop.
        let changed = last.is_none_or(|last| self.logged >= last.logged + segment || self.data + segment <= last.data);
        changed && self.state_files > self.data + self.data / 8 + segment && self.free > self.data + segment
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::MIB;

    /// A full store on a disk of 128 MiB, after space was reclaimed.
    fn full_store() -> Space {
        let limits = Limits::new(128 * MIB, u64::MAX, None);
        let data = 32 * MIB;
        Space { limits, free: 56 * MIB, data, logged: 0, unflushed: 0, state_files: data, snapshot_files: data }
    }

    #[test]
    fn a_rewrite_of_the_state_still_fits_when_the_allowance_is_used_up() {
        let before = full_store();
        let written = before.allowance();
        assert!(before.is_tight() && written >= 2 * MIB);
        let after = Space { free: before.free - 2 * written, data: before.data + written, ..before };
        assert_eq!(after.allowance(), 0);
        assert!(after.snapshot_fits() && Space { state_files: 48 * MIB, ..after }.should_defragment(None));
    }

    #[test]
    fn the_state_is_rewritten_only_when_that_fits_and_can_free_space() {
        let fragmented = Space { state_files: 48 * MIB, ..full_store() };
        assert!(!full_store().should_defragment(None));
        assert!(!Space { free: fragmented.data, ..fragmented }.should_defragment(None));
        assert!(!fragmented.should_defragment(Some(&fragmented)));
        assert!(Space { logged: 4 * MIB, ..fragmented }.should_defragment(Some(&fragmented)));
        assert!(Space { data: 24 * MIB, ..fragmented }.should_defragment(Some(&fragmented)));
    }
}
