//! The results of `bench jobs`, worst first.

use super::job::{GROWTH_FACTOR, Job};
use super::memory::{Peak, Request};
use super::meter::Cost;
use crate::report::Machine;
use raftsman_client::output::columns;
use serde::Serialize;

/// Why a job never runs on Kubernetes. The table shows it as an empty cell.
pub(super) const NO_PEER: &str = "has no peer";

/// Kubernetes should need at least this multiple of raftsman's CPU time.
const RATIO_GOAL: f64 = 2.0;
/// A job's growth should be at most this multiple of the expected one.
const GROWTH_GOAL: f64 = 2.0;

#[derive(Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Outcome<T> {
    Measured(T),
    Skipped(String),
    Failed(String),
}

impl<T> Outcome<T> {
    fn measured(&self) -> Option<&T> {
        match self {
            Self::Measured(result) => Some(result),
            Self::Skipped(_) | Self::Failed(_) => None,
        }
    }

    /// Why there is no result.
    pub(super) fn note(&self) -> Option<String> {
        match self {
            Self::Measured(_) => None,
            Self::Skipped(reason) if reason == NO_PEER => None,
            Self::Skipped(reason) => Some(format!("skipped: {reason}")),
            Self::Failed(error) => Some(format!("FAILED: {error}")),
        }
    }
}

/// The outcomes of one job or request.
#[derive(Debug, Serialize)]
struct Outcomes<T> {
    name: &'static str,
    raftsman: Outcome<T>,
    /// `None` without `--kubernetes`.
    kubernetes: Option<Outcome<T>>,
}

impl<T> Outcomes<T> {
    fn ours(&self) -> Option<&T> {
        self.raftsman.measured()
    }

    fn peer(&self) -> Option<&T> {
        self.kubernetes.as_ref()?.measured()
    }

    fn failed_name(&self) -> Option<&'static str> {
        let mut outcomes = std::iter::once(&self.raftsman).chain(&self.kubernetes);
        outcomes.any(|outcome| matches!(outcome, Outcome::Failed(_))).then_some(self.name)
    }

    fn notes(&self) -> String {
        let notes =
            [("raftsman", self.raftsman.note()), ("kubernetes", self.kubernetes.as_ref().and_then(Outcome::note))];
        notes.into_iter().filter_map(|(system, note)| Some(format!("{} on {system}: {}\n", self.name, note?))).collect()
    }
}

#[derive(Debug, Serialize)]
pub(super) struct JobRow {
    #[serde(flatten)]
    outcomes: Outcomes<[Cost; 2]>,
    area: &'static str,
    size: String,
    /// The peer's CPU time over ours, at both sizes.
    ratios: Option<[f64; 2]>,
    /// Our CPU time at the larger size over that at the usual size.
    growth: Option<f64>,
    max_growth: f64,
}

impl JobRow {
    pub(super) fn new(
        area: &'static str,
        job: &Job,
        usual_size: usize,
        raftsman: Outcome<[Cost; 2]>,
        kubernetes: Option<Outcome<[Cost; 2]>>,
    ) -> Self {
        let outcomes = Outcomes { name: job.name, raftsman, kubernetes };
        let both = outcomes.ours().zip(outcomes.peer());

        Self {
            area,
            size: job.size.describe(usual_size),
            ratios: both.map(|(ours, peer)| [0, 1].map(|size| peer[size].total_ms() / ours[size].total_ms())),
            growth: outcomes.ours().map(growth),
            max_growth: job.size.expected_growth() * GROWTH_GOAL,
            outcomes,
        }
    }

    /// The factor by which each goal is met; below 1 it is missed.
    fn margins(&self) -> impl Iterator<Item = (&'static str, f64)> {
        let ratio = self.ratios.map(|[usual, large]| ("ratio", usual.min(large) / RATIO_GOAL));
        let growth = self.growth.map(|growth| ("growth", self.max_growth / growth));
        ratio.into_iter().chain(growth)
    }

    fn least_margin(&self) -> f64 {
        self.margins().map(|(_, margin)| margin).fold(f64::INFINITY, f64::min)
    }

    fn cells(&self) -> Vec<String> {
        let costs = |costs: Option<&[Cost; 2]>| {
            [0, 1].map(|size| costs.map_or_else(|| figure(None), |costs| cost(&costs[size])))
        };
        let missed: Vec<&str> = self.margins().filter(|(_, margin)| *margin < 1.0).map(|(goal, _)| goal).collect();

        let mut cells = vec![self.outcomes.name.to_owned(), self.size.clone()];
        cells.extend(costs(self.outcomes.ours()));
        cells.extend(costs(self.outcomes.peer()));
        cells.extend([0, 1].map(|size| figure(self.ratios.map(|ratios| ratios[size]))));
        cells.extend([figure(self.growth), figure(self.outcomes.peer().map(growth))]);
        cells.extend((!missed.is_empty()).then(|| missed.join(", ")));
        cells
    }
}

fn growth([usual, large]: &[Cost; 2]) -> f64 {
    large.total_ms() / usual.total_ms()
}

#[derive(Debug, Serialize)]
pub(super) struct MemoryRow {
    #[serde(flatten)]
    outcomes: Outcomes<Peak>,
    object_bytes: usize,
    /// The memory that the request adds to the peer, over what it adds to a master.
    ratio: Option<f64>,
}

impl MemoryRow {
    pub(super) fn new(request: &Request, raftsman: Outcome<Peak>, kubernetes: Option<Outcome<Peak>>) -> Self {
        let outcomes = Outcomes { name: request.name, raftsman, kubernetes };
        let ratio = outcomes.ours().zip(outcomes.peer()).map(|(ours, peer)| peer.added_mb / ours.added_mb);

        Self { outcomes, object_bytes: request.bytes, ratio }
    }

    fn cells(&self) -> Vec<String> {
        let peak = |peak: Option<&Peak>| [peak.map(|peak| peak.before_mb), peak.map(|peak| peak.added_mb)].map(figure);

        let mut cells =
            vec![self.outcomes.name.to_owned(), format!("{:.1}", self.object_bytes as f64 / f64::from(1 << 20))];
        cells.extend(peak(self.outcomes.ours()));
        cells.extend(peak(self.outcomes.peer()));
        cells.push(figure(self.ratio));
        cells
    }
}

#[derive(Debug, Serialize)]
pub(super) struct Report {
    machine: Machine,
    /// The version of the measured binary, which may differ from the benchmark's own.
    measured: String,
    jobs: Vec<JobRow>,
    memory: Vec<MemoryRow>,
}

impl Report {
    pub(super) fn new(machine: Machine, measured: String, mut jobs: Vec<JobRow>, mut memory: Vec<MemoryRow>) -> Self {
        jobs.sort_by(|a, b| a.least_margin().total_cmp(&b.least_margin()));
        memory.sort_by(|a, b| a.ratio.unwrap_or(f64::INFINITY).total_cmp(&b.ratio.unwrap_or(f64::INFINITY)));

        Self { machine, measured, jobs, memory }
    }

    /// The names of the jobs and requests that failed on either system.
    pub(super) fn failed(&self) -> Vec<&'static str> {
        let jobs = self.jobs.iter().filter_map(|row| row.outcomes.failed_name());
        jobs.chain(self.memory.iter().filter_map(|row| row.outcomes.failed_name())).collect()
    }

    pub(super) fn table(&self) -> String {
        let mut text = String::new();

        if !self.jobs.is_empty() {
            let head = format!(
                "JOB|SIZE|CPU ms|×{GROWTH_FACTOR}|PEER ms|×{GROWTH_FACTOR}|RATIO|×{GROWTH_FACTOR}|GROWTH|PEER GROWTH|MISSES"
            );
            text.push_str(&section(&head, self.jobs.iter().map(JobRow::cells)));
            text.push_str(&format!(
                "\nCPU time of one operation, at the usual size and at {GROWTH_FACTOR} times that; ~ marks less than the servers \
                 used at rest meanwhile.\nGoals: a ratio (the peer's time over ours) of {RATIO_GOAL}, and at most \
                 {GROWTH_GOAL} times the growth of what the operation handles.\n\n"
            ));
        }
        if !self.memory.is_empty() {
            let head = "REQUEST|OBJECT MiB|BEFORE MB|ADDED MB|PEER BEFORE MB|PEER ADDED MB|RATIO";
            text.push_str(&section(head, self.memory.iter().map(MemoryRow::cells)));
            text.push_str(
                "\nResident memory of one master or of kube-apiserver, and what one request adds at its peak.\n\n",
            );
        }

        text.extend(self.jobs.iter().map(|row| row.outcomes.notes()));
        text.extend(self.memory.iter().map(|row| row.outcomes.notes()));
        text.push_str(&format!("Measured {}. Benchmark: {}\n", self.measured, self.machine));
        text
    }
}

fn section(head: &str, rows: impl Iterator<Item = Vec<String>>) -> String {
    let head: Vec<String> = head.split('|').map(str::to_owned).collect();
    columns(&std::iter::once(head).chain(rows).collect::<Vec<_>>())
}

fn cost(cost: &Cost) -> String {
    let mark = if cost.is_rough() { "~" } else { "" };
    format!("{mark}{}", figure(Some(cost.total_ms())))
}

/// About two significant digits.
fn figure(value: Option<f64>) -> String {
    match value {
        None => "-".to_owned(),
        Some(value @ ..1.0) => format!("{value:.2}"),
        Some(value @ ..10.0) => format!("{value:.1}"),
        Some(value) => format!("{value:.0}"),
    }
}

#[cfg(test)]
mod tests {
    use super::super::job::Size;
    use super::*;

    fn row(name: &'static str, size: Size, ours: [f64; 2], peer: Outcome<[f64; 2]>) -> JobRow {
        let costs = |times: [f64; 2]| Outcome::Measured(times.map(|servers_ms| Cost { servers_ms, ..Cost::default() }));
        let peer = match peer {
            Outcome::Measured(times) => costs(times),
            Outcome::Skipped(reason) => Outcome::Skipped(reason),
            Outcome::Failed(error) => Outcome::Failed(error),
        };

        let job = Job::new(name, size, |_| Box::pin(async { Ok(Cost::default()) }));
        JobRow::new("area", &job, size.usual(), costs(ours), Some(peer))
    }

    #[test]
    fn rows_are_ordered_by_their_worst_goal() {
        let among = Size::Among(5, "pods");
        let jobs = vec![
            row("flat", among, [1.0, 1.0], Outcome::Failed("no response".into())),
            row("linear", Size::Of(5, "pods"), [1.0, 12.0], Outcome::Skipped(NO_PEER.into())),
            row("slow", among, [4.0, 4.0], Outcome::Measured([40.0, 2.0])),
            row("growing", among, [1.0, 12.0], Outcome::Measured([50.0, 50.0])),
        ];

        let report = Report::new(Machine::current(), "raftsman".into(), jobs, Vec::new());
        let table = report.table();
        let lines: Vec<String> =
            table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();

        assert_eq!(
            lines[1..5],
            [
                "growing among 5 pods 1.0 12 50 50 50 4.2 12 1.0 growth",
                "slow among 5 pods 4.0 4.0 40 2.0 10 0.50 1.0 0.05 ratio",
                "linear of 5 pods 1.0 12 - - - - 12 -",
                "flat among 5 pods 1.0 1.0 - - - - 1.0 -",
            ]
        );
        assert!(table.contains("flat on kubernetes: FAILED: no response") && !table.contains(NO_PEER), "{table}");
        assert_eq!(report.failed(), ["flat"]);
    }
}
