//! The plan of a local cluster: computed once, without I/O, and stored in `cluster.yaml`.

mod addresses;
mod error;
mod host_config;
mod hosts;
mod layout;
mod ranges;
mod roles;
#[cfg(test)]
mod tests;

pub use error::PlanError;
pub use hosts::{LocalHost, MAX_MASTERS, MAX_NODES};
pub use layout::{LocalCluster, check_name};
pub use ranges::{Ipv6Ranges, Ranges, choose_ranges, find_overlap};
