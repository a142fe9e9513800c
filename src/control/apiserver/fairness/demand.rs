//! Tracks a priority level's recent seat demand.

use std::time::Duration;

/// Integrates seat demand over time.
#[derive(Debug, Clone, Default)]
pub(super) struct Demand {
    current: f64,
    since: Duration,
    peak: f64,
    time: f64,
    sum: f64,
    squares: f64,
    smoothed: f64,
}

/// The share of the smoothed demand that remains after each sample: a half-life of five minutes.
const SMOOTHING_COEFFICIENT: f64 = 0.977;

/// The inputs for adjusting a level's concurrency limit.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct DemandStats {
    /// The high watermark since the last sample.
    pub peak: f64,
    /// The expected demand: rises immediately and decays slowly.
    pub smoothed: f64,
}

impl Demand {
    /// Sets the current demand.
    pub(super) fn set(&mut self, now: Duration, seats: u32) {
        self.advance(now);
        self.current = f64::from(seats);
        self.peak = self.peak.max(self.current);
    }

    fn advance(&mut self, now: Duration) {
        let time = now.saturating_sub(self.since).as_secs_f64();
        self.since = self.since.max(now);
        self.time += time;
        self.sum += self.current * time;
        self.squares += self.current * self.current * time;
    }

    /// Returns the statistics since the last sample and starts a new period.
    pub(super) fn sample(&mut self, now: Duration) -> DemandStats {
        self.advance(now);

        if self.time > 0.0 {
            let average = self.sum / self.time;
            let deviation = (self.squares / self.time - average * average).max(0.0).sqrt();
            let envelope = average + deviation;
            self.smoothed =
                envelope.max(SMOOTHING_COEFFICIENT * self.smoothed + (1.0 - SMOOTHING_COEFFICIENT) * envelope);
        }

        let stats = DemandStats { peak: self.peak, smoothed: self.smoothed };
        self.time = 0.0;
        self.sum = 0.0;
        self.squares = 0.0;
        self.peak = self.current;

        stats
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn smoothed_demand_decays_slowly() {
        let mut demand = Demand::default();
        let at = Duration::from_secs;
        demand.set(at(0), 10);
        demand.set(at(5), 0);
        let stats = demand.sample(at(10));
        assert_eq!((stats.peak, stats.smoothed), (10.0, 10.0), "an average of 5 and a deviation of 5");
        let later = demand.sample(at(20));
        assert!(later.peak == 0.0 && (9.7..9.8).contains(&later.smoothed), "{later:?}");
    }
}
