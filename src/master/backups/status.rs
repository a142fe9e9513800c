//! The age of the last good backup, for `raftsman status` and metrics.

use crate::plan::elapsed;
use jiff::Timestamp;
use parking_lot::Mutex;
use raftsman_reconciler::Clock;
use raftsman_util::metrics::Registry;
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A backup is overdue once it is late by half its interval, and at least by this.
const MIN_GRACE_PERIOD: Duration = Duration::from_secs(300);

pub(crate) fn max_age(interval: Duration) -> Duration {
    interval.saturating_add(MIN_GRACE_PERIOD.max(interval / 2))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Destination {
    Local,
    S3,
}

pub struct BackupStatus {
    clock: Arc<dyn Clock>,
    interval: Duration,
    destinations: Mutex<BTreeMap<Destination, Entry>>,
}

struct Entry {
    /// Monotonic time since which this master is responsible for the destination.
    since: Duration,
    newest: Option<Timestamp>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct BackupAge {
    pub destination: &'static str,
    /// `None` if no good backup is known.
    pub age_seconds: Option<u64>,
    pub overdue: bool,
}

impl BackupStatus {
    pub(crate) fn new(clock: Arc<dyn Clock>, interval: Duration) -> Self {
        Self { clock, interval, destinations: Mutex::default() }
    }

    /// Starts to report on a destination.
    pub(crate) fn watch(&self, destination: Destination) {
        self.destinations.lock().entry(destination).or_insert(Entry { since: self.clock.mono(), newest: None });
    }

    pub(crate) fn forget(&self, destination: Destination) {
        self.destinations.lock().remove(&destination);
    }

    pub(crate) fn record(&self, destination: Destination, newest: Option<Timestamp>) {
        if let Some(entry) = self.destinations.lock().get_mut(&destination) {
            entry.newest = newest;
        }
    }

    /// The time of the newest good backup that this master knows of.
    pub(crate) fn newest(&self, destination: Destination) -> Option<Timestamp> {
        self.destinations.lock().get(&destination)?.newest
    }

    /// Empty if backups are disabled.
    pub fn ages(&self) -> Vec<BackupAge> {
        let max_age = max_age(self.interval);
        let age = |(destination, entry): (&Destination, &Entry)| {
            let age = entry.newest.map(|time| elapsed(time, self.clock.time()));
            let waited = self.clock.mono().saturating_sub(entry.since);

            BackupAge {
                destination: match destination {
                    Destination::Local => "local",
                    Destination::S3 => "s3",
                },
                age_seconds: age.map(|age| age.as_secs()),
                overdue: age.map_or(waited > MIN_GRACE_PERIOD, |age| age > max_age),
            }
        };

        self.destinations.lock().iter().map(age).collect()
    }

    /// In Prometheus' text format.
    pub fn metrics(&self) -> String {
        let ages = self.ages();
        let mut registry = Registry::default();
        let series = ages.iter().filter_map(|age| Some(([age.destination], age.age_seconds?)));
        let help = "Age of the last good scheduled backup.";
        registry.const_gauges("raftsman_backup_age_seconds", help, ["destination"], series);
        let series = ages.iter().map(|age| ([age.destination], u64::from(age.overdue)));
        let help = "1 while a scheduled backup is overdue.";
        registry.const_gauges("raftsman_backup_overdue", help, ["destination"], series);
        registry.encode()
    }
}
