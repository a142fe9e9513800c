//! Chaos and end-to-end tests on a cluster of real processes.
//!
//! A chaos run ([`runner`]) injects [`faults`] on a [`schedule`] while [`workloads`] run, checks the recording
//! ([`checks`], [`invariants`]) and writes a [`report`]. The end-to-end steps use stock kubectl and the raftsman CLI,
//! and take measurements. The store's deterministic simulation is a separate crate.
//!
//! This crate holds the harness around `raftsman up` and kubectl, with one file per step, fault, workload or check. It
//! must not use any private interface of the cluster: every action is one that a person at a terminal could take.
//! Schedules, checks and reports are pure.

mod api_read;
pub mod checks;
pub mod cluster;
mod csi_driver;
pub mod endurance;
pub mod environment;
pub mod faults;
mod interference;
pub mod interrupt;
pub mod lab;
pub mod measurements;
mod recovery;
pub mod results;
pub mod runner;
pub mod schedule;
pub mod steps;
#[cfg(test)]
mod tests;
mod time_limit;
pub mod workloads;
pub mod writer;

pub use api_read::request_at;
pub use raftsman_chaos::{record, report};
pub use raftsman_sim::invariants;
