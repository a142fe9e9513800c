//! Spaces out the plans of expensive keys. Planning a large workload reads all its pods, and each pod change queues it
//! again, so without a pause it would occupy a CPU for its whole rollout.

use crate::WorkKey;
use std::collections::HashMap;
use std::time::Duration;

/// A plan that takes at least this long is expensive.
const EXPENSIVE_PLAN_DURATION: Duration = Duration::from_millis(2);
/// The pause as a multiple of the planning time, so that one key takes a tenth of a CPU.
const PAUSE_FACTOR: u32 = 9;
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// How long a key is remembered after its pause.
const RETENTION_PERIOD: Duration = Duration::from_secs(5);

/// The keys whose last plan was expensive, with its cost and the end of their pause.
#[derive(Debug, Default)]
pub(super) struct Pacing(HashMap<WorkKey, (Duration, Duration)>);

impl Pacing {
    /// Uses the cheaper of the last two plans: a single slow one may have built an index or been preempted.
    pub fn record(&mut self, key: &WorkKey, cost: Duration, now: Duration) {
        let previous = self.0.remove(key).map_or(Duration::ZERO, |(cost, _)| cost);
        if cost >= EXPENSIVE_PLAN_DURATION {
            self.0.retain(|_, (_, until)| now.saturating_sub(*until) < RETENTION_PERIOD);
            let pause = cost.min(previous).saturating_mul(PAUSE_FACTOR).min(MAX_PAUSE);
            self.0.insert(key.clone(), (cost, now.saturating_add(pause)));
        }
    }

    /// The end of the key's pause, if that lies ahead.
    pub fn paused_until(&self, key: &WorkKey, now: Duration) -> Option<Duration> {
        self.0.get(key).map(|(_, until)| *until).filter(|until| *until > now)
    }
}
