//! In-memory history of node and pod resource usage: one sample per minute for the last hour.
//!
//! The dashboard shows the hour before it was opened, so sampling cannot wait for a request. A sample reads one cgroup
//! per pod through the files that the metrics keep open, and does not list the runtime's records.

use super::stats::millis;
use parking_lot::Mutex;
use raftsman_node_monitoring::metrics::PodInventory;
use raftsman_proto::v1::PastUsage;
use raftsman_runtime::interface::{CounterScope, Pods, ResourceCounters};
use raftsman_util::panic_guard::try_catch_blocking;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::time::{MissedTickBehavior, interval};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(60);
const MAX_SAMPLES: usize = 60;

#[derive(Debug, Clone, Copy)]
struct Sample {
    time_ms: u64,
    /// Cumulative CPU time in nanoseconds.
    cpu: u64,
    working_set: u64,
}

#[derive(Debug, Default)]
pub struct UsageHistory {
    /// Keyed by pod UID; the node's own samples use the empty key.
    samples: Mutex<HashMap<String, VecDeque<Sample>>>,
}

impl UsageHistory {
    /// Samples forever. A failed read leaves a gap.
    pub async fn run(&self, runtime: Arc<dyn Pods>, inventory: Arc<PodInventory>) {
        let mut ticker = interval(SAMPLE_INTERVAL);
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);

        loop {
            ticker.tick().await;

            let runtime = Arc::clone(&runtime);
            let inventory = Arc::clone(&inventory);
            match try_catch_blocking(move || read_counters(runtime.as_ref(), &inventory)).await {
                Ok(Some(counters)) => self.add(SystemTime::now(), counters),
                Ok(None) => tracing::debug!("failed to read the host's resource usage"),
                Err(panic) => {
                    panic.record("node", "sampling resource usage");
                }
            }
        }
    }

    /// Records a sample and drops the history of pods that no longer run.
    fn add(&self, time: SystemTime, counters: Vec<(String, ResourceCounters)>) {
        let time_ms = millis(time.duration_since(UNIX_EPOCH).unwrap_or_default());
        let mut before = self.samples.lock();

        let now = counters.into_iter().map(|(uid, used)| {
            let mut samples = before.remove(&uid).unwrap_or_default();
            // Keep one extra sample, because each rate is computed from two.
            if samples.len() > MAX_SAMPLES {
                samples.pop_front();
            }
            samples.push_back(Sample { time_ms, cpu: used.cpu, working_set: used.memory.working_set });
            (uid, samples)
        });

        *before = now.collect();
    }

    /// Returns the usage of a pod, or of the node if `uid` is empty, oldest first.
    pub(super) fn get(&self, uid: &str) -> Vec<PastUsage> {
        let samples = self.samples.lock();
        let Some(samples) = samples.get(uid) else { return Vec::new() };
        let pairs = samples.iter().zip(samples.iter().skip(1));
        pairs.map(|(before, now)| now.usage_since(before)).collect()
    }
}

/// The counters of the running pods and of the node, keyed like [`UsageHistory::samples`]. Blocks.
fn read_counters(runtime: &dyn Pods, inventory: &PodInventory) -> Option<Vec<(String, ResourceCounters)>> {
    let host = runtime.counter_source(CounterScope::Host).resources()?;
    let mut counters = inventory.resources();
    counters.push((String::new(), host));
    Some(counters)
}

impl Sample {
    fn usage_since(&self, before: &Self) -> PastUsage {
        let window = u128::from(self.time_ms.saturating_sub(before.time_ms).max(1));
        let used = u128::from(self.cpu.saturating_sub(before.cpu));
        PastUsage {
            time_ms: self.time_ms,
            cpu_rate: u64::try_from(used * 1000 / window).unwrap_or(u64::MAX),
            memory: self.working_set,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_runtime::interface::MemoryCounters;

    fn add(history: &UsageHistory, minute: u64, uids: &[&str]) {
        let memory = MemoryCounters { working_set: minute, ..MemoryCounters::default() };
        // A constant 0.5 CPU.
        let used = ResourceCounters { cpu: minute * 30_000_000_000, memory };
        let counters = uids.iter().map(|uid| ((*uid).to_owned(), used)).collect();
        history.add(UNIX_EPOCH + Duration::from_secs(60 * minute), counters);
    }

    #[test]
    fn keeps_one_hour_for_existing_pods() {
        let past = UsageHistory::default();
        (1..=3).for_each(|minute| add(&past, minute, &["", "a", "b"]));
        let sample = |time_ms, memory| PastUsage { time_ms, cpu_rate: 500_000_000, memory };
        assert_eq!(past.get("a"), [sample(120_000, 2), sample(180_000, 3)]);
        (4..=100).for_each(|minute| add(&past, minute, &["", "a"]));
        assert_eq!((past.get("a").len(), past.get("").len()), (MAX_SAMPLES, MAX_SAMPLES));
        assert_eq!(past.get("a").last(), Some(&sample(6_000_000, 100)));
        assert!(past.get("b").is_empty(), "the pod is gone");
    }
}
