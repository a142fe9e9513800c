//! Reads the state of hosts and cluster. Changes nothing, except that it stages the binary on hosts that lack it.

mod binary;
mod cluster;
mod host;

pub use binary::{HostBinary, check_config, stage_binary};
pub use cluster::{ClusterView, NodeState, node_state, observe_cluster, read_members};
pub use host::{HostFacts, InstalledBinary, Service, observe_host};
