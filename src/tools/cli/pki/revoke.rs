//! `raftsman pki revoke`: revokes a node's certificates.

use clap::Args;
use http::Method;
use raftsman_client::connect::{ClientError, Cluster};
use raftsman_client::kubeconfig::Target;
use serde_json::{Value, json};
use std::process::ExitCode;

/// The node to revoke.
#[derive(Debug, Args)]
pub struct RevokeOptions {
    #[command(flatten)]
    target: Target,
    /// Name of the node
    node: String,
}

/// Revokes every certificate issued to the node so far.
///
/// # Errors
/// The master rejects the request; masters of a version without revocation return 404.
pub async fn revoke_node(cluster: &Cluster, node: &str) -> Result<Value, ClientError> {
    cluster.write(Method::POST, "/raftsman/v1/revocations", "application/json", &json!({ "node": node })).await
}

pub(super) async fn run(options: &RevokeOptions) -> anyhow::Result<ExitCode> {
    let node = &options.node;
    let response = revoke_node(&Cluster::open(&options.target).await?, node).await?;
    raftsman_client::outln!("certificates of node {node} revoked");
    if response["registered"] == true {
        raftsman_client::outln!("Once its machine is off, `kubectl delete node {node}` releases its pods.");
    } else {
        eprintln!("Warning: there is no Node named {node}; check the spelling unless you have deleted it");
    }
    Ok(ExitCode::SUCCESS)
}
