//! Fault schedules for chaos runs, generated from a seed.

mod generate;
mod quiet;
mod scenarios;

pub use generate::generate;
pub use raftsman_chaos::schedule::{FaultSpec, HostSelector, IsolatedFault, Schedule, Step, resolve};
pub use scenarios::{Lane, Recipe, Scenario, find, scenarios};

#[cfg(test)]
mod tests;
