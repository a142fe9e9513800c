//! Renders reports as text tables.

use super::{Ratios, Report, Restart, Row};
use raftsman_client::output::columns;
use raftsman_client::{out, outln};
use std::path::Path;

/// Prints a report, and also writes it as JSON if a path is given.
pub(crate) fn print<T: serde::Serialize>(text: &str, report: &T, json: Option<&Path>) -> anyhow::Result<()> {
    out!("{text}");
    if let Some(path) = json {
        std::fs::write(path, serde_json::to_vec_pretty(report)?)?;
        outln!("results written to {}", path.display());
    }
    Ok(())
}

/// Renders a report; with `threads`, adds CPU time by thread.
pub(crate) fn table(report: &Report, threads: bool) -> String {
    let mut text = rows_table(&report.medians, threads);
    if !report.ratios.is_empty() {
        text.push('\n');
        text.push_str(&comparison(&report.ratios, "ETCD"));
    }
    if !report.goals.is_empty() {
        text.push('\n');
        report.goals.iter().for_each(|goal| text.push_str(&format!("{goal}\n")));
    }

    text.push('\n');
    for Restart { system, seconds, snapshots } in report.restarts() {
        let snapshots =
            snapshots.map_or_else(String::new, |(count, mean)| format!(", {count} snapshots of {:.0} ms", mean * 1e3));
        text.push_str(&format!("{system}: a member restarts in {seconds:.2} s{snapshots}\n"));
    }

    text.push_str(&format!(
        "\n{}; values of {} bytes, fsync on; elections under load: {}\n",
        report.machine, report.value_bytes, report.elections,
    ));
    text
}

/// Renders one row per workload and system; with `threads`, adds CPU time by thread.
pub(crate) fn rows_table(medians: &[Row], threads: bool) -> String {
    let head =
        ["WORK", "SYSTEM", "PER SECOND", "P50 MS", "P99 MS", "P99.9 MS", "MEMBERS µS/OP", "CLIENT µS/OP", "FAILED"];
    let mut rows = vec![head.map(str::to_owned)];
    rows.extend(medians.iter().map(result_cells));
    let mut text = columns(&rows);

    if threads {
        for row in medians {
            let shares = row.measured.threads_cpu_us.iter().filter(|(_, cpu)| **cpu >= 0.1);
            let shares: Vec<String> = shares.map(|(name, cpu)| format!("{name} {cpu:.1}")).collect();
            text.push_str(&format!("{} {} µs/op by thread: {}\n", row.work.name(), row.system, shares.join(", ")));
        }
    }

    text
}

/// Renders the ratios of raftsman to another system.
pub(crate) fn comparison(ratios: &[Ratios], other: &str) -> String {
    let head = [&format!("RAFTSMAN / {other}"), "PER SECOND", "P50", "P99", "MEMBERS CPU"];
    let mut rows = vec![head.map(str::to_owned)];
    rows.extend(ratios.iter().map(ratio_cells));
    columns(&rows)
}

fn result_cells(row: &Row) -> [String; 9] {
    let measured = &row.measured;
    [
        row.work.name(),
        row.system.to_owned(),
        format!("{:.0}", measured.per_second),
        format!("{:.2}", measured.p50_ms),
        format!("{:.2}", measured.p99_ms),
        format!("{:.2}", measured.p999_ms),
        format!("{:.0}", measured.members_cpu_us),
        format!("{:.0}", measured.client_cpu_us),
        measured.failures.to_string(),
    ]
}

fn ratio_cells(row: &Ratios) -> [String; 5] {
    let format_ratio = |ratio: f64| format!("{ratio:.2}");
    [
        row.work.name(),
        format_ratio(row.per_second),
        format_ratio(row.p50),
        format_ratio(row.p99),
        format_ratio(row.members_cpu),
    ]
}
