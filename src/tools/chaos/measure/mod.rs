//! Measurements on a run record: leader terms, the windows in which faults excuse failures, and recovery times.

pub mod fault_windows;
mod leader_terms;
pub mod times;

pub use fault_windows::FaultWindows;
pub use leader_terms::{LeaderTerm, leader_terms};

/// Begins the evidence of a check if the run had no case that the invariant applies to.
pub const NOT_EXERCISED: &str = "not exercised";

/// Whether a check's evidence begins with [`NOT_EXERCISED`]. Matches the text, because saved runs store nothing else.
pub fn is_not_exercised(evidence: &str) -> bool {
    evidence.starts_with(NOT_EXERCISED)
}

/// The result of an invariant check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckResult {
    pub name: String,
    /// `Ok` holds the evidence, `Err` the violation.
    pub outcome: Result<String, String>,
}

impl CheckResult {
    /// Whether the run had no case that the invariant applies to. That does not fail the run.
    pub fn is_not_exercised(&self) -> bool {
        self.outcome.as_ref().is_ok_and(|evidence| is_not_exercised(evidence))
    }
}
