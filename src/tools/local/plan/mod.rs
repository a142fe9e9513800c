//! The plan of a local cluster: computed once, without I/O, and stored in `cluster.yaml`.

mod error;
mod layout;
mod ranges;
mod roles;
#[cfg(test)]
mod tests;

pub use error::PlanError;
pub use layout::{LocalCluster, LocalHost, MAX_MASTERS, MAX_NODES, check_name};
pub use ranges::{Ipv6Ranges, Ranges, choose_ranges, find_overlap};
