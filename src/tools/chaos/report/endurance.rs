//! The report of an endurance run: the results of its rounds, and charts of the hosts' resource usage.

use super::chart::{STYLE as CHART_STYLE, escape, host_colour};
use super::html::{STYLE, check_rows, describe_checks, legend_line};
use super::terminal::check_lines;
use crate::measure::{CheckResult, NOT_EXERCISED};
use crate::usage::{Resource, UsageSample, check_usage, series};

/// The edges of a chart's plot area.
const LEFT: f64 = 80.0;
const RIGHT: f64 = 570.0;
const TOP: f64 = 26.0;
const BOTTOM: f64 = 146.0;

/// A round's summary, kept after its record is dropped.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RoundResult {
    /// The round's report, relative to that of the run.
    pub report: String,
    pub faults: usize,
    pub requests: usize,
    pub checks: Vec<CheckResult>,
}

/// The results of an endurance run.
#[derive(Debug, Clone, Default)]
pub struct EnduranceReport {
    /// The command that repeats the run.
    pub rerun_command: String,
    /// The hosts that no fault restarts.
    pub spared: Vec<&'static str>,
    /// The invariants that fail unless a round has exercised them.
    pub required: Vec<&'static str>,
    pub rounds: Vec<RoundResult>,
    /// One before the first round, and one after each.
    pub samples: Vec<UsageSample>,
    /// Why the run ended before its last round.
    pub error: Option<String>,
}

impl EnduranceReport {
    /// The checks of the run as a whole, followed by each invariant of the rounds.
    pub fn checks(&self) -> Vec<CheckResult> {
        let outcome = self.error.clone().map_or_else(|| Ok(format!("{} rounds", self.rounds.len())), Err);
        let mut all = vec![CheckResult { name: "every round ran, and its objects were deleted".to_owned(), outcome }];
        all.extend(check_usage(&self.samples, &self.spared));
        let invariants = self.rounds.first().into_iter().flat_map(|round| &round.checks);
        all.extend(invariants.map(|check| CheckResult { name: check.name.clone(), outcome: self.merge(&check.name) }));
        all
    }

    /// An invariant's result over all rounds.
    fn merge(&self, name: &str) -> Result<String, String> {
        let mut exercised = 0;
        let mut violations = Vec::new();
        for (index, round) in self.rounds.iter().enumerate() {
            let Some(check) = round.checks.iter().find(|check| check.name == name) else { continue };
            match &check.outcome {
                Ok(_) => exercised += usize::from(!check.is_not_exercised()),
                Err(violation) => violations.push(format!("round {}: {violation}", index + 1)),
            }
        }

        if !violations.is_empty() {
            return Err(violations.join("\n"));
        }
        if exercised == 0 && self.required.contains(&name) {
            return Err("no round exercised it".to_owned());
        }

        Ok(if exercised == 0 { NOT_EXERCISED.to_owned() } else { format!("exercised in {exercised} rounds") })
    }

    /// Whether all checks pass.
    pub fn passed(&self) -> bool {
        self.checks().iter().all(|check| check.outcome.is_ok())
    }

    fn headline(&self, checks: &[CheckResult]) -> String {
        let faults: usize = self.rounds.iter().map(|round| round.faults).sum();
        let requests: usize = self.rounds.iter().map(|round| round.requests).sum();
        let result = describe_checks(checks);
        let rounds = self.rounds.len();
        let minutes = self.end() as u64 / 60;
        format!("{result}; {rounds} rounds, {faults} faults, {requests} requests, {minutes} min")
    }

    /// The time of the last sample, in seconds.
    fn end(&self) -> f64 {
        self.samples.last().map_or(0.0, |sample| sample.at.as_secs_f64())
    }

    /// The summary for a terminal.
    pub fn summary(&self) -> String {
        let checks = self.checks();
        let lines = check_lines(&checks).join("\n");
        let headline = self.headline(&checks);
        format!("{lines}\n\nendurance: {headline}\nrerun:  {}", self.rerun_command)
    }

    /// Every measured amount, as tab-separated values.
    pub fn usage_table(&self) -> String {
        let mut text = "seconds\thost\tresource\tamount\n".to_owned();
        for sample in &self.samples {
            for (host, usage) in &sample.hosts {
                for (resource, amount) in &usage.amounts {
                    text += &format!("{}\t{host}\t{}\t{amount}\n", sample.at.as_secs(), resource.name());
                }
            }
        }
        text
    }

    /// One line per host, from zero to the largest amount.
    fn chart(&self, resource: Resource) -> String {
        let series = series(&self.samples, resource);
        let largest = series.values().flatten().map(|(_, amount)| *amount).max().unwrap_or(0).max(2);
        let x = |seconds: f64| LEFT + (RIGHT - LEFT) * seconds / self.end().max(1.0);
        let y = |amount: u64| BOTTOM - (BOTTOM - TOP) * amount as f64 / largest as f64;

        let mut body = format!(r#"<text x="{LEFT}" y="14" font-weight="600">{}</text>"#, resource.name());
        for amount in [0, largest / 2, largest] {
            let at = y(amount);
            let label = resource.format(amount);
            body += &format!(r#"<line class="grid" x1="{LEFT}" x2="{RIGHT}" y1="{at:.1}" y2="{at:.1}"/>"#);
            body += &format!(r#"<text class="label" x="{}" y="{:.1}">{label}</text>"#, LEFT - 8.0, at + 4.0);
        }

        for seconds in [0.0, 0.25, 0.5, 0.75, 1.0].map(|share| share * self.end()) {
            let at = x(seconds);
            let minutes = seconds / 60.0;
            body += &format!(r#"<text class="tick" x="{at:.1}" y="{}">{minutes:.0} min</text>"#, BOTTOM + 16.0);
        }

        for (host, values) in &series {
            let points: Vec<String> =
                values.iter().map(|(at, amount)| format!("{:.1},{:.1}", x(at.as_secs_f64()), y(*amount))).collect();
            let width = if self.spared.contains(host) { 2.5 } else { 1.0 };
            body += &format!(
                r#"<polyline fill="none" stroke="{}" stroke-width="{width}" points="{}"><title>{}</title></polyline>"#,
                host_colour(host),
                points.join(" "),
                escape(host)
            );
        }

        format!("<svg viewBox=\"0 0 600 180\" width=\"600\" height=\"180\">{body}</svg>\n")
    }

    fn round_rows(&self) -> String {
        let row = |(index, round): (usize, &RoundResult)| {
            let class = if round.checks.iter().all(|check| check.outcome.is_ok()) { "ok" } else { "no" };
            format!(
                "<tr><td><a href=\"{}\">round {}</a></td><td class={class}>{}</td><td class=n>{}</td><td class=n>{}</td></tr>\n",
                escape(&round.report),
                index + 1,
                describe_checks(&round.checks),
                round.faults,
                round.requests
            )
        };
        self.rounds.iter().enumerate().map(row).collect()
    }

    /// The HTML page. It links to the reports of the rounds.
    pub fn page(&self) -> String {
        let checks = self.checks();
        let hosts = self.samples.first().into_iter().flat_map(|sample| sample.hosts.keys());
        let colours: Vec<(&str, &str)> = hosts.map(|host| (host_colour(host), host.as_str())).collect();

        format!(
            "<!doctype html>\n<html lang=en><meta charset=utf-8><meta name=viewport content=\"width=device-width\">\
             <title>chaos: endurance</title><style>{STYLE}{CHART_STYLE}</style>\n<h1 class={class}>{headline}</h1>\n\
             <p class=sub>Rerun: <code>{rerun}</code></p>\n<h2>Resource usage</h2>\
             <p class=sub>Measured between rounds, while no workload exists. The checks compare the medians of the \
             first and the last quarter, without the first round.</p>\n{legend}<div class=chart>{charts}</div>\n\
             <h2>Invariants</h2><table><tr><th>result<th>invariant<th>evidence or violation</tr>\n{check_rows}</table>\n\
             <h2>Rounds</h2><table><tr><th>report<th>result<th class=n>faults<th class=n>requests</tr>\n\
             {rounds}</table></html>\n",
            class = if checks.iter().all(|check| check.outcome.is_ok()) { "ok" } else { "no" },
            headline = escape(&self.headline(&checks)),
            rerun = escape(&self.rerun_command),
            legend = legend_line("Hosts", &colours, "; thick lines: never restarted"),
            charts = Resource::ALL.map(|resource| self.chart(resource)).concat(),
            check_rows = check_rows(&checks),
            rounds = self.round_rows(),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::usage::HostUsage;
    use std::time::Duration;

    /// A run with one round per outcome, all of one invariant.
    fn report(outcomes: &[Result<&str, &str>]) -> EnduranceReport {
        let round = |outcome: &Result<&str, &str>| RoundResult {
            report: "round-001/report.html".to_owned(),
            checks: vec![CheckResult {
                name: "safe".to_owned(),
                outcome: outcome.map(str::to_owned).map_err(str::to_owned),
            }],
            ..RoundResult::default()
        };

        let sample = |(seconds, threads): (u64, u64)| {
            let usage = HostUsage { amounts: [(Resource::Threads, threads)].into(), ..HostUsage::default() };
            UsageSample { at: Duration::from_secs(seconds), hosts: [("m1".to_owned(), usage)].into() }
        };

        EnduranceReport {
            spared: vec!["m1"],
            rounds: outcomes.iter().map(round).collect(),
            samples: [(0, 10), (600, 20)].map(sample).into(),
            ..EnduranceReport::default()
        }
    }

    #[test]
    fn violation_in_one_round_fails_the_run() {
        let broken = report(&[Ok("fine"), Err("a < b"), Ok("fine")]);
        assert!(!broken.passed() && broken.summary().contains("BROKEN  safe: round 2: a < b"));
        assert!(broken.page().contains("round 2: a &lt; b"));
    }

    #[test]
    fn invariant_holds_only_if_a_round_exercised_it() {
        let once = report(&[Ok(NOT_EXERCISED), Ok("fine")]);
        assert!(once.passed() && once.summary().contains("holds   safe (exercised in 1 rounds)"));
        assert!(report(&[Ok(NOT_EXERCISED)]).summary().contains("NO DATA safe"));
        assert!(!EnduranceReport { required: vec!["safe"], ..report(&[Ok(NOT_EXERCISED)]) }.passed());
    }

    #[test]
    fn run_that_ended_with_an_error_fails() {
        assert!(!EnduranceReport { error: Some("timed out".to_owned()), ..report(&[Ok("fine")]) }.passed());
    }

    #[test]
    fn samples_are_charted_and_listed() {
        let report = report(&[Ok("fine")]);
        let page = report.page();
        assert!(page.contains(r#"points="80.0,86.0 570.0,26.0""#) && !page.contains("NaN"), "{page}");
        assert!(page.contains(r#"href="round-001/report.html""#));
        assert!(report.usage_table().ends_with("0\tm1\tthreads\t10\n600\tm1\tthreads\t20\n"));
    }
}
