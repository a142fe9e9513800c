//! Decides whether concurrent faults explain why a fault could not be injected or healed.

use crate::record::{FaultSpan, RunRecord};
use std::time::Duration;

/// A fault may still disturb the masters for this long after it ends.
const SETTLE_PERIOD: Duration = Duration::from_secs(5);
/// The kinds of faults under which a host's file operations fail.
const DISK_ERROR_FAULTS: [&str; 4] = ["power-cut", "failed-disk", "read-only-disk", "full-disk"];

/// The faults other than `except` that are active now or were recently.
fn recent_faults(record: &RunRecord, except: usize, now: Duration) -> impl Iterator<Item = &FaultSpan> {
    let recent = move |span: &FaultSpan| span.recovered_at().saturating_add(SETTLE_PERIOD) >= now;
    let others = record.faults.iter().enumerate().filter(move |(at, _)| *at != except);
    others.map(|(_, span)| span).filter(move |span| span.started <= now && recent(span))
}

/// Those of the [`recent_faults`] that disturb the masters.
fn disturbances(record: &RunRecord, except: usize, now: Duration) -> impl Iterator<Item = &FaultSpan> {
    recent_faults(record, except, now).filter(|span| span.impact.api)
}

pub(crate) fn is_disturbed(record: &RunRecord, except: usize, now: Duration) -> bool {
    disturbances(record, except, now).next().is_some()
}

/// Whether another fault explains why healing fault `at` failed. Faults that are also failing to heal are ignored, so
/// that two of them cannot excuse each other.
pub(crate) fn explains_failed_heal(record: &RunRecord, at: usize, now: Duration) -> bool {
    disturbances(record, at, now).any(|span| span.error.is_none())
}

/// Whether another fault may have kept the hosts of fault `at` from responding since it started. A master's response
/// also depends on the other masters.
pub(crate) fn explains_no_response(record: &RunRecord, at: usize) -> bool {
    let Some(span) = record.faults.get(at) else { return false };

    let is_recent = |other: &FaultSpan| other.recovered_at().saturating_add(SETTLE_PERIOD) >= span.started;
    let affects_hosts =
        |other: &FaultSpan| !other.targets.is_disjoint(&span.targets) || (other.impact.api && span.impact.api);
    let mut others = record.faults.iter().filter(|other| !std::ptr::eq(*other, span) && other.skipped.is_none());

    others.any(|other| is_recent(other) && affects_hosts(other))
}

/// Whether fault `at` failed with an I/O error on a disk that another fault has broken. A command that changes a local
/// cluster's hosts updates the files of each.
pub(crate) fn explains_disk_error(record: &RunRecord, at: usize, now: Duration, error: &anyhow::Error) -> bool {
    let message = format!("{error:#}");
    let os_errors = || message.lines().filter(|line| line.contains("(os error "));
    let is_named = |host: &str| os_errors().any(|line| line.contains(&format!("/{host}/")));

    recent_faults(record, at, now)
        .filter(|span| span.skipped.is_none() && DISK_ERROR_FAULTS.contains(&span.kind.as_str()))
        .any(|span| span.targets.iter().any(|host| is_named(host)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::FaultImpact;

    #[test]
    fn ended_fault_disturbs_briefly_and_never_itself() {
        let impact = FaultImpact { api: true, ..FaultImpact::default() };
        let started = Duration::from_secs(10);
        let healed = Some(Duration::from_secs(20));
        let record = RunRecord {
            faults: vec![FaultSpan { started, healed, impact, ..FaultSpan::default() }],
            ..RunRecord::default()
        };
        let at = |except, second| is_disturbed(&record, except, Duration::from_secs(second));
        assert!(at(1, 15) && at(1, 24) && !at(1, 26) && !at(1, 9) && !at(0, 15));
    }

    #[test]
    fn only_a_recent_fault_that_affects_the_host_explains_no_response() {
        let fault = |host: &str, second: u64| FaultSpan {
            started: Duration::from_secs(second),
            healed: Some(Duration::from_secs(second + 5)),
            impact: FaultImpact::from_process(host),
            targets: [host.to_owned()].into(),
            ..FaultSpan::default()
        };
        let is_explained = |host: &str, other: FaultSpan| {
            explains_no_response(&RunRecord { faults: vec![other, fault(host, 30)], ..RunRecord::default() }, 1)
        };

        assert!(is_explained("n1", fault("n1", 28)));
        assert!(is_explained("m1", fault("m2", 28)));
        assert!(!is_explained("n1", fault("n1", 10)));
        assert!(!is_explained("n1", fault("m1", 28)));
        assert!(!is_explained("m1", fault("n1", 28)));
    }

    #[test]
    fn faults_that_fail_to_heal_do_not_excuse_each_other() {
        let active = |error: Option<&str>| FaultSpan {
            impact: FaultImpact { api: true, ..FaultImpact::default() },
            error: error.map(str::to_owned),
            ..FaultSpan::default()
        };
        let now = Duration::from_secs(100);
        let mut record =
            RunRecord { faults: vec![active(Some("no quorum")), active(Some("no quorum"))], ..RunRecord::default() };
        assert!(!explains_failed_heal(&record, 0, now) && !explains_failed_heal(&record, 1, now));
        record.faults.push(active(None));
        assert!(explains_failed_heal(&record, 0, now));
    }

    #[test]
    fn only_a_recent_fault_of_the_named_disk_explains_a_disk_error() {
        let error = anyhow::anyhow!("/var/lib/raftsman/chaos/n2/config.yaml: Input/output error (os error 5)");
        let is_explained = |kind: &str, host: &str, second| {
            let fault = FaultSpan {
                kind: kind.to_owned(),
                healed: Some(Duration::from_secs(20)),
                targets: [host.to_owned()].into(),
                ..FaultSpan::default()
            };
            let record = RunRecord { faults: vec![fault], ..RunRecord::default() };

            explains_disk_error(&record, 1, Duration::from_secs(second), &error)
        };

        assert!(is_explained("power-cut", "n2", 15) && is_explained("failed-disk", "n2", 15));
        assert!(!is_explained("power-cut", "n1", 15));
        assert!(!is_explained("power-cut", "n2", 30));
        assert!(!is_explained("kill", "n2", 15) && !is_explained("slow-disk", "n2", 15));
    }

    #[test]
    fn skipped_fault_or_corrupt_file_is_no_explained_disk_error() {
        let is_explained = |skipped: Option<&str>, cause: &str| {
            let fault = FaultSpan {
                kind: "power-cut".to_owned(),
                targets: ["n2".to_owned()].into(),
                skipped: skipped.map(str::to_owned),
                ..FaultSpan::default()
            };
            let record = RunRecord { faults: vec![fault], ..RunRecord::default() };
            let error = anyhow::anyhow!("/var/lib/raftsman/chaos/n2/pki/ca.crt: {cause}");

            explains_disk_error(&record, 1, Duration::ZERO, &error)
        };

        assert!(is_explained(None, "Input/output error (os error 5)"));
        assert!(!is_explained(Some("no target"), "Input/output error (os error 5)"));
        assert!(!is_explained(None, "no certificate was found"));
    }
}
