//! The hosts' resource usage over an endurance run, and the checks that it does not leak.

use crate::measure::{CheckResult, NOT_EXERCISED};
use std::collections::BTreeMap;
use std::time::Duration;

const MIB: u64 = 1 << 20;
/// The samples before and after the first round. Caches, thread pools and watch history fill up until then.
const WARMUP_SAMPLES: usize = 2;

/// Something that a host may leak.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resource {
    /// Anonymous memory of the raftsman process, resident or swapped out.
    Memory,
    Descriptors,
    Threads,
    /// The samples in a master's `/metrics`.
    MetricSeries,
    /// All processes of the host, including those of its pods.
    Processes,
    Mounts,
    Interfaces,
    /// Tables, chains, rules, sets and their elements.
    NftablesEntries,
    /// Disk space other than that of the next three.
    OtherFiles,
    Store,
    Logs,
    Backups,
}

/// How much of a resource a host may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Tolerance {
    /// The last quarter's median may exceed the first quarter's by this percentage plus this amount.
    Growth { percent: u64, amount: u64 },
    /// For files that grow until a limit which a run may never reach: this percentage of the disk, in every sample.
    DiskShare { percent: u64 },
}

impl Resource {
    pub const ALL: [Self; 12] = [
        Self::Memory,
        Self::Descriptors,
        Self::Threads,
        Self::MetricSeries,
        Self::Processes,
        Self::Mounts,
        Self::Interfaces,
        Self::NftablesEntries,
        Self::OtherFiles,
        Self::Store,
        Self::Logs,
        Self::Backups,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Descriptors => "file descriptors",
            Self::Threads => "threads",
            Self::MetricSeries => "metric series",
            Self::Processes => "processes",
            Self::Mounts => "mounts",
            Self::Interfaces => "network interfaces",
            Self::NftablesEntries => "nftables entries",
            Self::OtherFiles => "other files",
            Self::Store => "the store",
            Self::Logs => "retained logs",
            Self::Backups => "backups",
        }
    }

    fn tolerance(self) -> Tolerance {
        let growth = |percent, amount| Tolerance::Growth { percent, amount };
        match self {
            // The Raft log's cache alone fills up to 16 MiB, and unwritten changes accumulate between snapshots.
            Self::Memory => growth(20, 16 * MIB),
            Self::Descriptors => growth(10, 16),
            // Pools keep idle threads for a while.
            Self::Threads => growth(10, 8),
            // Faults add status codes.
            Self::MetricSeries => growth(25, 200),
            Self::Processes | Self::Mounts => growth(0, 4),
            Self::Interfaces => growth(0, 1),
            Self::NftablesEntries => growth(0, 8),
            Self::OtherFiles => growth(10, 4 * MIB),
            Self::Store => Tolerance::DiskShare { percent: 50 },
            // The run's retention limits apply from about its tenth minute. Copies of logs move between the masters.
            Self::Logs => growth(20, 4 * MIB),
            Self::Backups => growth(20, MIB / 2),
        }
    }

    /// Whether a restart frees the resource, so that only hosts that were never restarted can be compared.
    fn is_freed_by_restart(self) -> bool {
        matches!(self, Self::Memory | Self::Descriptors | Self::Threads | Self::MetricSeries)
    }

    /// Formats an amount of the resource with its unit.
    pub fn format(self, amount: u64) -> String {
        match self {
            Self::Memory | Self::OtherFiles | Self::Store | Self::Logs | Self::Backups => {
                format!("{:.1} MiB", amount as f64 / MIB as f64)
            }
            _ => amount.to_string(),
        }
    }
}

/// One sample of a host's resource usage.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostUsage {
    /// Of the raftsman process.
    pub pid: i32,
    /// The size of the host's file system.
    pub disk_bytes: u64,
    /// Lacks the resources that the host's role does not have.
    pub amounts: BTreeMap<Resource, u64>,
}

/// The usage of all hosts while no workload exists.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UsageSample {
    /// Since the start of the run.
    pub at: Duration,
    pub hosts: BTreeMap<String, HostUsage>,
}

/// Each host's amounts of a resource, in the order of the samples.
pub fn series(samples: &[UsageSample], resource: Resource) -> BTreeMap<&str, Vec<(Duration, u64)>> {
    let mut all: BTreeMap<&str, Vec<(Duration, u64)>> = BTreeMap::new();
    for sample in samples {
        for (host, usage) in &sample.hosts {
            if let Some(amount) = usage.amounts.get(&resource) {
                all.entry(host.as_str()).or_default().push((sample.at, *amount));
            }
        }
    }
    all
}

/// Checks every resource. The first sample precedes the first round. `spared` are the hosts that no fault restarts.
pub fn check_usage(samples: &[UsageSample], spared: &[&str]) -> Vec<CheckResult> {
    let name = format!("{} keep their processes", spared.join(" and "));
    let mut results = vec![CheckResult { name, outcome: check_not_restarted(samples, spared) }];

    for resource in Resource::ALL {
        let label = resource.name();
        results.push(match resource.tolerance() {
            Tolerance::Growth { percent, amount } => {
                let relative = if percent == 0 { String::new() } else { format!("{percent} % plus ") };
                let name = format!("growth of {label} is at most {relative}{}", resource.format(amount));
                let limit = |first: u64| first + first * percent / 100 + amount;
                CheckResult { name, outcome: check_growth(samples, spared, resource, &limit) }
            }
            Tolerance::DiskShare { percent } => CheckResult {
                name: format!("at most {percent} % of a disk goes to {label}"),
                outcome: check_disk_share(samples, resource, percent),
            },
        });
    }

    results
}

fn check_not_restarted(samples: &[UsageSample], spared: &[&str]) -> Result<String, String> {
    for host in spared {
        let pid = |sample: &UsageSample| sample.hosts.get(*host).map(|usage| usage.pid);
        let first = samples.first().and_then(pid).ok_or_else(|| format!("{host} was never sampled"))?;
        if let Some(sample) = samples.iter().find(|sample| pid(sample) != Some(first)) {
            let minutes = sample.at.as_secs() / 60;
            return Err(format!("{host} was restarted before minute {minutes}, which hides leaks; see its log"));
        }
    }
    Ok(format!("{} samples", samples.len()))
}

/// The medians of a series' first and last quarter.
struct QuarterMedians {
    first: u64,
    last: u64,
}

/// A quarter has at least one value. `None` for fewer than two.
fn quarter_medians(values: &[(Duration, u64)]) -> Option<QuarterMedians> {
    let median = |quarter: &[(Duration, u64)]| {
        let mut amounts: Vec<u64> = quarter.iter().map(|(_, amount)| *amount).collect();
        amounts.sort_unstable();
        amounts.get(amounts.len() / 2).copied()
    };
    let length = (values.len() / 4).max(usize::from(values.len() >= 2));

    Some(QuarterMedians { first: median(&values[..length])?, last: median(&values[values.len() - length..])? })
}

fn check_growth(
    samples: &[UsageSample],
    spared: &[&str],
    resource: Resource,
    limit: &dyn Fn(u64) -> u64,
) -> Result<String, String> {
    let mut within = Vec::new();
    let mut exceeded = Vec::new();
    let mut is_measured = false;

    for (host, values) in series(samples.get(WARMUP_SAMPLES..).unwrap_or_default(), resource) {
        if resource.is_freed_by_restart() && !spared.contains(&host) {
            continue;
        }
        let Some(QuarterMedians { first, last }) = quarter_medians(&values) else { continue };
        is_measured |= values.iter().any(|(_, amount)| *amount > 0);

        let change = format!("{host}: {} to {}", resource.format(first), resource.format(last));
        if last > limit(first) {
            exceeded.push(format!("{change}, more than {}", resource.format(limit(first))));
        } else {
            within.push(change);
        }
    }

    if !exceeded.is_empty() {
        return Err(exceeded.join("; "));
    }
    if !within.is_empty() && !is_measured {
        return Err("every sample is 0, so the measurement does not work".to_owned());
    }

    Ok(if within.is_empty() { format!("{NOT_EXERCISED}: too few rounds") } else { within.join("; ") })
}

fn check_disk_share(samples: &[UsageSample], resource: Resource, percent: u64) -> Result<String, String> {
    let mut largest = None;

    for sample in samples {
        for (host, usage) in &sample.hosts {
            let Some(amount) = usage.amounts.get(&resource).copied() else { continue };
            if amount > usage.disk_bytes / 100 * percent {
                let amount = resource.format(amount);
                let disk = resource.format(usage.disk_bytes);
                return Err(format!("{host}: {amount} of {disk} in minute {}", sample.at.as_secs() / 60));
            }

            largest = largest.max(Some(amount));
        }
    }

    Ok(largest.map_or_else(|| NOT_EXERCISED.to_owned(), |amount| format!("at most {}", resource.format(amount))))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SPARED: [&str; 1] = ["m1"];

    /// 26 samples in which both hosts use 100 of everything, except for `resource` on `host`.
    fn samples(host: &str, resource: Resource, amount: impl Fn(u64) -> u64) -> Vec<UsageSample> {
        let sample = |round: u64| {
            let usage = |name: &str| {
                let mut amounts = BTreeMap::from(Resource::ALL.map(|resource| (resource, 100)));
                if name == host {
                    amounts.insert(resource, amount(round));
                }
                (name.to_owned(), HostUsage { pid: 7, disk_bytes: 1000 * MIB, amounts })
            };
            UsageSample { at: Duration::from_secs(round * 300), hosts: ["m1", "m2"].map(usage).into() }
        };
        (0..26).map(sample).collect()
    }

    fn violations(samples: &[UsageSample]) -> Vec<String> {
        let violation = |check: CheckResult| Some(format!("{}: {}", check.name, check.outcome.err()?));
        check_usage(samples, &SPARED).into_iter().filter_map(violation).collect()
    }

    #[test]
    fn leak_of_each_resource_breaks_its_check_and_no_other() {
        for resource in Resource::ALL {
            let step = if resource.format(1).ends_with("MiB") { 25 * MIB } else { 25 };
            let broken_checks = violations(&samples("m1", resource, |round| 100 + round * step));
            assert!(
                matches!(&broken_checks[..], [one] if one.contains(resource.name()) && one.contains("m1")),
                "{broken_checks:?}"
            );
        }
    }

    #[test]
    fn growth_up_to_the_tolerance_is_allowed() {
        let ending_at = |last| samples("m1", Resource::Descriptors, move |round| if round < 13 { 100 } else { last });
        assert_eq!(violations(&ending_at(126)), Vec::<String>::new());
        assert_eq!(
            violations(&ending_at(127)),
            ["growth of file descriptors is at most 10 % plus 16: m1: 100 to 127, more than 126"]
        );
    }

    #[test]
    fn warmup_single_peaks_and_bounded_files_are_not_leaks() {
        let mut warmup = samples("m1", Resource::Memory, |round| if round < 2 { MIB } else { 200 * MIB });
        warmup.truncate(6);
        let peak = samples("m1", Resource::Threads, |round| if round == 25 { 500 } else { 20 });
        let store = samples("m1", Resource::Store, |round| round * 4 * MIB);
        for samples in [warmup, peak, store] {
            assert_eq!(violations(&samples), Vec::<String>::new());
        }
    }

    #[test]
    fn restarted_host_is_checked_only_for_what_outlives_its_process() {
        assert!(violations(&samples("m2", Resource::Memory, |round| round * 25 * MIB)).is_empty());
        assert_eq!(violations(&samples("m2", Resource::Mounts, |round| round)).len(), 1);
    }

    #[test]
    fn measurement_that_finds_nothing_is_a_violation() {
        assert_eq!(violations(&samples("m1", Resource::Threads, |_| 0)).len(), 1);
    }

    #[test]
    fn restart_of_a_spared_host_is_a_violation() {
        let mut samples = samples("m1", Resource::Memory, |_| MIB);
        samples[0].hosts.get_mut("m1").unwrap().pid = 6;
        assert!(matches!(&violations(&samples)[..], [one] if one.contains("m1 was restarted before minute 5")));
    }

    #[test]
    fn three_rounds_are_enough_to_find_a_leak() {
        assert_eq!(violations(&samples("m1", Resource::Descriptors, |round| 100 + round * 50)[..4]).len(), 1);
    }

    #[test]
    fn short_run_does_not_claim_that_nothing_grows() {
        let results = check_usage(&samples("m1", Resource::Memory, |_| MIB)[..3], &SPARED);
        let growth: Vec<_> = results.iter().filter(|check| check.name.starts_with("growth")).collect();
        assert!(!growth.is_empty() && growth.iter().all(|check| check.is_not_exercised()));
    }
}
