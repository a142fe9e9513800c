//! An application's outages with their explanations, for the terminal and the HTML report.

use super::chart::escape;
use serde::Serialize;
use std::time::Duration;

/// A period in which a probe failed.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Outage {
    pub probe: String,
    pub start_seconds: f64,
    pub seconds: f64,
    /// The error of the first failed request.
    pub error: String,
    /// The faults in whose windows it lies, with what they hit. Without any, it is unexplained.
    pub faults: Vec<String>,
    /// Consecutive parts of the outage.
    pub phases: Vec<Phase>,
    pub causes: Vec<Cause>,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Phase {
    pub name: &'static str,
    pub seconds: f64,
}

/// A weakness of a workload that a fault hit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Cause {
    pub id: &'static str,
    pub finding: String,
    pub advice: &'static str,
}

impl Outage {
    pub fn end_seconds(&self) -> f64 {
        self.start_seconds + self.seconds
    }

    pub fn contains(&self, at: Duration) -> bool {
        (self.start_seconds..self.end_seconds()).contains(&at.as_secs_f64())
    }

    fn title(&self) -> String {
        format!("Outage of {:.1} s at {:.1} s: {}", self.seconds, self.start_seconds, self.probe)
    }

    fn rows(&self) -> Vec<(&'static str, String)> {
        let mut rows = vec![("error", self.error.clone())];
        if self.faults.is_empty() {
            rows.push(("fault", "unexplained: the outage began outside every fault's window".to_owned()));
            return rows;
        }

        rows.extend(self.faults.iter().map(|fault| ("fault", fault.clone())));
        let phases: Vec<String> =
            self.phases.iter().map(|phase| format!("{} {:.1} s", phase.name, phase.seconds)).collect();
        rows.push(("time", phases.join(", ")));

        for cause in &self.causes {
            rows.push(("cause", cause.finding.clone()));
            rows.push(("change", cause.advice.to_owned()));
        }
        if self.causes.is_empty() {
            let advice =
                "none that the cluster can see; check the application's timeouts, retries and cached addresses";
            rows.push(("cause", advice.to_owned()));
        }
        rows
    }

    pub(super) fn lines(&self) -> Vec<String> {
        let mut lines = vec![String::new(), self.title()];
        lines.extend(self.rows().iter().map(|(label, text)| format!("  {label:<7} {text}")));
        lines
    }

    pub(super) fn html(&self) -> String {
        let row = |(label, text): (&str, String)| format!("<tr><th class=s>{label}<td>{}</tr>\n", escape(&text));
        let rows: String = self.rows().into_iter().map(row).collect();
        format!("<h2>{}</h2><table>{rows}</table>\n", escape(&self.title()))
    }
}
