//! What the other parts of a master share: connections to peers and their identity, the health of background tasks, and
//! the cluster settings that several parts read.
//!
//! A module belongs here only if several `raftsman-master-*` crates use it. This crate runs no task and serves nothing.

pub mod backend;
mod cluster_identity;
mod disk_keys;
pub mod encrypted;
mod identity;
mod leader_status;
mod peers;
mod request;
pub mod revocations;
pub mod tables;

pub use cluster_identity::ClusterIdentity;
pub use disk_keys::DiskKeys;
pub use identity::Identity;
pub use leader_status::{ControllersRunning, LeaderStatus, NodeContact, WarningSource};
pub use peers::{Peers, host_of};
pub use request::parse_body;
