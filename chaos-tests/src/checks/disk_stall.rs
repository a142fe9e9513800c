//! A short stall of one master's disk costs at most one election.

use super::{CheckResult, NOT_EXERCISED};
use crate::record::{FaultSpan, RunRecord};
use crate::schedule::SHORT_STALL_SCENARIOS;
use std::collections::BTreeMap;
use std::time::Duration;

pub(crate) const DISK_STALL_INVARIANT: &str = "a stall of one master's disk for up to 5 s costs at most one election";
/// A fault may still cause an election this long after its hosts have recovered.
const SETTLE_PERIOD: Duration = Duration::from_secs(5);

fn settled_at(span: &FaultSpan) -> Duration {
    span.recovered_at().saturating_add(SETTLE_PERIOD)
}

fn is_stall(span: &FaultSpan) -> bool {
    span.kind == "hung-disk" && span.impact.api && span.error.is_none()
}

/// Whether no other fault may have caused an election during the stall.
fn is_isolated(record: &RunRecord, stall: &FaultSpan) -> bool {
    let others = record.faults.iter().filter(|other| !std::ptr::eq(*other, stall) && other.skipped.is_none());
    !others
        .filter(|other| other.impact.api || other.kind == "transfer")
        .any(|other| other.started <= settled_at(stall) && stall.started <= settled_at(other))
}

/// When each term with a leader was first reported, except for the term that began before the run. Reports are not in
/// the order of their terms, because a stalled master responds late.
fn election_times(record: &RunRecord) -> Vec<Duration> {
    let mut terms: BTreeMap<u64, Duration> = BTreeMap::new();
    for sample in record.leader_samples.iter().filter(|sample| sample.leader.is_some()) {
        let first = terms.entry(sample.term).or_insert(sample.at);
        *first = sample.at.min(*first);
    }
    terms.into_values().skip(1).collect()
}

fn count_elections(record: &RunRecord) -> Result<String, String> {
    let times = election_times(record);
    let mut stalls = 0;
    let mut total = 0;
    for stall in record.faults.iter().filter(|span| is_stall(span) && is_isolated(record, span)) {
        let during = stall.started..=settled_at(stall);
        let elections = times.iter().filter(|at| during.contains(*at)).count();
        if elections > 1 {
            return Err(format!("{}, {:.1} s: {elections} elections", stall.description, stall.started.as_secs_f64()));
        }

        stalls += 1;
        total += elections;
    }

    Ok(if stalls == 0 { NOT_EXERCISED.to_owned() } else { format!("{stalls} stalls, {total} elections") })
}

/// Checks a run of one of the scenarios whose stalls last at most five seconds. `None` for other runs.
pub(crate) fn check_disk_stalls(scenario: &str, record: &RunRecord) -> Option<CheckResult> {
    let check = || CheckResult { name: DISK_STALL_INVARIANT.to_owned(), outcome: count_elections(record) };
    SHORT_STALL_SCENARIOS.contains(&scenario).then(check)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{FaultImpact, LeaderSample};

    fn fault(kind: &str, from: u64, until: u64) -> FaultSpan {
        let started = Duration::from_secs(from);
        let healed = Some(Duration::from_secs(until));
        let description = kind.to_owned();
        let kind = kind.to_owned();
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
        count_elections(&RunRecord {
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
    fn overlapped_stalls_and_other_scenarios_are_not_checked() {
        let overlapped = |kind| vec![fault("hung-disk", 20, 24), fault(kind, 25, 26)];
        for faults in [overlapped("kill"), overlapped("transfer")] {
            assert_eq!(check(faults, &[0, 22, 26]), Ok(NOT_EXERCISED.to_owned()));
        }
        let is_checked = |scenario| check_disk_stalls(scenario, &RunRecord::default()).is_some();
        assert_eq!(["endurance", "disk-stalls", "mixed", "disks"].map(is_checked), [true, true, false, false]);
    }

    #[test]
    fn late_response_of_the_stalled_master_hides_no_election() {
        let sample = |(second, term): (u64, u64)| LeaderSample {
            at: Duration::from_secs(second),
            reporter: "m1".to_owned(),
            leader: Some("m2".to_owned()),
            term,
        };
        let leader_samples = [(0, 1), (21, 3), (22, 2), (23, 3)].map(sample).into();
        let record = RunRecord { faults: vec![fault("hung-disk", 20, 24)], leader_samples, ..RunRecord::default() };
        assert!(count_elections(&record).is_err());
    }
}
