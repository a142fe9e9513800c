//! Chaos runs: fault schedules, run records, measurements, and the HTML report.
//!
//! Shared by the chaos tests and `raftsman chaos run`. This crate is pure: it must not touch processes, clocks or
//! disks.

pub mod events;
pub mod measure;
pub mod record;
pub mod report;
pub mod schedule;
