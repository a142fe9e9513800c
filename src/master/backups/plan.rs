//! Decides when a backup is due and which old files to delete.

use super::name::{BackupFile, BackupNames};
use jiff::Timestamp;
use std::time::Duration;

/// An older partial file is considered abandoned.
const PARTIAL_FILE_TTL: Duration = Duration::from_secs(24 * 3600);

/// The backup interval and retention.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Policy {
    pub(super) interval: Duration,
    /// The number of backups to keep.
    pub(super) keep: usize,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Plan {
    /// The name of the backup to write now, if one is due.
    pub(super) write: Option<String>,
    /// Files to delete. Retention does not count the backup that is yet to be written.
    pub(super) delete: Vec<String>,
    /// Time until the next backup is due.
    pub(super) wait: Duration,
}

/// Plans for a directory that holds these files.
pub(super) fn plan(names: &BackupNames, files: &[String], now: Timestamp, policy: Policy) -> Plan {
    let age = |time: Timestamp| Duration::try_from(now.duration_since(time)).ok();
    let mut complete = Vec::new();
    let mut delete = Vec::new();
    for file in files {
        match names.parse(file) {
            Some(BackupFile::Complete(time)) => complete.push((age(time), file)),
            Some(BackupFile::Partial(time)) if age(time).is_some_and(|age| age >= PARTIAL_FILE_TTL) => {
                delete.push(file.clone())
            }
            Some(BackupFile::Partial(_)) | None => {}
        }
    }
    // A future timestamp means the clock was wrong. Such a file does not affect the schedule and is deleted first.
    complete.sort_by_key(|(age, _)| age.unwrap_or(Duration::MAX));
    delete.extend(complete.iter().skip(policy.keep).map(|(_, file)| (*file).clone()));
    let newest = complete.first().and_then(|(age, _)| *age);
    let wait = newest.map_or(Duration::ZERO, |age| policy.interval.saturating_sub(age));
    let write = wait.is_zero().then(|| names.at(now));
    Plan { write, delete, wait }
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLICY: Policy = Policy { interval: Duration::from_secs(3600), keep: 2 };

    fn at(text: &str) -> Timestamp {
        format!("2026-05-01T{text}Z").parse().unwrap()
    }

    fn planned(files: &[&str], now: &str) -> Plan {
        let files: Vec<String> = files.iter().map(|file| (*file).to_owned()).collect();
        plan(&BackupNames::new("c"), &files, at(now), POLICY)
    }

    fn named(time: &str) -> String {
        BackupNames::new("c").at(at(time))
    }

    #[test]
    fn first_backup_is_due_at_once_and_the_next_after_the_interval() {
        assert_eq!(planned(&[], "10:00:00").write, Some(named("10:00:00")));
        let first = named("10:00:00");
        let early = planned(&[&first], "10:59:00");
        assert_eq!(early, Plan { write: None, delete: Vec::new(), wait: Duration::from_secs(60) });
        assert_eq!(planned(&[&first], "11:00:00").write, Some(named("11:00:00")));
        assert_eq!(planned(&[&first], "23:00:00").write, Some(named("23:00:00")));
    }

    #[test]
    fn retention_deletes_the_oldest_and_ignores_foreign_files() {
        let files = [named("07:00:00"), named("08:00:00"), named("09:00:00"), named("10:00:00")];
        let mut all: Vec<&str> = files.iter().map(String::as_str).collect();
        all.extend(["raftsman-c-by-hand.backup", "raftsman-other-20200101T000000Z.backup", "passphrase"]);
        all.reverse();
        let plan = planned(&all, "10:30:00");
        assert_eq!((plan.write, plan.delete), (None, vec![named("08:00:00"), named("07:00:00")]));
        // A due backup displaces no old one until it has been written.
        assert_eq!(planned(&[&files[0], &files[1]], "10:30:00").delete, Vec::<String>::new());
    }

    #[test]
    fn future_timestamp_neither_delays_nor_displaces_backups() {
        let (ahead, last) = (named("23:00:00"), named("09:30:00"));
        assert_eq!(planned(&[&ahead], "10:00:00").write, Some(named("10:00:00")));
        let plan = planned(&[&ahead, &last, &named("09:00:00")], "10:00:00");
        assert_eq!((plan.write, plan.delete), (None, vec![ahead]));
    }

    #[test]
    fn deletes_abandoned_partial_files() {
        let part = format!("{}.77.part", BackupNames::new("c").at("2026-04-29T10:00:00Z".parse().unwrap()));
        let fresh = format!("{}.78.part", named("09:59:00"));
        assert_eq!(planned(&[&part, &fresh, &named("09:59:30")], "10:00:00").delete, vec![part]);
    }
}
