//! What a local cluster consists of: pure, made once, kept in `cluster.yaml`.

mod error;
mod layout;
mod ranges;

pub use error::PlanError;
pub use layout::{LocalCluster, LocalHost, MAX_MASTERS, MAX_NODES, check_name};
pub use ranges::{Ranges, SecondRanges, choose_ranges, overlapped};

#[cfg(test)]
mod plan_tests;
