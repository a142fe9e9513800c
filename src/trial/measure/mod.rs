//! Measurements on a run record: leader terms, the windows in which faults excuse failures, and recovery times.

pub mod fault_windows;
mod leader_terms;
pub mod times;

pub use fault_windows::FaultWindows;
pub use leader_terms::{LeaderTerm, leader_terms};

/// The result of an invariant check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckResult {
    pub name: String,
    /// `Ok` holds the evidence, `Err` the violation.
    pub outcome: Result<String, String>,
}
