//! Results of several rounds, their medians, and ratios between two systems.

use super::{Goal, GoalResult, Machine};
use crate::load::Measurement;
use serde::Serialize;

/// Identifies a workload in a report.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct Workload {
    /// `write`, `compare-and-write`, `read`, `watch`; of the API also `create`, `get`, `patch`, `list`.
    pub(crate) operation: &'static str,
    /// Number of concurrent clients.
    pub(crate) clients: usize,
    /// The member that clients connect to: `leader`, `follower` or `any`.
    pub(crate) through: &'static str,
}

impl Workload {
    /// A name for the command line: `write-64-leader`.
    pub(crate) fn name(&self) -> String {
        format!("{}-{}-{}", self.operation, self.clients, self.through)
    }
}

/// One measurement.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Row {
    /// `raftsman`, `etcd` or `kubernetes`.
    pub(crate) system: &'static str,
    #[serde(flatten)]
    pub(crate) work: Workload,
    /// The round, from 1; 0 in medians.
    pub(crate) round: usize,
    #[serde(flatten)]
    pub(crate) measured: Measurement,
}

/// raftsman's values divided by the other system's: above 1 is better for rates, below 1 for times.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Ratios {
    #[serde(flatten)]
    pub(crate) work: Workload,
    /// Ratio of operations per second.
    pub(crate) per_second: f64,
    /// Ratio of median latencies.
    pub(crate) p50: f64,
    /// Ratio of 99th percentiles.
    pub(crate) p99: f64,
    /// Ratio of the members' CPU time per operation.
    pub(crate) members_cpu: f64,
}

/// The restart of a member that was killed after a round.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Restart {
    /// `raftsman` or `etcd`.
    pub(crate) system: &'static str,
    /// Time until the member served a linearizable read.
    pub(crate) seconds: f64,
    /// The leader's snapshot count and mean snapshot duration in seconds; `None` for etcd.
    pub(crate) snapshots: Option<(f64, f64)>,
}

/// The report of a store benchmark.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Report {
    pub(crate) machine: Machine,
    /// Value size in bytes.
    pub(crate) value_bytes: usize,
    /// Leader or term changes in the raftsman cluster under load.
    pub(crate) elections: u64,
    /// Every measurement.
    pub(crate) rows: Vec<Row>,
    /// Medians over rounds, computed separately for each metric.
    pub(crate) medians: Vec<Row>,
    /// Ratios of medians; empty if one system was measured.
    pub(crate) ratios: Vec<Ratios>,
    /// The goals and their results.
    pub(crate) goals: Vec<GoalResult>,
    /// One restart after each round.
    pub(crate) restarts: Vec<Restart>,
}

impl Report {
    pub(crate) fn new(
        machine: Machine,
        value_bytes: usize,
        elections: u64,
        rows: Vec<Row>,
        restarts: Vec<Restart>,
        goals: &[Goal],
    ) -> Self {
        let medians = medians(&rows);
        let ratios = ratios(&medians);
        let goals = GoalResult::evaluate_all(goals, &ratios);
        Self { machine, value_bytes, elections, rows, medians, ratios, goals, restarts }
    }
}

impl Report {
    /// For each system: the median restart time, and its leaders' snapshot count and mean duration.
    pub(crate) fn restarts(&self) -> Vec<Restart> {
        let mut systems: Vec<&'static str> = self.restarts.iter().map(|restart| restart.system).collect();
        systems.sort_by_key(|system| *system != "raftsman");
        systems.dedup();

        let summarize = |system: &'static str| {
            let all = || self.restarts.iter().filter(move |restart| restart.system == system);
            let count: f64 = all().filter_map(|restart| restart.snapshots).map(|(count, _)| count).sum();
            let sum: f64 = all().filter_map(|restart| restart.snapshots).map(|(count, mean)| count * mean).sum();
            let has_snapshots = all().any(|restart| restart.snapshots.is_some());
            let seconds = median(all().map(|restart| restart.seconds).collect());
            Restart { system, seconds, snapshots: has_snapshots.then(|| (count, ratio(sum, count))) }
        };

        systems.into_iter().map(summarize).collect()
    }
}

/// The medians over rounds for each workload and system, in order of first appearance.
pub(crate) fn medians(rows: &[Row]) -> Vec<Row> {
    let mut names: Vec<(Workload, &'static str)> = Vec::new();
    for row in rows {
        let name = (row.work.clone(), row.system);
        if !names.contains(&name) {
            names.push(name);
        }
    }

    let summarize = |work: Workload, system: &'static str| {
        let measurements: Vec<&Measurement> =
            rows.iter().filter(|row| row.work == work && row.system == system).map(|row| &row.measured).collect();
        let median_of =
            |metric: fn(&Measurement) -> f64| median(measurements.iter().map(|measured| metric(measured)).collect());

        let threads = measurements.iter().flat_map(|measured| measured.threads_cpu_us.keys().cloned());
        let threads: std::collections::BTreeSet<String> = threads.collect();
        let thread = |name: &String| {
            median(
                measurements.iter().map(|measured| measured.threads_cpu_us.get(name).copied().unwrap_or(0.0)).collect(),
            )
        };

        let measured = Measurement {
            operations: measurements.iter().map(|measured| measured.operations).sum(),
            failures: measurements.iter().map(|measured| measured.failures).sum(),
            per_second: median_of(|measured| measured.per_second),
            p50_ms: median_of(|measured| measured.p50_ms),
            p99_ms: median_of(|measured| measured.p99_ms),
            p999_ms: median_of(|measured| measured.p999_ms),
            members_cpu_us: median_of(|measured| measured.members_cpu_us),
            client_cpu_us: median_of(|measured| measured.client_cpu_us),
            threads_cpu_us: threads.iter().map(|name| (name.clone(), thread(name))).collect(),
        };
        Row { system, work, round: 0, measured }
    };

    names.into_iter().map(|(work, system)| summarize(work, system)).collect()
}

/// raftsman's medians divided by the other system's; empty if only one system was measured.
pub(crate) fn ratios(medians: &[Row]) -> Vec<Ratios> {
    let ours = medians.iter().filter(|row| row.system == "raftsman");
    ours.filter_map(|ours| {
        let other = medians.iter().find(|row| row.system != "raftsman" && row.work == ours.work)?;
        let a = &ours.measured;
        let b = &other.measured;

        Some(Ratios {
            work: ours.work.clone(),
            per_second: ratio(a.per_second, b.per_second),
            p50: ratio(a.p50_ms, b.p50_ms),
            p99: ratio(a.p99_ms, b.p99_ms),
            members_cpu: ratio(a.members_cpu_us, b.members_cpu_us),
        })
    })
    .collect()
}

/// Returns 0 if the divisor is not positive.
fn ratio(a: f64, b: f64) -> f64 {
    if b > 0.0 { a / b } else { 0.0 }
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    let middle = values.len() / 2;
    match (values.get(middle), values.len() % 2) {
        (Some(upper), 0) => (upper + values[middle - 1]) / 2.0,
        (Some(upper), _) => *upper,
        (None, _) => 0.0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(system: &'static str, round: usize, per_second: f64, p50_ms: f64) -> Row {
        let work = Workload { operation: "write", clients: 64, through: "leader" };
        let measured = Measurement { operations: 10, per_second, p50_ms, ..Measurement::default() };
        Row { system, work, round, measured }
    }

    #[test]
    fn medians_and_ratios_of_interleaved_rounds() {
        let rows = vec![
            row("raftsman", 1, 100.0, 9.0),
            row("etcd", 1, 40.0, 8.0),
            row("raftsman", 2, 900.0, 1.0),
            row("etcd", 2, 50.0, 6.0),
            row("raftsman", 3, 150.0, 3.0),
        ];

        let medians = medians(&rows);
        let results: Vec<_> = medians.iter().map(|r| (r.system, r.measured.per_second, r.measured.p50_ms)).collect();
        assert_eq!(results, [("raftsman", 150.0, 3.0), ("etcd", 45.0, 7.0)]);
        assert_eq!(medians[0].measured.operations, 30);

        let ratios = ratios(&medians);
        assert_eq!((ratios.len(), ratios[0].per_second), (1, 150.0 / 45.0));
        assert_eq!(ratios[0].p99, 0.0);
    }
}
