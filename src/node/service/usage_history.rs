//! In-memory history of node and pod resource usage: one sample per minute for the last hour.

use super::stats::millis;
use parking_lot::Mutex;
use raftsman_proto::v1::PastUsage;
use raftsman_runtime::interface::{MachineUsage, Pods, Usage};
use std::collections::{HashMap, VecDeque};
use std::time::{Duration, UNIX_EPOCH};
use tokio::time::{MissedTickBehavior, interval};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(60);
const MAX_SAMPLES: usize = 60;

#[derive(Debug, Clone, Copy)]
struct Sample {
    time_ms: u64,
    used: Usage,
}

#[derive(Debug, Default)]
pub struct UsageHistory {
    /// Keyed by pod UID; the node's own samples use the empty key.
    samples: Mutex<HashMap<String, VecDeque<Sample>>>,
}

impl UsageHistory {
    /// Samples forever. A failed read leaves a gap.
    pub async fn run(&self, pods: &dyn Pods) {
        let mut ticker = interval(SAMPLE_INTERVAL);
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticker.tick().await;
            match pods.usage().await {
                Ok(usage) => self.add(usage),
                Err(error) => tracing::debug!(%error, "failed to read resource usage"),
            }
        }
    }

    /// Records a sample and drops the history of pods that no longer exist.
    fn add(&self, reading: MachineUsage) {
        let time_ms = millis(reading.time.duration_since(UNIX_EPOCH).unwrap_or_default());
        let mut before = self.samples.lock();
        let machine = (String::new(), reading.machine);
        let all = reading.pods.into_iter().map(|pod| (pod.uid, pod.usage)).chain([machine]);
        let now = all.map(|(uid, used)| {
            let mut samples = before.remove(&uid).unwrap_or_default();
            // Keep one extra sample, because each rate is computed from two.
            if samples.len() > MAX_SAMPLES {
                samples.pop_front();
            }
            samples.push_back(Sample { time_ms, used });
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

impl Sample {
    fn usage_since(&self, before: &Self) -> PastUsage {
        let window = u128::from(self.time_ms.saturating_sub(before.time_ms).max(1));
        let used = u128::from(self.used.cpu_total.saturating_sub(before.used.cpu_total));
        PastUsage {
            time_ms: self.time_ms,
            cpu_rate: u64::try_from(used * 1000 / window).unwrap_or(u64::MAX),
            memory: self.used.memory,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_runtime::interface::PodUsage;

    fn reading(minute: u64, pods: &[&str]) -> MachineUsage {
        // A constant 0.5 CPU.
        let used = |memory| Usage { cpu_total: minute * 30_000_000_000, cpu_rate: 0, memory };
        let pod = |uid: &&str| PodUsage {
            uid: (*uid).to_owned(),
            namespace: String::new(),
            name: String::new(),
            usage: used(minute),
            processes: 1,
            containers: Vec::new(),
        };
        let time = UNIX_EPOCH + Duration::from_secs(60 * minute);
        MachineUsage { time, window: SAMPLE_INTERVAL, machine: used(7), pods: pods.iter().map(pod).collect() }
    }

    #[test]
    fn keeps_one_hour_for_existing_pods() {
        let past = UsageHistory::default();
        (1..=3).for_each(|minute| past.add(reading(minute, &["a", "b"])));
        let sample = |time_ms, memory| PastUsage { time_ms, cpu_rate: 500_000_000, memory };
        assert_eq!(past.get("a"), [sample(120_000, 2), sample(180_000, 3)]);
        (4..=100).for_each(|minute| past.add(reading(minute, &["a"])));
        assert_eq!((past.get("a").len(), past.get("").len()), (MAX_SAMPLES, MAX_SAMPLES));
        assert_eq!(past.get("a").last(), Some(&sample(6_000_000, 100)));
        assert!(past.get("b").is_empty(), "the pod is gone");
    }
}
