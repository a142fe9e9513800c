//! Attributes the CPU time of servers to a few operations.
//!
//! Servers also use CPU time at rest, and go on working after they have responded. A measurement therefore lasts from
//! rest to rest, and what the servers would have used at rest is subtracted.

use serde::Serialize;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// How long the usage at rest is measured.
const REST_PERIOD: Duration = Duration::from_secs(2);
/// Servers are at rest once they use at most this share of a core more than usual, for one window.
const REST_MARGIN: f64 = 0.05;
const REST_WINDOW: Duration = Duration::from_millis(100);
/// Servers that never come to rest are measured as they are.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(20);
/// The usage at rest is an estimate, so it explains at most this share of a measurement.
const MAX_REST_SHARE: f64 = 0.9;

/// Reads the CPU time that the servers have used so far.
pub(super) type Clock<'a> = &'a dyn Fn() -> anyhow::Result<Duration>;

#[derive(Clone, Copy)]
pub(super) struct Meter {
    /// The servers' usage at rest, in cores.
    rest_cores: f64,
}

/// The CPU time of one operation.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub(super) struct Cost {
    pub(super) operations: u64,
    pub(super) servers_ms: f64,
    /// Of the system's own CLI, if the job runs it.
    pub(super) cli_ms: f64,
    /// The servers' usage at rest, which is not part of `servers_ms`.
    pub(super) rest_ms: f64,
}

impl Cost {
    pub(super) fn total_ms(&self) -> f64 {
        self.servers_ms + self.cli_ms
    }

    /// Whether more was subtracted than remains.
    pub(super) fn is_rough(&self) -> bool {
        self.rest_ms > self.total_ms()
    }
}

/// What the measured operations did.
pub(super) struct Work {
    pub(super) operations: u64,
    pub(super) cli_time: Duration,
}

impl Meter {
    /// Measures the usage at rest of servers that have just started.
    pub(super) async fn calibrate(clock: Clock<'_>) -> anyhow::Result<Self> {
        Self { rest_cores: REST_MARGIN }.settle(clock).await?;
        Ok(Self { rest_cores: cores_during(clock, REST_PERIOD).await? })
    }

    pub(super) async fn measure(
        self,
        clock: Clock<'_>,
        work: impl Future<Output = anyhow::Result<Work>>,
    ) -> anyhow::Result<Cost> {
        self.settle(clock).await?;
        let before = clock()?;
        let start = Instant::now();

        let work = work.await?;
        self.settle(clock).await?;

        Ok(self.cost(&work, clock()?.saturating_sub(before), start.elapsed()))
    }

    fn cost(self, work: &Work, used: Duration, elapsed: Duration) -> Cost {
        let at_rest = elapsed.mul_f64(self.rest_cores).min(used.mul_f64(MAX_REST_SHARE));
        let each_ms = |time: Duration| time.as_secs_f64() * 1e3 / work.operations as f64;

        Cost {
            operations: work.operations,
            servers_ms: each_ms(used - at_rest),
            cli_ms: each_ms(work.cli_time),
            rest_ms: each_ms(at_rest),
        }
    }

    /// Waits until the servers are at rest.
    pub(super) async fn settle(self, clock: Clock<'_>) -> anyhow::Result<()> {
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        while cores_during(clock, REST_WINDOW).await? > self.rest_cores + REST_MARGIN && Instant::now() < deadline {}

        Ok(())
    }
}

async fn cores_during(clock: Clock<'_>, period: Duration) -> anyhow::Result<f64> {
    let before = clock()?;
    let start = Instant::now();
    sleep(period).await;

    Ok(clock()?.saturating_sub(before).div_duration_f64(start.elapsed()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_at_rest_is_subtracted_but_never_all() {
        let meter = Meter { rest_cores: 0.125 };
        let work = Work { operations: 5, cli_time: Duration::from_secs(1) };

        let busy = meter.cost(&work, Duration::from_secs(3), Duration::from_secs(8));
        assert_eq!((busy.servers_ms, busy.total_ms(), busy.is_rough()), (400.0, 600.0, false));

        let waiting = meter.cost(&work, Duration::from_secs(10), Duration::from_secs(800));
        assert_eq!((waiting.servers_ms, waiting.is_rough()), (200.0, true));
    }
}
