//! `raftsman bench`: benchmarks of the replicated store and the API, and of etcd and Kubernetes with the same client
//! code.
//!
//! Contains members that run as separate processes on loopback, load generators, and reports. It must not contain
//! anything that a running cluster needs, or any number that no command here measures.
//!
//! Every member is a process with its own data directory on one disk, with fsync on and mutual TLS between members.
//! Clients run in this process and pay a gRPC round trip without TLS, as etcd's clients do here. CPU time is summed
//! over a cluster's processes and counted separately for the client, so that results hold on a busy machine.

mod api;
mod client;
mod cluster;
mod command;
mod load;
mod member;
mod nodes;
mod proto;
mod report;
mod scenario;

pub use command::{Command, run};
