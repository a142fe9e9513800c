//! File names of scheduled backups. The name alone identifies a file's cluster and age.

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

/// UTC to the second, so that names sort by age.
const TIME_FORMAT: &str = "%Y%m%dT%H%M%SZ";

const EXTENSION: &str = ".backup";

/// The names of one cluster's backups: `raftsman-CLUSTER-20260131T235959Z.backup`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct BackupNames {
    prefix: String,
}

/// A file written by the schedule, with its start time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BackupFile {
    Complete(Timestamp),
    /// Left behind by a process that was killed while writing.
    Partial(Timestamp),
}

impl BackupNames {
    pub(super) fn new(cluster: &str) -> Self {
        let sanitize = |c: char| if c.is_ascii_alphanumeric() || c == '-' { c } else { '_' };
        Self { prefix: format!("raftsman-{}-", cluster.chars().map(sanitize).collect::<String>()) }
    }

    /// The name of a backup started at `time`.
    pub(super) fn at(&self, time: Timestamp) -> String {
        format!("{}{}{EXTENSION}", self.prefix, time.strftime(TIME_FORMAT))
    }

    /// Returns `None` unless this cluster's schedule wrote the file.
    pub(super) fn parse(&self, name: &str) -> Option<BackupFile> {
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

#[cfg(test)]
mod tests {
    use super::*;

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
