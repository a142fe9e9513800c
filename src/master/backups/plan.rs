//! Decides when a backup is due and which old ones to delete. Retention goes by count and size, never by age, so a
//! clock that jumps cannot expire backups.

use jiff::Timestamp;
use raftsman_backup::newest_first;
use raftsman_config::BackupConfig;
use std::time::Duration;

/// A backup may be dated this far ahead, by another master's clock, and still count as the newest.
const CLOCK_SKEW: Duration = Duration::from_secs(60);

/// The first interval of a policy that ramps up.
const FIRST_INTERVAL: Duration = Duration::from_secs(600);

/// The backup interval and retention.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Policy {
    pub(crate) interval: Duration,
    /// The interval starts short and grows with the cluster's age, because a new cluster's first backup is empty.
    pub(crate) ramps_up: bool,
    /// The number of backups to keep.
    pub(crate) keep: usize,
    /// Their total size. The newest is kept even if it is larger.
    pub(crate) max_bytes: u64,
}

impl Policy {
    pub(crate) fn from_config(config: &BackupConfig) -> Self {
        let ramps_up = config.every.is_none();
        Self { interval: config.interval(), ramps_up, keep: config.kept_backups(), max_bytes: u64::MAX }
    }
}

/// One of this cluster's backups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Stored {
    /// The file name or object key.
    pub(crate) name: String,
    pub(crate) time: Timestamp,
    pub(crate) bytes: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Plan {
    pub(crate) newest: Option<Stored>,
    /// Time until the next backup; zero if one is due.
    pub(crate) wait: Duration,
    /// Retention does not count a backup that is yet to be written.
    pub(crate) delete: Vec<String>,
}

/// The time from `then` to `now`; zero if it is negative.
pub(crate) fn elapsed(then: Timestamp, now: Timestamp) -> Duration {
    now.duration_since(then).try_into().unwrap_or_default()
}

/// Plans for these backups of a cluster that was created at `created`.
pub(crate) fn plan(mut backups: Vec<Stored>, created: Timestamp, now: Timestamp, policy: Policy) -> Plan {
    backups.sort_by_key(|backup| newest_first(backup.time, now, CLOCK_SKEW));

    let mut delete = Vec::new();
    let mut bytes = 0_u64;
    for (index, backup) in backups.iter().enumerate() {
        bytes = bytes.saturating_add(backup.bytes);
        if index >= policy.keep || (index > 0 && bytes > policy.max_bytes) {
            delete.push(backup.name.clone());
        }
    }

    let newest = backups.into_iter().next().filter(|backup| elapsed(now, backup.time) <= CLOCK_SKEW);
    let wait = newest.as_ref().map_or(Duration::ZERO, |newest| {
        let interval = if policy.ramps_up && newest.time >= created {
            elapsed(created, newest.time).max(FIRST_INTERVAL).min(policy.interval)
        } else {
            policy.interval
        };
        interval.saturating_sub(elapsed(newest.time, now))
    });

    Plan { newest, wait, delete }
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLICY: Policy =
        Policy { interval: Duration::from_secs(3600), ramps_up: false, keep: 2, max_bytes: u64::MAX };

    fn at(text: &str) -> Timestamp {
        format!("2026-05-01T{text}:00Z").parse().unwrap()
    }

    /// The minutes to wait and the backups to delete, for backups of 10 bytes in a cluster that was created at 06:00.
    fn planned(times: &[&str], now: &str, policy: Policy) -> (u64, String) {
        let backups = times.iter().map(|time| Stored { name: (*time).to_owned(), time: at(time), bytes: 10 });
        let plan = plan(backups.collect(), at("06:00"), at(now), policy);
        (plan.wait.as_secs() / 60, plan.delete.join(" "))
    }

    #[test]
    fn first_backup_is_due_at_once_and_the_next_after_the_interval() {
        assert_eq!(planned(&[], "10:00", POLICY).0, 0);
        assert_eq!(["10:59", "11:00", "23:00"].map(|now| planned(&["10:00"], now, POLICY).0), [1, 0, 0]);
    }

    #[test]
    fn default_interval_grows_with_the_age_of_the_cluster() {
        let policy = Policy { ramps_up: true, ..POLICY };
        assert_eq!(["06:00", "06:10", "06:40", "09:00"].map(|now| planned(&[now], now, policy).0), [10, 10, 40, 60]);
    }

    #[test]
    fn retention_deletes_the_oldest_by_count_and_size() {
        let times = ["07:00", "10:00", "08:00", "09:00"];
        assert_eq!(planned(&times, "10:30", POLICY), (30, "08:00 07:00".into()));
        assert_eq!(planned(&times, "10:30", Policy { keep: 9, max_bytes: 30, ..POLICY }).1, "07:00");
        assert_eq!(planned(&times, "10:30", Policy { max_bytes: 1, ..POLICY }).1, "09:00 08:00 07:00");
        // Neither a due backup nor a clock far ahead displaces any.
        assert_eq!(planned(&["07:00", "08:00"], "23:59", POLICY), (0, String::new()));
    }

    #[test]
    fn future_timestamp_neither_delays_nor_displaces_backups() {
        assert_eq!(planned(&["23:00"], "10:00", POLICY).0, 0);
        assert_eq!(planned(&["23:00", "09:30", "09:00"], "10:00", POLICY), (30, "23:00".into()));
        // After the clock was set back, the oldest of the earlier backups goes first.
        assert_eq!(planned(&["22:00", "23:00", "10:00"], "10:00", POLICY).1, "22:00");
        assert_eq!(planned(&["10:01"], "10:00", POLICY).0, 60);
    }
}
