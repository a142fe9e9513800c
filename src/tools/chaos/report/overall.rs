//! Aggregates many runs into one table.

use super::Recovery;
use super::html::format_duration;
use super::recovery::sort_series;
use super::saved::SavedRun;
use crate::measure::is_not_exercised;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

fn scenarios(runs: &[SavedRun]) -> Vec<String> {
    let mut all: BTreeMap<&str, Vec<&SavedRun>> = BTreeMap::new();
    for run in runs {
        all.entry(&run.scenario).or_default().push(run);
    }

    let row = |(scenario, runs): (&str, Vec<&SavedRun>)| {
        let minutes: f64 = runs.iter().map(|run| run.minutes).sum();
        let faults: usize = runs.iter().map(|run| run.faults).sum();
        let broken: Vec<String> = runs
            .iter()
            .flat_map(|run| run.verdicts.iter().filter(|check| !check.holds).map(move |check| (run, check)))
            .map(|(run, check)| {
                let seed = run.seed.map_or(String::new(), |seed| format!(" (seed {seed})"));
                format!("BROKEN{seed} {}: {}", check.name, check.basis.lines().next().unwrap_or_default())
            })
            .collect();

        let checks = || runs.iter().flat_map(|run| &run.verdicts);
        let names: BTreeSet<&str> = checks().map(|check| check.name.as_str()).collect();
        let judged: BTreeSet<&str> =
            checks().filter(|check| !is_not_exercised(&check.basis)).map(|check| check.name.as_str()).collect();
        let result = match (broken.is_empty(), names.len() - judged.len()) {
            (true, 0) => format!("all {} hold", runs.iter().map(|run| run.verdicts.len()).max().unwrap_or(0)),
            (true, unjudged) => format!("{} hold, {unjudged} not exercised", judged.len()),
            (false, _) => broken.join("\n    "),
        };

        format!("{scenario:<14} {:>5} {minutes:>8.1} {faults:>7}  {result}", runs.len())
    };

    all.into_iter().map(row).collect()
}

/// Merges the samples of each measurement across runs.
fn recoveries(runs: &[SavedRun]) -> Vec<Recovery> {
    let mut all: BTreeMap<String, Vec<Duration>> = BTreeMap::new();
    for saved in runs.iter().flat_map(|run| &run.recoveries) {
        let times = saved.micros.iter().map(|micros| Duration::from_micros(*micros));
        all.entry(saved.what.clone()).or_default().extend(times);
    }
    sort_series(all)
}

/// Renders the table for a terminal.
pub fn overall(runs: &[SavedRun]) -> String {
    let mut lines = vec![format!("{:<14} {:>5} {:>8} {:>7}  result", "scenario", "runs", "minutes", "faults")];
    lines.extend(scenarios(runs));

    let minutes: f64 = runs.iter().map(|run| run.minutes).sum();
    let passed = runs.iter().filter(|run| run.passed()).count();
    let sum = |count: fn(&SavedRun) -> usize| runs.iter().map(count).sum::<usize>();
    lines.push(format!(
        "{passed} of {} runs passed, {minutes:.1} minutes, {} faults",
        runs.len(),
        sum(|run| run.faults)
    ));
    lines.push(format!(
        "{} leader failures, {} of them kills; {} node losses",
        sum(|run| run.leader_hits),
        sum(|run| run.leader_kills),
        sum(|run| run.node_losses)
    ));

    lines.push(String::new());
    let row = |name: &str, cells: [String; 4]| {
        format!("{name:<84} {:>6} {:>9} {:>9} {:>9}", cells[0], cells[1], cells[2], cells[3])
    };
    lines.push(row("recovery", ["count", "p50", "p99", "worst"].map(str::to_owned)));
    for item in recoveries(runs) {
        let [p50, p99, worst] = [50, 99, 100].map(|percent| format_duration(item.percentile(percent)));
        lines.push(row(&item.name, [item.times.len().to_string(), p50, p99, worst]));
    }

    lines.push(String::new());
    lines.push(row(
        "requests (failed because of a fault, or otherwise)",
        ["all", "by fault", "otherwise", ""].map(str::to_owned),
    ));

    let mut requests: BTreeMap<&str, (usize, usize, usize)> = BTreeMap::new();
    for item in runs.iter().flat_map(|run| &run.requests) {
        let sum = requests.entry(&item.stream).or_default();
        *sum = (sum.0 + item.all, sum.1 + item.excused, sum.2 + item.failed);
    }
    for (stream, (all, excused, failed)) in requests {
        lines.push(row(stream, [all.to_string(), excused.to_string(), failed.to_string(), String::new()]));
    }

    lines.join("\n")
}
