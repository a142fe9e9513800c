//! Fault schedules for chaos runs, generated from a seed.

mod endurance;
mod generate;
mod quiet;
mod scenarios;

pub use endurance::{SPARED_HOSTS, SPARED_MASTER, endurance_rounds, should_start_round};
pub use generate::generate;
pub use raftsman_chaos::schedule::{FaultSpec, HostSelector, IsolatedFault, Schedule, Step, resolve};
pub use scenarios::{Lane, Recipe, SHORT_STALL_SCENARIOS, Scenario, find, scenarios};

#[cfg(test)]
mod tests;
