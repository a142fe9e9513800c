//! Performance goals relative to etcd, and their evaluation.

use super::Ratios;
use serde::Serialize;
use std::fmt;
use std::str::FromStr;

/// The metric of a goal, as raftsman's value divided by etcd's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
enum Metric {
    /// Operations per second; the goal is a minimum.
    PerSecond,
    /// Median latency; the goal is a maximum.
    P50,
}

/// A target ratio, written as `write-64-leader=3` or `write-1-leader:p50=0.6`.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Goal {
    /// The workload's name.
    work: String,
    figure: Metric,
    ratio: f64,
}

pub(crate) const DEFAULT_GOALS: &str = "write-64-leader=3,write-256-leader=2.5,write-64-follower=2,write-1-leader:p50=0.6,read-64-leader=3,read-64-follower=3";

impl Goal {
    /// The name of the workload that the goal applies to.
    pub(crate) fn work(&self) -> &str {
        &self.work
    }
}

impl FromStr for Goal {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let invalid =
            || format!("invalid goal {text:?}: expected a form such as write-64-leader=3 or write-1-leader:p50=0.6");
        let (name, ratio) = text.split_once('=').ok_or_else(invalid)?;
        let ratio = ratio.parse().ok().filter(|ratio: &f64| ratio.is_finite() && *ratio > 0.0).ok_or_else(invalid)?;
        let (work, figure) = match name.split_once(':') {
            None => (name, Metric::PerSecond),
            Some((work, "p50")) => (work, Metric::P50),
            Some(_) => return Err(invalid()),
        };
        Ok(Self { work: work.to_owned(), figure, ratio })
    }
}

/// A goal and its measured ratio.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct GoalResult {
    #[serde(flatten)]
    goal: Goal,
    /// `None` if it was not measured.
    measured: Option<f64>,
}

impl GoalResult {
    /// Pairs each goal with its measured ratio.
    pub(crate) fn evaluate_all(goals: &[Goal], ratios: &[Ratios]) -> Vec<Self> {
        let evaluate = |goal: &Goal| {
            let compared = ratios.iter().find(|row| row.work.name() == goal.work);
            let measured = compared.map(|row| match goal.figure {
                Metric::PerSecond => row.per_second,
                Metric::P50 => row.p50,
            });
            // A ratio of 0 means that the divisor was 0.
            Self { goal: goal.clone(), measured: measured.filter(|ratio| *ratio > 0.0) }
        };
        goals.iter().map(evaluate).collect()
    }

    /// The margin as a fraction of the goal; negative if the goal was missed.
    fn margin(&self) -> Option<f64> {
        let excess = self.measured? / self.goal.ratio - 1.0;
        Some(match self.goal.figure {
            Metric::PerSecond => excess,
            Metric::P50 => -excess,
        })
    }
}

impl fmt::Display for GoalResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (figure, bound) = match self.goal.figure {
            Metric::PerSecond => ("per second", "at least"),
            Metric::P50 => ("p50", "at most"),
        };

        write!(f, "goal {}: {figure} {bound} {} times etcd's: ", self.goal.work, self.goal.ratio)?;
        match (self.measured, self.margin()) {
            (Some(measured), Some(margin)) => {
                let verdict = if margin >= 0.0 { "met" } else { "MISSED" };
                write!(f, "{measured:.2}, {verdict} by {:.0} %", margin.abs() * 100.0)
            }
            _ => f.write_str("not measured"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::Workload;

    fn goals(text: &str) -> Vec<Goal> {
        text.split(',').map(|goal| goal.parse().unwrap()).collect()
    }

    #[test]
    fn evaluates_goals_against_named_ratios() {
        let row = |clients: usize, per_second: f64, p50: f64| Ratios {
            work: Workload { operation: "write", clients, through: "leader" },
            per_second,
            p50,
            p99: 1.0,
            members_cpu: 1.0,
        };
        let ratios = [row(1, 2.0, 0.48), row(64, 2.7, 0.3), row(256, 2.5, 0.4)];
        let requested = goals(
            "write-64-leader=3,write-256-leader=2.5,write-1-leader:p50=0.6,write-64-leader:p50=0.2,read-64-leader=3",
        );

        let lines: Vec<String> =
            GoalResult::evaluate_all(&requested, &ratios).iter().map(ToString::to_string).collect();

        let suffixes =
            ["2.70, MISSED by 10 %", "2.50, met by 0 %", "0.48, met by 20 %", "0.30, MISSED by 50 %", "not measured"];
        assert_eq!(lines.len(), suffixes.len());
        for (line, suffix) in lines.iter().zip(suffixes) {
            assert!(line.ends_with(suffix), "{line}");
        }
        assert_eq!(lines[2], "goal write-1-leader: p50 at most 0.6 times etcd's: 0.48, met by 20 %");
    }

    #[test]
    fn rejects_invalid_goals() {
        assert_eq!(goals(DEFAULT_GOALS).len(), 6);
        for text in ["", "write-64-leader", "write-64-leader=x", "write-64-leader=-1", "write-1-leader:p99=1"] {
            assert!(text.parse::<Goal>().is_err(), "{text}");
        }
    }
}
