//! `raftsman pki revoke`: locks a node out of the cluster.

use crate::connect::{Cluster, Failure};
use crate::kubeconfig::Target;
use clap::Args;
use http::Method;
use serde_json::{Value, json};
use std::process::ExitCode;

/// The node to lock out.
#[derive(Debug, Args)]
pub struct RevokeOptions {
    #[command(flatten)]
    target: Target,
    /// The node's name
    node: String,
}

/// Revokes every certificate that was issued to the node so far.
///
/// # Errors
/// What the master refuses; 404 from masters of a version without revocation.
pub async fn revoke_node(cluster: &Cluster, node: &str) -> Result<Value, Failure> {
    cluster.write(Method::POST, "/raftsman/v1/revocations", "application/json", &json!({ "node": node })).await
}

pub(super) async fn run(options: &RevokeOptions) -> anyhow::Result<ExitCode> {
    let node = &options.node;
    let response = revoke_node(&Cluster::open(&options.target).await?, node).await?;
    crate::outln!("certificates of node {node} revoked");
    if response["registered"] == true {
        crate::outln!("Once its machine is off, `kubectl delete node {node}` releases its pods.");
    } else {
        eprintln!("Warning: there is no Node named {node}; check the spelling unless you have deleted it");
    }
    Ok(ExitCode::SUCCESS)
}
