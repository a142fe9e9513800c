//! Clusters to measure: three members of this store or of etcd on loopback, or a local cluster with nodes.

mod etcd;
mod launch;
mod local;
mod process;
mod raftsman;

pub(crate) use etcd::members as etcd_members;
pub(crate) use launch::{Cluster, Disk, System};
pub(crate) use local::{LocalHosts, LocalOptions, PAUSE};
pub(crate) use process::{Process, Usage, own_usage};
pub(crate) use raftsman::host;
