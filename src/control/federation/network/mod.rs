//! The pod network between clusters: what the masters contribute to it.
//!
//! ```text
//! Nodes -> ClusterReport "network" -> hub: validate -> PeerReports -> ClusterNetworks -> every node
//! ```
//!
//! The masters do not judge which remote pods are reachable. Each node probes the remote nodes through its own tunnel,
//! and leaves the endpoints that it cannot reach out of its Service rules and DNS records. So an imported EndpointSlice
//! lists all exported endpoints, whatever their cluster's health. It must not set `nodeName`, because node names repeat
//! across clusters.

mod export;
mod import;
mod report;
#[cfg(test)]
mod tests;

pub use report::{InvalidNetwork, NetworkReport, validate, validate_keys};

use crate::membership::parse_crds;
use raftsman_reconciler::Controller;
use serde_json::Value;
use std::sync::Arc;

pub fn crds() -> Vec<Value> {
    parse_crds(&[include_str!("cluster_network.yaml")])
}

pub fn member_controllers() -> Vec<Arc<dyn Controller>> {
    vec![Arc::new(export::NetworkExportController), Arc::new(import::NetworkImportController)]
}
