//! The simulation's random number generator.

use raftsman_util::splitmix::SplitMix64;
use std::ops::Range;

/// A deterministic, seeded random number generator.
#[derive(Debug, Clone)]
pub struct SimRng(SplitMix64);

impl SimRng {
    pub fn new(seed: u64) -> Self {
        Self(SplitMix64::new(seed))
    }

    pub fn next_u64(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// Derives an independent generator.
    pub fn fork(&mut self) -> Self {
        Self::new(self.next_u64())
    }

    /// Returns a number in `range`, or its start if it is empty.
    pub fn range(&mut self, range: Range<u64>) -> u64 {
        range.start + self.0.below(range.end.saturating_sub(range.start))
    }

    /// Returns `true` with a probability in millionths.
    pub fn millionths(&mut self, millionths: u64) -> bool {
        self.0.below(1_000_000) < millionths
    }

    /// Returns `true` with a probability in percent.
    pub fn percent(&mut self, percent: u64) -> bool {
        self.millionths(percent * 10_000)
    }

    /// Picks a random element; `None` if the slice is empty.
    pub fn pick<'a, T>(&mut self, from: &'a [T]) -> Option<&'a T> {
        if from.is_empty() { None } else { from.get(self.range(0..from.len() as u64) as usize) }
    }
}
