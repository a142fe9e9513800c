//! Reads the state of hosts and cluster. Changes nothing, except that it stages the binary on hosts that lack it.

mod binary;
mod cluster;
mod contents;
mod files;
mod host;
mod neighbors;

pub use binary::{HostBinary, check_config, stage_binary};
pub use cluster::{ClusterView, node_state, observe_cluster, read_members};
pub use contents::check_contents;
pub use files::FileState;
pub use host::{HostFacts, Service, observe_host};
pub use neighbors::check_unused;
#[cfg(test)]
pub use {cluster::NodeState, host::InstalledBinary};

use crate::remote::{Script, paths};

/// A script that can call `checksum FILE`.
fn script_with_checksum() -> Script {
    Script::default().set("checksums", paths::CHECKSUMS).code(include_str!("checksum.sh")).clone()
}
