//! File names and object keys of scheduled backups. The name alone identifies a backup's cluster and age.

use crate::hashing::hex;
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use sha2::{Digest, Sha256};
use std::cmp::Reverse;
use std::time::Duration;

/// UTC to the second, so that names sort by age.
const TIME_FORMAT: &str = "%Y%m%dT%H%M%SZ";

const EXTENSION: &str = ".backup";

/// The names of one cluster's backups: `raftsman-CLUSTER-20260131T235959Z.backup`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupNames {
    prefix: String,
}

/// A file written by the schedule, with its start time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BackupFile {
    Complete(Timestamp),
    /// Left behind by a process that was killed while writing.
    Partial(Timestamp),
}

impl BackupNames {
    pub fn new(cluster: &str) -> Self {
        Self { prefix: format!("raftsman-{}-", sanitize(cluster)) }
    }

    /// The name of a backup started at `time`.
    pub fn at(&self, time: Timestamp) -> String {
        format!("{}{}{EXTENSION}", self.prefix, time.strftime(TIME_FORMAT))
    }

    /// Returns `None` unless this cluster's schedule wrote the file.
    pub fn parse(&self, name: &str) -> Option<BackupFile> {
        let (time, rest) = name.strip_prefix(&self.prefix)?.split_once(EXTENSION)?;
        let time = DateTime::strptime(TIME_FORMAT, time).ok()?.to_zoned(TimeZone::UTC).ok()?.timestamp();
        // Reject non-canonical spellings of the time.
        if self.at(time) != name[..name.len() - rest.len()] {
            return None;
        }

        // The backup writer names unfinished files `NAME.PID.part`.
        let pid = rest.strip_prefix('.').and_then(|rest| rest.strip_suffix(".part"));
        let is_partial = pid.is_some_and(|id| !id.is_empty() && id.bytes().all(|byte| byte.is_ascii_digit()));
        match rest {
            "" => Some(BackupFile::Complete(time)),
            _ => is_partial.then_some(BackupFile::Partial(time)),
        }
    }
}

fn sanitize(cluster: &str) -> String {
    cluster.chars().map(|c| if c.is_ascii_alphanumeric() || c == '-' { c } else { '_' }).collect()
}

/// The backups of one cluster in one epoch. In a bucket, each series has its own directory and retention, so neither a
/// cluster that was created again from the same configuration nor a restored copy deletes the original's backups.
#[derive(Debug, Clone, Copy)]
pub struct BackupSeries<'a> {
    pub cluster: &'a str,
    pub cluster_id: &'a str,
    /// Differs between two clusters with the same configuration, and survives a restore.
    pub uid: &'a str,
    pub epoch: u64,
}

impl BackupSeries<'_> {
    /// `CLUSTER-HASH/epoch-EPOCH/`.
    pub fn directory(&self) -> String {
        let hash = hex(&Sha256::digest(format!("{}\n{}", self.cluster_id, self.uid)));
        format!("{}-{}/epoch-{}/", sanitize(self.cluster), &hash[..12], self.epoch)
    }
}

/// A backup's cluster and time, parsed from its object key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UploadedBackup<'a> {
    /// The start of the key that all backups of the same cluster share, and no others.
    pub cluster_prefix: &'a str,
    pub time: Timestamp,
}

impl<'a> UploadedBackup<'a> {
    /// Returns `None` unless the key ends in the name of a scheduled backup. That may have been copied from a master's
    /// directory, and then has no series directory.
    pub fn parse(key: &'a str) -> Option<Self> {
        let (directory, name) = key.split_at(key.rfind('/').map_or(0, |slash| slash + 1));
        let (cluster, _) = name.strip_prefix("raftsman-")?.rsplit_once('-')?;
        let names = BackupNames::new(cluster);
        let BackupFile::Complete(time) = names.parse(name)? else { return None };
        let is_epoch = |rest: &str| rest.strip_suffix('/').is_some_and(|epoch| epoch.parse::<u64>().is_ok());
        let length = match directory.rsplit_once("/epoch-") {
            Some((cluster_directory, rest)) if is_epoch(rest) => cluster_directory.len() + 1,
            _ => directory.len() + names.prefix.len(),
        };
        Some(Self { cluster_prefix: &key[..length], time })
    }
}

/// A sort key that puts the newest backup first. One that is dated more than `skew` after `now` was written with a
/// wrong clock, and comes after all others.
pub fn newest_first(time: Timestamp, now: Timestamp, skew: Duration) -> (bool, Reverse<Timestamp>) {
    (Duration::try_from(time.duration_since(now)).is_ok_and(|ahead| ahead > skew), Reverse(time))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_identifies_the_cluster_across_epochs() {
        let time: Timestamp = "2026-01-31T23:59:59Z".parse().unwrap();
        let name = BackupNames::new("prod-eu").at(time);
        let first = BackupSeries { cluster: "prod-eu", cluster_id: "c-1", uid: "a", epoch: 0 };
        assert_eq!(first.directory(), "prod-eu-abe5e706ed35/epoch-0/");

        let series = [first, BackupSeries { epoch: 7, ..first }, BackupSeries { uid: "b", ..first }];
        let keys = series.map(|series| format!("x/{}{name}", series.directory()));

        let [original, restored, recreated] = keys.each_ref().map(|key| UploadedBackup::parse(key).unwrap());
        assert!(keys[0] != keys[1] && original == restored && original.time == time);
        assert_ne!(original.cluster_prefix, recreated.cluster_prefix);
        assert_eq!(keys[0], format!("{}epoch-0/{name}", original.cluster_prefix));

        assert_eq!(UploadedBackup::parse(&format!("x/{name}")).unwrap().cluster_prefix, "x/raftsman-prod-eu-");
        for other in ["", "x/", "x/all.backup", "raftsman-é-20260131T235959Z.backup", &format!("{name}.1.part")] {
            assert_eq!(UploadedBackup::parse(other), None, "{other}");
        }
    }

    #[test]
    fn name_identifies_cluster_and_time() {
        let names = BackupNames::new("prod.eu");
        let time: Timestamp = "2026-01-31T23:59:59Z".parse().unwrap();
        let name = names.at(time);

        assert_eq!(name, "raftsman-prod_eu-20260131T235959Z.backup");
        assert_eq!(names.parse(&name), Some(BackupFile::Complete(time)));
        assert_eq!(names.parse(&format!("{name}.4711.part")), Some(BackupFile::Partial(time)));
        assert_eq!(BackupNames::new("prod").parse(&name), None);

        for other in [
            "raftsman-prod_eu-.backup",
            "raftsman-prod_eu-20260131T235959Z.backup.gz",
            "raftsman-prod_eu-20260131T235959Z.backup.part",
            "raftsman-prod_eu-20260131T235959Z.backup.x.part",
            "raftsman-prod_eu-20261331T235959Z.backup",
            "raftsman-prod_eu-before-upgrade.backup",
            "raftsman-prod_eu-20260131T235959Z",
            "notes",
        ] {
            assert_eq!(names.parse(other), None, "{other}");
        }
    }
}
