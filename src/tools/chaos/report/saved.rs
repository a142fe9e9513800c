//! The run summary saved next to the report, for aggregating many runs: check results, recovery times and counts.

use super::model::{ReportModel, RequestCounts};
use crate::record::{FaultSpan, Stream};
use serde::{Deserialize, Serialize};
use std::time::Duration;

pub const RECORD_FILE: &str = "record.json";

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SavedRun {
    pub scenario: String,
    /// The seed from which the schedule was generated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seed: Option<u64>,
    /// Duration of the schedule.
    pub minutes: f64,
    /// The command that repeats the run.
    pub again: String,
    /// One result per invariant.
    pub verdicts: Vec<SavedCheck>,
    pub recoveries: Vec<SavedTimes>,
    pub requests: Vec<SavedRequests>,
    /// Number of injected faults.
    pub faults: usize,
    /// Faults that killed a leader.
    pub leader_kills: usize,
    /// Faults of any kind that hit a leader.
    pub leader_hits: usize,
    /// Faults that took a whole node down or off the network.
    pub node_losses: usize,
}

/// The result of one invariant check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedCheck {
    pub name: String,
    pub holds: bool,
    /// The evidence, or the violation.
    pub basis: String,
}

/// Samples of one recovery measurement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedTimes {
    /// The measurement's name.
    pub what: String,
    /// Durations in microseconds.
    pub micros: Vec<u64>,
}

/// Request counts of one stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedRequests {
    pub stream: String,
    /// Total requests.
    pub all: usize,
    /// Failures excused by a fault.
    pub excused: usize,
    /// Unexcused failures.
    pub failed: usize,
}

fn micros(time: &Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

impl SavedRun {
    pub fn from_model(model: &ReportModel<'_>) -> Self {
        let verdict = |item: &crate::measure::CheckResult| {
            let (Ok(basis) | Err(basis)) = &item.outcome;
            SavedCheck { name: item.name.clone(), holds: item.outcome.is_ok(), basis: basis.clone() }
        };

        let times = |item: &super::Recovery| SavedTimes {
            what: item.name.clone(),
            micros: item.times.iter().map(micros).collect(),
        };

        let requests = |stream: Stream| {
            let RequestCounts { all, excused, failed } = model.counts(stream);
            SavedRequests { stream: stream.name().to_owned(), all, excused, failed }
        };

        let injected = || model.record.faults.iter().filter(|span| span.skipped.is_none() && span.error.is_none());
        let count = |counts: fn(&&FaultSpan) -> bool| injected().filter(counts).count();
        let lost = |span: &&FaultSpan| {
            let is_host_loss = ["host-loss", "unplug", "power-cut"].contains(&span.kind.as_str());
            is_host_loss && span.targets.iter().any(|host| host.starts_with('n'))
        };

        Self {
            scenario: model.schedule.scenario.clone(),
            seed: model.schedule.seed,
            minutes: model.schedule.seconds as f64 / 60.0,
            again: model.rerun_command.clone(),
            verdicts: model.checks.iter().map(verdict).collect(),
            recoveries: model.recoveries.iter().map(times).collect(),
            requests: Stream::ALL.into_iter().map(requests).collect(),
            faults: injected().count(),
            leader_kills: count(|span| span.hit_leader && span.kind == "kill"),
            leader_hits: count(|span| span.hit_leader),
            node_losses: count(lost),
        }
    }

    /// Whether all invariants hold.
    pub fn passed(&self) -> bool {
        self.verdicts.iter().all(|item| item.holds)
    }
}
