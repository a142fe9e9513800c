//! The terminal summary of a run.

use super::html::{format_duration, headline};
use super::model::{ReportModel, RequestCounts};
use crate::measure::CheckResult;

pub(super) fn check_lines(checks: &[CheckResult]) -> Vec<String> {
    let line = |item: &CheckResult| match &item.outcome {
        Ok(basis) if item.is_not_exercised() => format!("NO DATA {} ({basis})", item.name),
        Ok(basis) => format!("holds   {} ({basis})", item.name),
        Err(reason) => format!("BROKEN  {}: {reason}", item.name),
    };
    checks.iter().map(line).collect()
}

pub fn summary(model: &ReportModel<'_>) -> String {
    let mut lines = check_lines(model.checks);
    lines.extend(model.outages.iter().flat_map(super::Outage::lines));
    lines.push(String::new());

    let row = |name: &str, cells: [String; 4]| {
        format!("{name:<84} {:>7} {:>9} {:>9} {:>9}", cells[0], cells[1], cells[2], cells[3])
    };
    lines.push(row("recovery", ["count", "p50", "p99", "worst"].map(str::to_owned)));
    for item in &model.recoveries {
        let times = [50, 99, 100].map(|percent| format_duration(item.percentile(percent)));
        let [p50, p99, worst] = times;
        lines.push(row(&item.name, [item.times.len().to_string(), p50, p99, worst]));
    }

    if model.streams().next().is_some() {
        lines.push(String::new());
        lines.push(row(
            "requests (failed because of a fault, or otherwise)",
            ["all", "by fault", "otherwise", "gap"].map(str::to_owned),
        ));
    }
    for stream in model.streams() {
        let RequestCounts { all, excused, failed } = model.counts(stream);
        let gap = model.gaps.iter().filter(|((gap_stream, _), _)| *gap_stream == stream).map(|(_, gap)| *gap).max();
        let cells = [all, excused, failed].map(|count| count.to_string());
        let [all, excused, failed] = cells;
        lines.push(row(stream.name(), [all, excused, failed, gap.map(format_duration).unwrap_or_default()]));
    }

    lines.push(String::new());
    lines.push(format!("{}: {}", model.schedule.scenario, headline(model)));
    lines.push(format!("rerun:  {}", model.rerun_command));

    lines.join("\n")
}
