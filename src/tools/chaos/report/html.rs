//! The HTML report.

use super::chart::{escape, svg};
use super::log_links::{failures_section, links};
use super::model::{ReportModel, RequestCounts};
use crate::measure::CheckResult;
use crate::record::Stream;
use std::time::Duration;

pub(super) const STYLE: &str = "body{font:14px/1.5 system-ui,sans-serif;color:#1e293b;margin:2rem auto;max-width:1220px;padding:0 1rem}\
h1{font-size:1.5rem;margin:0}h2{font-size:1.1rem;margin:2rem 0 .5rem}table{border-collapse:collapse;width:100%}\
td,th{text-align:left;padding:.25rem .6rem;border-bottom:1px solid #e2e8f0;vertical-align:top}td.n,th.n{text-align:right;\
white-space:nowrap;font-variant-numeric:tabular-nums}th.s{width:4.5rem}.ok{color:#15803d;font-weight:600}.no{color:#b91c1c;font-weight:600}\
.unjudged{color:#a16207;font-weight:600}code,pre{background:#f1f5f9;\
padding:.15rem .35rem;border-radius:4px}pre{padding:.7rem;overflow:auto}.chart{overflow-x:auto}.key span{display:inline-block;\
width:.8em;height:.8em;margin:0 .3em 0 1em;border-radius:2px}p.sub{color:#475569;margin:.2rem 0 1rem}p.key{margin:0}summary{cursor:pointer}";

/// Formats in seconds or milliseconds, whichever reads better.
pub(super) fn format_duration(time: Duration) -> String {
    if time < Duration::from_secs(1) {
        format!("{} ms", time.as_millis())
    } else {
        format!("{:.2} s", time.as_secs_f64())
    }
}

/// How many invariants hold.
pub(super) fn describe_checks(checks: &[CheckResult]) -> String {
    let failed = checks.iter().filter(|check| check.outcome.is_err()).count();
    let all = checks.len();
    let unjudged = checks.iter().filter(|check| check.is_not_exercised()).count();
    match (failed, unjudged) {
        (0, 0) => format!("all {all} invariants hold"),
        (0, _) => format!("{} of {all} invariants hold, {unjudged} not exercised", all - unjudged),
        (_, 0) => format!("{failed} of {all} invariants do not hold"),
        _ => format!("{failed} of {all} invariants do not hold, {unjudged} not exercised"),
    }
}

/// A one-line summary of the run.
pub(super) fn headline(model: &ReportModel<'_>) -> String {
    let result = describe_checks(model.checks);
    let faults = match model.record.faults.len() {
        1 => "1 fault".to_owned(),
        count => format!("{count} faults"),
    };
    let requests = match model.record.requests.len() {
        0 => String::new(),
        count => format!(", {count} requests"),
    };

    format!("{result}; {faults}{requests}, {:.0} s", model.end.as_secs_f64())
}

pub(super) fn check_rows(checks: &[CheckResult]) -> String {
    let row = |check: &CheckResult| {
        let (class, label, detail) = match &check.outcome {
            Ok(basis) if check.is_not_exercised() => ("unjudged", "NO&nbsp;DATA", basis),
            Ok(basis) => ("ok", "holds", basis),
            Err(detail) => ("no", "BROKEN", detail),
        };
        format!(
            "<tr><td class={class}>{label}</td><td>{}</td><td>{}</td></tr>\n",
            escape(&check.name),
            escape(detail).replace('\n', "<br>")
        )
    };

    // Violations first.
    let (good, bad): (Vec<_>, Vec<_>) = checks.iter().partition(|check| check.outcome.is_ok());
    bad.into_iter().chain(good).map(row).collect()
}

fn recoveries(model: &ReportModel<'_>) -> String {
    let row = |recovery: &super::Recovery| {
        format!(
            "<tr><td>{}</td><td class=n>{}</td><td class=n>{}</td><td class=n>{}</td><td class=n>{}</td></tr>\n",
            escape(&recovery.name),
            recovery.times.len(),
            format_duration(recovery.percentile(50)),
            format_duration(recovery.percentile(99)),
            format_duration(recovery.percentile(100))
        )
    };
    model.recoveries.iter().map(row).collect()
}

fn requests(model: &ReportModel<'_>) -> String {
    let row = |stream: Stream| {
        let RequestCounts { all, excused, failed } = model.counts(stream);
        let gap = model.gaps.iter().filter(|((gap_stream, _), _)| *gap_stream == stream).max_by_key(|(_, gap)| **gap);
        let gap = gap.map_or(String::new(), |((_, through), gap)| {
            let through = if through.is_empty() { String::new() } else { format!(" (through {})", escape(through)) };
            format!("{}{through}", format_duration(*gap))
        });

        let class = if failed > 0 { "n no" } else { "n" };
        format!(
            "<tr><td>{}</td><td class=n>{all}</td><td class=n>{excused}</td><td class=\"{class}\">{failed}</td><td class=n>{gap}</td></tr>\n",
            stream.name()
        )
    };

    model.streams().map(row).collect()
}

/// The errors of failed requests, most frequent first.
fn reasons(model: &ReportModel<'_>) -> String {
    let mut counts: std::collections::BTreeMap<(Stream, String), (usize, Duration)> = std::collections::BTreeMap::new();
    for request in &model.record.requests {
        if let Some(error) = &request.error {
            let last = error.message.lines().last().unwrap_or_default().chars().take(160).collect();
            counts.entry((request.stream, last)).or_insert((0, request.at)).0 += 1;
        }
    }

    let mut all: Vec<_> = counts.into_iter().collect();
    all.sort_by_key(|(_, (count, _))| std::cmp::Reverse(*count));
    let row = |((stream, reason), (count, at)): &((Stream, String), (usize, Duration))| {
        let name = stream.name();
        let at = at.as_secs_f64();
        format!("<tr><td class=n>{count}</td><td>{name}</td><td>{}</td><td class=n>{at:.1}</td></tr>\n", escape(reason))
    };
    all.iter().take(25).map(row).collect()
}

fn faults(model: &ReportModel<'_>) -> String {
    let row = |span: &crate::record::FaultSpan| {
        let until = span.healed.map_or("never".to_owned(), |until| format!("{:.1}", until.as_secs_f64()));
        let result = match (&span.error, &span.skipped) {
            (Some(error), _) => format!("<span class=no>failed: {}</span>", escape(error)),
            (None, Some(reason)) => format!("skipped: {}", escape(reason)),
            (None, None) if span.hit_leader => "hit the leader".to_owned(),
            (None, None) => String::new(),
        };
        let logs = match span.skipped {
            Some(_) => String::new(),
            None => links(model.record, span.started, span.recovered_at().min(model.end).max(span.started)),
        };

        format!(
            "<tr><td class=n>{:.1}</td><td class=n>{until}</td><td><code>{}</code> {}</td><td>{result}</td><td>{logs}</td></tr>\n",
            span.started.as_secs_f64(),
            escape(span.name()),
            escape(&span.description)
        )
    };

    model.record.faults.iter().map(row).collect()
}

/// Notes from the workloads, if any.
fn notes(model: &ReportModel<'_>) -> String {
    let all: String = model.record.notes.iter().map(|note| format!("<li>{}</li>\n", escape(note))).collect();
    if all.is_empty() { all } else { format!("<h2>Notes</h2><ul>{all}</ul>\n") }
}

/// One line of the chart's legend.
pub(super) fn legend_line(title: &str, colours: &[(&str, &str)], suffix: &str) -> String {
    let entry = |(colour, label): &(&str, &str)| format!("<span style=\"background:{colour}\"></span>{label}");
    format!("<p class=key><b>{title}</b>{}{suffix}</p>\n", colours.iter().map(entry).collect::<String>())
}

fn legend() -> String {
    let faults = [
        ("#c2410c", "killed, terminated, lost, unplugged"),
        ("#a16207", "stopped, starved, clock, certificate"),
        ("#1d4ed8", "links"),
        ("#7e22ce", "disks"),
        ("#be185d", "pods\u{2019} processes"),
        ("#0f766e", "membership"),
    ];
    let requests =
        [("#4ade80", "succeeded"), ("#fbbf24", "failed because of a fault"), ("#dc2626", "failed at another time")];
    let latency = [("#1e40af", "median"), ("#94a3b8", "99th percentile")];
    let star = "; \u{2605} hit the leader";

    let all = [
        legend_line("Faults", &faults, star),
        legend_line("Requests", &requests, "; white: no requests started"),
        legend_line("Latency", &latency, ""),
    ];
    all.concat() + "<p class=sub>Grey bands: a fault was active. Hover for details.</p>\n"
}

/// Renders the self-contained HTML page.
pub fn page(model: &ReportModel<'_>) -> String {
    let seed = model.schedule.seed.map_or("custom schedule".to_owned(), |seed| format!("seed {seed}"));
    // `raftsman chaos run` has no `--replay`, and excuses no failed request.
    let (schedule, counted) = if model.streams().any(|stream| stream == Stream::Probe) {
        (String::new(), "<p class=sub>Every failed request counts against <code>--answered</code>.</p>")
    } else if model.schedule.steps.is_empty() {
        (String::new(), "")
    } else {
        let yaml = escape(&serde_yaml::to_string(model.schedule).unwrap_or_default());
        let summary = "<summary>input for <code>--replay</code></summary>";
        (format!("<h2>The schedule</h2><details>{summary}<pre>{yaml}</pre></details>"), "")
    };

    format!(
        "<!doctype html>\n<html lang=en><meta charset=utf-8><meta name=viewport content=\"width=device-width\"><title>chaos: {scenario}, {seed}</title><style>{STYLE}</style>\n<h1 class={class}>{headline}</h1>\n<p class=sub>Scenario <b>{scenario}</b>, {seed}. Rerun: <code>{again}</code></p>\n{keys}<div class=chart>{chart}</div>\n<h2>Invariants</h2><table><tr><th>result<th>invariant<th>evidence or violation</tr>\n{verdicts}</table>\n{outages}<h2>Recovery</h2><p class=sub>\"Isolated\" means that no other fault overlapped. 0 ms to the last failed request means that none failed.</p><table><tr><th>measurement<th class=n>count<th class=n>p50<th class=n>p99<th class=n>worst</tr>\n{recoveries}</table>\n<h2>Requests</h2>{counted}<table><tr><th>kind<th class=n>all<th class=n>failed because of a fault<th class=n>failed at another time<th class=n>longest outage</tr>\n{requests}</table>\n<h2>Request errors</h2><table><tr><th class=\"n s\">count<th>kind<th>reason<th class=n>first (s)</tr>\n{reasons}</table>\n{failures}<h2>Faults</h2><table><tr><th class=\"n s\">from (s)<th class=\"n s\">until (s)<th>fault<th>result<th>{logs_heading}</tr>\n{faults}</table>\n{notes}{schedule}</html>\n",
        scenario = escape(&model.schedule.scenario),
        class = if model.passed() { "ok" } else { "no" },
        headline = escape(&headline(model)),
        again = escape(&model.rerun_command),
        keys = legend(),
        chart = svg(model),
        verdicts = check_rows(model.checks),
        outages = model.outages.iter().map(super::Outage::html).collect::<String>(),
        recoveries = recoveries(model),
        requests = requests(model),
        reasons = reasons(model),
        failures = failures_section(model.record),
        logs_heading = if model.record.dashboard.is_some() { "logs" } else { "" },
        faults = faults(model),
        notes = notes(model),
    )
}
