//! A short stall of one master's disk costs at most one election.

use super::{Check, NOT_EXERCISED, leader_terms};
use crate::record::{FaultSpan, RunRecord};
use std::time::Duration;

/// Five seconds, plus the time that healing takes.
const MAX_STALL: Duration = Duration::from_secs(6);
/// A fault may still cause an election this long after its hosts have recovered.
const SETTLE_PERIOD: Duration = Duration::from_secs(5);

pub(super) struct DiskStall;

fn settled_at(span: &FaultSpan) -> Duration {
    span.recovered_at().saturating_add(SETTLE_PERIOD)
}

fn is_short_stall(span: &FaultSpan) -> bool {
    let is_short = span.healed.is_some_and(|healed| healed.saturating_sub(span.injected) <= MAX_STALL);
    span.kind == "hung-disk" && span.impact.api && span.error.is_none() && is_short
}

/// Whether no other fault may have caused an election during the stall.
fn is_isolated(record: &RunRecord, stall: &FaultSpan) -> bool {
    let others = record.faults.iter().filter(|other| !std::ptr::eq(*other, stall) && other.skipped.is_none());
    !others
        .filter(|other| other.impact.api || other.kind == "transfer")
        .any(|other| other.started <= settled_at(stall) && stall.started <= settled_at(other))
}

impl Check for DiskStall {
    fn name(&self) -> &'static str {
        "a stall of one master's disk for up to 5 s costs at most one election"
    }

    fn check(&self, record: &RunRecord) -> Result<String, String> {
        let terms = leader_terms(record, Duration::MAX);
        let (mut stalls, mut total) = (0, 0);
        for stall in record.faults.iter().filter(|span| is_short_stall(span) && is_isolated(record, span)) {
            // The first term began before the run.
            let during = stall.started..=settled_at(stall);
            let elections = terms.iter().skip(1).filter(|term| during.contains(&term.from)).count();
            if elections > 1 {
                return Err(format!(
                    "{}, {:.1} s: {elections} elections",
                    stall.description,
                    stall.started.as_secs_f64()
                ));
            }
            (stalls, total) = (stalls + 1, total + elections);
        }
        Ok(if stalls == 0 { NOT_EXERCISED.to_owned() } else { format!("{stalls} stalls, {total} elections") })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{FaultImpact, LeaderSample};

    fn fault(kind: &str, from: u64, until: u64) -> FaultSpan {
        let (started, healed) = (Duration::from_secs(from), Some(Duration::from_secs(until)));
        let (kind, description) = (kind.to_owned(), kind.to_owned());
        let impact = FaultImpact::from_hosts(&["m1"]);
        FaultSpan { kind, description, started, injected: started, healed, impact, ..FaultSpan::default() }
    }

    /// Checks a run in which terms begin at these seconds.
    fn check(faults: Vec<FaultSpan>, terms: &[u64]) -> Result<String, String> {
        let sample = |second: &u64| LeaderSample {
            at: Duration::from_secs(*second),
            reporter: "m2".to_owned(),
            leader: Some("m2".to_owned()),
            term: *second,
        };
        DiskStall.check(&RunRecord {
            faults,
            leader_samples: terms.iter().map(sample).collect(),
            ..RunRecord::default()
        })
    }

    #[test]
    fn second_election_is_a_violation() {
        let stall = || vec![fault("hung-disk", 20, 24)];
        assert_eq!(check(stall(), &[0, 10, 22, 40]), Ok("1 stalls, 1 elections".to_owned()));
        assert_eq!(check(stall(), &[0, 22, 26]), Err("hung-disk, 20.0 s: 2 elections".to_owned()));
    }

    #[test]
    fn long_and_overlapped_stalls_are_not_checked() {
        let overlapped = |kind| vec![fault("hung-disk", 20, 24), fault(kind, 25, 26)];
        for faults in [vec![fault("hung-disk", 20, 32)], overlapped("kill"), overlapped("transfer")] {
            assert_eq!(check(faults, &[0, 22, 26]), Ok(NOT_EXERCISED.to_owned()));
        }
    }
}
