//! Chaos runs: fault schedules, run records, measurements, and the HTML report.
//!
//! Shared by the chaos tests and `raftsman chaos run`. Only `command`, behind the `executor` feature, touches
//! processes, clocks or disks; the other modules are pure.

#[cfg(feature = "executor")]
pub mod command;
pub mod events;
pub mod measure;
pub mod record;
pub mod report;
pub mod schedule;
pub mod usage;
