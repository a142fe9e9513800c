//! No false all-clear: whenever a host has been dead, cut off or out of disk, the quorum lost, or a workload without
//! ready pods for 15 s, neither `raftsman status` nor the list that the dashboard reads says that all is well. Both are
//! clear again after it heals.
//!
//! An error, or a state called unknown, is no all-clear. So a busy machine can cost samples, but fails none.

use super::{Check, NOT_EXERCISED};
use crate::record::{FaultSpan, KnownOutage, OutageKind, RunRecord, StatusSample};
use std::time::Duration;

pub(crate) const DETECTION_TIME: Duration = Duration::from_secs(15);

/// A master that runs has seen a change of a workload within this time.
const PROPAGATION_TIME: Duration = Duration::from_secs(2);

/// One invariant for each kind, because no single run has them all.
pub(super) struct NoFalseAllClear(pub OutageKind);

pub(super) struct ClearAfterHealing;

/// The other faults that were active at some time from the outage's start to `until`.
fn concurrent<'a>(
    record: &'a RunRecord,
    outage: &'a KnownOutage,
    until: Duration,
) -> impl Iterator<Item = &'a FaultSpan> {
    let others =
        record.faults.iter().enumerate().filter(|(index, _)| Some(*index) != outage.fault).map(|(_, span)| span);

    others.filter(move |span| span.skipped.is_none() && span.started <= until && outage.from <= span.recovered_at())
}

/// From when every master can have known of the outage. One that a fault held up as a workload failed learns of it later.
fn known_from(record: &RunRecord, outage: &KnownOutage) -> Duration {
    if outage.kind != OutageKind::UnreadyWorkload {
        return outage.from;
    }

    let early_faults = concurrent(record, outage, outage.from + PROPAGATION_TIME);
    let on_masters =
        early_faults.filter(|span| span.targets.is_empty() || span.targets.iter().any(|host| host.starts_with('m')));
    on_masters.map(FaultSpan::recovered_at).fold(outage.from, Duration::max)
}

/// Whether the outage had certainly lasted long enough, and did so throughout the sample.
fn applies(record: &RunRecord, outage: &KnownOutage, sample: &StatusSample) -> bool {
    // Healing another fault of the same host may have started it.
    let is_interfered = concurrent(record, outage, sample.ended).any(|span| span.targets.contains(&outage.subject));

    let due = known_from(record, outage).saturating_add(DETECTION_TIME + record.slack);
    due <= sample.at && sample.ended <= outage.until && !is_interfered
}

/// Another problem must not hide a missed one, so the host or the workload must be named.
fn is_false_all_clear(outage: &KnownOutage, sample: &StatusSample) -> bool {
    let misses_subject = sample.is_current && !sample.subjects.contains(&outage.subject);

    match outage.kind {
        OutageKind::UnreadyWorkload => misses_subject,
        OutageKind::LostQuorum => sample.is_cluster_clear || sample.is_current,
        _ => sample.is_cluster_clear || misses_subject,
    }
}

impl Check for NoFalseAllClear {
    fn name(&self) -> &'static str {
        match self.0 {
            OutageKind::DeadHost => "no all-clear after a host has been dead for 15 s",
            OutageKind::CutOffHost => "no all-clear after a host has been cut off for 15 s",
            OutageKind::FullDisk => "no all-clear after a host has been out of disk for 15 s",
            OutageKind::LostQuorum => "no all-clear after the quorum has been lost for 15 s",
            OutageKind::UnreadyWorkload => "no all-clear after a workload has had no ready pod for 15 s",
        }
    }

    fn check(&self, record: &RunRecord) -> Result<String, String> {
        let mut count = 0;

        for outage in record.known_outages.iter().filter(|outage| outage.kind == self.0) {
            for sample in record.status_samples.iter().filter(|sample| applies(record, outage, sample)) {
                if is_false_all_clear(outage, sample) {
                    let StatusSample { source, at, detail, .. } = sample;
                    let seconds = (*at - outage.from).as_secs();
                    return Err(format!(
                        "{source} missed {:?} at {:.1} s, after {seconds} s: {detail}",
                        outage.subject,
                        at.as_secs_f64()
                    ));
                }
                count += 1;
            }
        }

        Ok(if count == 0 { NOT_EXERCISED.to_owned() } else { format!("{count} samples") })
    }
}

impl Check for ClearAfterHealing {
    fn name(&self) -> &'static str {
        "status and the list of problems are clear after healing"
    }

    /// A workload may still be listed for another reason: a container that was killed twice counts as crashing for a while.
    fn check(&self, record: &RunRecord) -> Result<String, String> {
        let is_clear = |sample: &&StatusSample| sample.is_cluster_clear && sample.unready_workloads.is_empty();

        match record.final_status.iter().find(|sample| !is_clear(sample)) {
            Some(StatusSample { source, detail, .. }) => Err(format!("{source} is not clear: {detail}")),
            None if record.final_status.is_empty() => Ok(NOT_EXERCISED.to_owned()),
            None => Ok(format!("{} sources", record.final_status.len())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(at: u64, subjects: &[&str]) -> StatusSample {
        StatusSample {
            at: Duration::from_secs(at),
            ended: Duration::from_secs(at + 1),
            is_current: true,
            is_cluster_clear: subjects.is_empty(),
            subjects: subjects.iter().map(|subject| (*subject).to_owned()).collect(),
            ..StatusSample::default()
        }
    }

    /// For an outage of n1 from 10 s to 40 s.
    fn check(kind: OutageKind, sample: StatusSample) -> Result<String, String> {
        let [from, until] = [10, 40].map(Duration::from_secs);
        let outage = KnownOutage { kind, subject: "n1".to_owned(), fault: None, from, until };

        NoFalseAllClear(kind).check(&RunRecord {
            known_outages: vec![outage],
            status_samples: vec![sample],
            ..RunRecord::default()
        })
    }

    #[test]
    fn an_all_clear_counts_from_15_seconds_until_healing_begins() {
        use OutageKind::{CutOffHost, DeadHost, FullDisk, LostQuorum, UnreadyWorkload};

        for kind in [DeadHost, CutOffHost, FullDisk, LostQuorum, UnreadyWorkload] {
            assert!(check(kind, sample(25, &[])).is_err() && check(kind, sample(25, &["m2"])).is_err(), "{kind:?}");
            assert_eq!(check(kind, sample(25, &["n1"])).is_ok(), kind != LostQuorum);
            assert_eq!(check(kind, StatusSample { is_current: false, ..sample(25, &["m2"]) }).unwrap(), "1 samples");

            for outside in [24, 40] {
                assert_eq!(check(kind, sample(outside, &[])).unwrap(), NOT_EXERCISED);
            }
        }
    }

    #[test]
    fn a_problem_must_not_outlast_its_cause() {
        let check = |last| ClearAfterHealing.check(&RunRecord { final_status: vec![last], ..RunRecord::default() });

        assert!(check(sample(90, &[])).is_ok() && check(sample(90, &["n1"])).is_err());
        assert!(check(StatusSample { unready_workloads: ["db".to_owned()].into(), ..sample(90, &[]) }).is_err());
    }
}
