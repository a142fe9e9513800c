//! Scheduled backups, written by the leader according to its host's `backup` configuration.

mod name;
mod plan;
mod schedule;

pub use schedule::ScheduledBackups;
