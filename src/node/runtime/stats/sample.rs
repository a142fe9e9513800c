//! A snapshot of all usage counters, and the rates between two snapshots.

use crate::cgroup::{self, Hierarchies};
use crate::interface::{ContainerPhase, PodStatus};
use crate::pods::PodsConfig;
use crate::stats::{ContainerUsage, CounterSource as _, MachineUsage, Meter, PodUsage, Usage};
use std::collections::HashMap;
use std::time::{Duration, SystemTime};
use tokio::time::Instant;

/// A cgroup's counters at one instant.
#[derive(Debug, Clone, Copy)]
struct Reading {
    /// CPU time since the cgroup was created, in nanoseconds.
    cpu: u64,
    /// The working set in bytes.
    memory: u64,
}

impl Reading {
    /// `None` if the cgroup no longer exists.
    fn take(mut meter: Meter) -> Option<Self> {
        meter.resources().map(|counters| Self { cpu: counters.cpu, memory: counters.memory.working_set })
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Sample {
    pub at: Instant,
    machine: Reading,
    pods: Vec<PodSample>,
}

#[derive(Debug, Clone)]
struct PodSample {
    uid: String,
    namespace: String,
    name: String,
    reading: Reading,
    processes: u64,
    containers: Vec<ContainerSample>,
}

#[derive(Debug, Clone)]
struct ContainerSample {
    /// Unique per attempt, so counters restart with each one.
    id: String,
    name: String,
    reading: Reading,
}

impl Sample {
    /// Reads the counters of the host and of the running pods. Returns `None` if the host lacks accounting.
    pub(crate) fn take(hierarchies: &Hierarchies, config: &PodsConfig, pods: &[PodStatus]) -> Option<Self> {
        let at = Instant::now();
        let machine = Reading::take(Meter::for_host(hierarchies))?;
        let pods = pods.iter().filter_map(|pod| PodSample::take(hierarchies, config, pod)).collect();
        Some(Self { at, machine, pods })
    }

    /// The usage between an earlier sample and this one.
    pub(crate) fn since(&self, before: &Self) -> MachineUsage {
        let window = self.at.saturating_duration_since(before.at);
        let earlier: HashMap<&str, u64> = before.pods.iter().flat_map(PodSample::totals).collect();
        // Pods and containers missing from the earlier sample started at zero.
        let usage = |id: &str, now: Reading| usage(earlier.get(id).copied().unwrap_or(0), now, window);

        let pods = self.pods.iter().map(|pod| PodUsage {
            uid: pod.uid.clone(),
            namespace: pod.namespace.clone(),
            name: pod.name.clone(),
            usage: usage(&pod.uid, pod.reading),
            processes: pod.processes,
            containers: pod
                .containers
                .iter()
                .map(|container| ContainerUsage {
                    name: container.name.clone(),
                    usage: usage(&container.id, container.reading),
                })
                .collect(),
        });

        MachineUsage {
            time: SystemTime::now(),
            window,
            machine: self::usage(before.machine.cpu, self.machine, window),
            pods: pods.collect(),
        }
    }
}

impl PodSample {
    fn take(hierarchies: &Hierarchies, config: &PodsConfig, pod: &PodStatus) -> Option<Self> {
        let group = config.pod_cgroup(&pod.spec.uid);
        let running =
            pod.containers.iter().filter(|container| matches!(container.phase, ContainerPhase::Running { .. }));

        // A container that has just exited may have no cgroup.
        let containers: Vec<ContainerSample> = running
            .filter_map(|container| {
                let reading = Reading::take(Meter::new(hierarchies, &format!("{group}/{}", container.id), None))?;
                Some(ContainerSample { id: container.id.clone(), name: container.name.clone(), reading })
            })
            .collect();
        if containers.is_empty() {
            return None;
        }

        Some(Self {
            uid: pod.spec.uid.clone(),
            namespace: pod.spec.namespace.clone(),
            name: pod.spec.name.clone(),
            reading: Reading::take(Meter::new(hierarchies, &group, None))?,
            processes: cgroup::task_count(hierarchies, &group),
            containers,
        })
    }

    /// CPU time by pod uid and container ID.
    fn totals(&self) -> impl Iterator<Item = (&str, u64)> {
        let containers = self.containers.iter().map(|container| (container.id.as_str(), container.reading.cpu));
        containers.chain([(self.uid.as_str(), self.reading.cpu)])
    }
}

fn usage(before: u64, now: Reading, window: Duration) -> Usage {
    let used = u128::from(now.cpu.saturating_sub(before));
    let rate = used * Duration::from_secs(1).as_nanos() / window.as_nanos().max(1);
    Usage { cpu_total: now.cpu, cpu_rate: u64::try_from(rate).unwrap_or(u64::MAX), memory: now.memory }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// A host with one pod of one container, each having used `cpu` nanoseconds.
    pub(crate) fn sample(at: Instant, cpu: u64, container_id: &str) -> Sample {
        let reading = Reading { cpu, memory: 4096 };
        let containers = vec![ContainerSample { id: container_id.to_owned(), name: "c".to_owned(), reading }];
        let pod =
            PodSample { uid: "u".into(), namespace: "n".into(), name: "p".into(), reading, processes: 1, containers };
        Sample { at, machine: reading, pods: vec![pod] }
    }

    #[test]
    fn rate_is_cpu_time_per_second_of_window() {
        let start = Instant::now();
        let before = sample(start, 1_000, "first");
        let after = |seconds: u64, cpu: u64, container_id: &str| {
            let usage = sample(start + Duration::from_secs(seconds), cpu, container_id).since(&before);
            assert_eq!(usage.window, Duration::from_secs(seconds));
            let pod = &usage.pods[0];
            (usage.machine.cpu_rate, pod.usage.cpu_rate, pod.containers[0].usage)
        };

        let usage = |cpu_rate| Usage { cpu_total: 31_000, cpu_rate, memory: 4096 };
        assert_eq!(after(15, 31_000, "first"), (2_000, 2_000, usage(2_000)));

        // A new attempt counts from zero.
        assert_eq!(after(10, 31_000, "second"), (3_000, 3_000, usage(3_100)));

        // An empty window or a decreasing counter gives a rate of zero.
        assert_eq!(after(0, 1_000, "first").0, 0);
        assert_eq!(after(1, 0, "first").0, 0);
    }
}
