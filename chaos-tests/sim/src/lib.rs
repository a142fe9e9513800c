//! Deterministic simulation testing of the replicated store: a seed always produces the same run.
//!
//! A run forms a cluster of the real store code, drives it with clients and watchers while injecting faults drawn from
//! the seed, then heals all faults, requires service to resume, and checks every invariant on the recorded history.
//!
//! This crate holds the [`invariants`] and the simulated run. It must not use real processes, clocks or disks. It is a
//! separate crate so that it can be compiled with optimizations: it is CPU-bound and never waits.

mod clients;
mod faults;
pub mod invariants;
mod members;
mod observers;
mod operator;
mod plan;
mod recorder;
mod run;
#[cfg(test)]
mod tests;
mod watchers;

pub use run::{Report, run};
