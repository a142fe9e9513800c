//! The invariants of the replicated volume, the backups and the tenants that only endurance runs have in their load.
//!
//! Such a run cuts the power of no node, breaks no node's disk and restores no master. So no fault excuses lost data, and
//! all work must complete once the faults are healed. A fault excuses only a scheduled backup, which is not repeated.

use super::fault_windows::POD_SETTLE_PERIOD;
use super::{CheckResult, NOT_EXERCISED};
use crate::record::RunRecord;
use anyhow::Result;
use std::collections::BTreeMap;
use std::time::Duration;

/// A run fails unless some round exercises each.
pub(crate) const ENDURANCE_INVARIANTS: [&str; 5] = [
    "a replicated volume keeps every acknowledged write",
    "a replicated volume is healthy again after healing",
    "backups keep their schedule, and succeed unless a fault disturbs them",
    "the last backup verifies, and restores every write from before it",
    "each tenant is served, confined and deleted",
];

pub(crate) const BACKUP_INTERVAL: Duration = Duration::from_secs(120);
/// Much longer than the faults of an endurance run leave the cluster without a leader.
const MAX_BACKUP_DELAY: Duration = Duration::from_secs(60);

/// What those workloads have observed in one round. `None` stands for a step that did not run.
#[derive(Default)]
pub(crate) struct EnduranceRecord {
    /// The number of acknowledged writes, once all blocks have been read back.
    pub volume_writes: Option<Result<u64>>,
    pub volume_health: Option<Result<()>>,
    /// By ID, and so in the order of their requests.
    pub backups: BTreeMap<String, BackupRun>,
    /// From the request of the last backup before the round to the round's start.
    pub previous_backup_age: Duration,
    /// The ID of the backup that was requested after the recovery from all faults.
    pub last_backup: Option<String>,
    pub restore: Option<Result<()>>,
    pub tenants: Vec<Result<()>>,
}

/// One backup of volumes. Times are since the start of the round.
pub(crate) struct BackupRun {
    pub requested: Duration,
    pub finished: Option<Duration>,
    /// Why it has no good copy of the replicated volume.
    pub defect: Option<String>,
}

pub(crate) fn check_endurance(run: &RunRecord, record: &EnduranceRecord) -> Vec<CheckResult> {
    let writes = record.volume_writes.as_ref().filter(|writes| !matches!(writes, Ok(0)));
    let tenants = record.tenants.iter().find(|tenant| tenant.is_err()).or(record.tenants.first());

    let outcomes = [
        judge(writes, |count| format!("{count} writes")),
        judge(record.volume_health.as_ref(), |()| "three healthy copies".to_owned()),
        check_backups(run, record),
        judge(record.restore.as_ref(), |()| "all blocks compared".to_owned()),
        judge(tenants, |()| format!("{} tenants", record.tenants.len())),
    ];

    let results = ENDURANCE_INVARIANTS.into_iter().zip(outcomes);
    results.map(|(name, outcome)| CheckResult { name: name.to_owned(), outcome }).collect()
}

fn judge<T>(observed: Option<&Result<T>>, evidence: impl FnOnce(&T) -> String) -> Result<String, String> {
    match observed {
        None => Ok(NOT_EXERCISED.to_owned()),
        Some(Ok(value)) => Ok(evidence(value)),
        Some(Err(error)) => Err(format!("{error:#}")),
    }
}

/// Whether a fault was active in this period, or so shortly before it that the volume's pod may still have been moving.
fn is_disturbed(run: &RunRecord, from: Duration, until: Duration) -> bool {
    let mut faults = run.faults.iter().filter(|span| span.skipped.is_none());

    faults.any(|span| span.started <= until && from <= span.recovered_at().saturating_add(POD_SETTLE_PERIOD))
}

fn check_backups(run: &RunRecord, record: &EnduranceRecord) -> Result<String, String> {
    // A short round ends within one interval, so its own last backup would hide a schedule that has stopped.
    let mut due = BACKUP_INTERVAL.saturating_sub(record.previous_backup_age);
    let mut undisturbed = 0;
    let mut excused = 0;

    for (id, backup) in &record.backups {
        let subject = format!("backup {id} at {} s", backup.requested.as_secs());
        if backup.requested > due + MAX_BACKUP_DELAY {
            return Err(format!("one was due by {} s, but the next is {subject}", due.as_secs()));
        }

        let Some(finished) = backup.finished else { return Err(format!("{subject} did not finish")) };
        due = finished.max(backup.requested + BACKUP_INTERVAL);

        let must_succeed = record.last_backup.as_ref() == Some(id) || !is_disturbed(run, backup.requested, finished);
        match &backup.defect {
            Some(defect) if must_succeed => return Err(format!("{subject}: {defect}")),
            Some(_) => excused += 1,
            None => undisturbed += usize::from(must_succeed),
        }
    }

    if undisturbed == 0 {
        return Ok(format!("{NOT_EXERCISED}: no backup was undisturbed"));
    }

    let count = record.backups.len();
    Ok(format!("{count} backups, {undisturbed} of them undisturbed; {excused} failed during faults"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::FaultSpan;
    use anyhow::anyhow;

    /// A backup that takes five seconds.
    fn backup(requested: u64, defect: Option<&str>) -> (String, BackupRun) {
        let run = BackupRun {
            requested: Duration::from_secs(requested),
            finished: Some(Duration::from_secs(requested + 5)),
            defect: defect.map(str::to_owned),
        };

        (format!("{requested:03}"), run)
    }

    fn with_backups<const N: usize>(backups: [(String, BackupRun); N]) -> EnduranceRecord {
        EnduranceRecord { backups: backups.into(), ..EnduranceRecord::default() }
    }

    /// A round with a fault from 50 s to 60 s.
    fn round(skipped: Option<String>) -> RunRecord {
        let [started, healed] = [50, 60].map(Duration::from_secs);
        let fault = FaultSpan { started, healed: Some(healed), skipped, ..FaultSpan::default() };

        RunRecord { faults: vec![fault], ..RunRecord::default() }
    }

    fn good_record() -> EnduranceRecord {
        EnduranceRecord {
            volume_writes: Some(Ok(9)),
            volume_health: Some(Ok(())),
            restore: Some(Ok(())),
            tenants: vec![Ok(())],
            ..with_backups([backup(100, None)])
        }
    }

    #[test]
    fn no_invariant_is_exercised_without_a_case() {
        let idle = EnduranceRecord { volume_writes: Some(Ok(0)), ..with_backups([backup(55, None)]) };

        for record in [EnduranceRecord::default(), idle] {
            assert!(check_endurance(&round(None), &record).iter().all(CheckResult::is_not_exercised));
        }
        for check in check_endurance(&round(None), &good_record()) {
            assert!(check.outcome.is_ok() && !check.is_not_exercised(), "{check:?}");
        }
    }

    #[test]
    fn each_failure_breaks_its_invariant_and_no_other() {
        let failures = [
            EnduranceRecord { volume_writes: Some(Err(anyhow!("block 3 is stale"))), ..good_record() },
            EnduranceRecord { volume_health: Some(Err(anyhow!("it is Degraded"))), ..good_record() },
            EnduranceRecord { backups: [backup(100, Some("missing"))].into(), ..good_record() },
            EnduranceRecord { restore: Some(Err(anyhow!("block 3 is stale"))), ..good_record() },
            EnduranceRecord { tenants: vec![Ok(()), Err(anyhow!("admitted")), Ok(())], ..good_record() },
        ];

        for (record, name) in failures.iter().zip(ENDURANCE_INVARIANTS) {
            let checks = check_endurance(&round(None), record);
            let broken: Vec<&str> =
                checks.iter().filter(|check| check.outcome.is_err()).map(|check| check.name.as_str()).collect();

            assert_eq!(broken, [name]);
        }
    }

    #[test]
    fn a_fault_excuses_only_a_scheduled_backup_that_it_overlaps() {
        let failed_at = |requested| with_backups([backup(requested, Some("missing"))]);
        let is_excused = |requested| check_backups(&round(None), &failed_at(requested)).is_ok();
        assert_eq!([44, 45, 75, 76].map(is_excused), [false, true, true, false]);

        assert!(check_backups(&round(Some("no target".to_owned())), &failed_at(55)).is_err());

        let last = EnduranceRecord { last_backup: Some("065".to_owned()), ..failed_at(65) };
        assert!(check_backups(&round(None), &last).is_err());
    }

    #[test]
    fn the_schedule_continues_from_before_the_round() {
        let is_on_time = |age| {
            let previous_backup_age = Duration::from_secs(age);
            let record = EnduranceRecord { previous_backup_age, ..with_backups([backup(90, None)]) };

            check_backups(&round(None), &record).is_ok()
        };

        assert_eq!([90, 91, 500].map(is_on_time), [true, false, false]);
    }

    #[test]
    fn no_fault_excuses_a_backup_that_is_overdue_or_never_ends() {
        let is_on_time = |next| check_backups(&round(None), &with_backups([backup(55, None), backup(next, None)]));
        assert!(is_on_time(235).is_ok() && is_on_time(236).is_err());
        assert!(check_backups(&round(None), &with_backups([backup(181, None)])).is_err());

        let (id, run) = backup(55, None);
        assert!(check_backups(&round(None), &with_backups([(id, BackupRun { finished: None, ..run })])).is_err());
    }
}
