//! Latencies and faults of the simulated network.

use crate::sim::SimRng;
use std::collections::BTreeSet;
use std::time::Duration;

/// The conditions on all links.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NetworkFaults {
    /// Minimum message delay.
    pub min_delay_ms: u64,
    /// Maximum message delay, exclusive.
    pub max_delay_ms: u64,
    /// Probability, in millionths, that a message is lost. Stream messages are retransmitted.
    pub loss_ppm: u64,
    /// Probability, in millionths, that a request is delivered twice.
    pub duplicate_ppm: u64,
    /// Probability, in millionths, that a stream message resets its connection.
    pub reset_ppm: u64,
}

impl Default for NetworkFaults {
    fn default() -> Self {
        Self { min_delay_ms: 0, max_delay_ms: 2, loss_ppm: 0, duplicate_ppm: 0, reset_ppm: 0 }
    }
}

/// The partitioned links, and the faults on all others.
#[derive(Default)]
pub(crate) struct Links {
    pub(crate) cut: BTreeSet<(u64, u64)>,
    pub(crate) faults: NetworkFaults,
}

impl Links {
    pub(crate) fn is_open(&self, from: u64, to: u64) -> bool {
        !self.cut.contains(&(from, to))
    }

    pub(crate) fn delay(&self, rng: &mut SimRng) -> Duration {
        Duration::from_millis(rng.range(self.faults.min_delay_ms..self.faults.max_delay_ms))
    }
}
