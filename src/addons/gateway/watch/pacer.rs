//! Limits the time spent on plans that one namespace requests. Any plan also applies the changes that are waiting.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// A namespace may keep the planner busy for a tenth of the time.
const COST_FACTOR: u32 = 10;
/// Allows for one second of planning without delay.
const BURST: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub struct Pacer {
    waiting: BTreeSet<String>,
    /// When each namespace has its whole burst again.
    refilled_at: BTreeMap<String, Instant>,
}

impl Pacer {
    pub fn request(&mut self, namespace: String) {
        self.waiting.insert(namespace);
    }

    /// The time until the next plan, or `None` if no change is waiting.
    pub fn next_delay(&self, now: Instant) -> Option<Duration> {
        self.waiting.iter().map(|namespace| self.delay(namespace, now)).min()
    }

    /// Charges a plan to the namespaces whose requests were due.
    pub fn record_plan(&mut self, start: Instant, duration: Duration) {
        self.refilled_at.retain(|_, refilled_at| *refilled_at > start);

        for namespace in std::mem::take(&mut self.waiting) {
            if self.delay(&namespace, start).is_zero() {
                *self.refilled_at.entry(namespace).or_insert(start) += duration * COST_FACTOR;
            }
        }
    }

    fn delay(&self, namespace: &str, now: Instant) -> Duration {
        self.refilled_at.get(namespace).map_or(Duration::ZERO, |time| time.saturating_duration_since(now + BURST))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_tenant_gets_a_tenth_of_the_planning_time() {
        let second = Duration::from_secs(1);
        let start = Instant::now();
        let mut now = start;
        let mut pacer = Pacer::default();

        for _ in 0..100 {
            pacer.request("busy".to_owned());
            now += pacer.next_delay(now).unwrap();
            pacer.record_plan(now, second);
            now += second;
        }
        assert_eq!((now - start).as_secs(), 981);
        assert_eq!(pacer.next_delay(now), None);

        pacer.request("busy".to_owned());
        pacer.request("quiet".to_owned());
        assert_eq!(pacer.next_delay(now), Some(Duration::ZERO));
    }
}
