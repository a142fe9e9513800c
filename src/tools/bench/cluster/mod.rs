//! Clusters under test: three raftsman or etcd members on loopback, or a local cluster with nodes.

mod etcd;
mod launch;
mod local;
mod process;
mod raftsman;

pub(crate) use etcd::members as etcd_members;
pub(crate) use launch::{Cluster, DiskUsage, System};
pub(crate) use local::{LocalHosts, LocalOptions, PAUSE_IMAGE};
pub(crate) use process::{Process, Usage, children_cpu_time, own_usage, status_field, usage};
pub(crate) use raftsman::host_profile;
