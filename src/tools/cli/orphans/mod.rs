//! `raftsman orphans`: local-path directories and pods that nodes keep although the API does not know them.

mod directories;
#[cfg(test)]
mod tests;

use crate::members::CommonFlags;
use anyhow::{Context, bail};
use clap::{Args, Subcommand};
use http::Method;
use k8s_openapi::api::core::v1::Node;
use raftsman_api::orphans::{OrphanedPod, Orphans, REMOVE_PODS_ANNOTATION, REPORT_ANNOTATION, ordered_removals};
use raftsman_apimachinery::value::At;
use raftsman_client::connect::Cluster;
use raftsman_client::kubeconfig::Target;
use raftsman_client::output::columns;
use raftsman_decode::decoded;
use serde_json::{Value, json};
use std::process::ExitCode;

const NODES_PATH: &str = "/api/v1/nodes";
const MERGE_PATCH: &str = "application/merge-patch+json";

/// Subcommands of `raftsman orphans`.
#[derive(Debug, Subcommand)]
pub enum OrphansCommand {
    /// List the orphaned directories and pods of all nodes
    List(CommonFlags),
    /// Make a directory available to a claim, as a volume with reclaim policy Retain
    Adopt(AdoptOptions),
    /// Delete a directory with all its data; refused while it is in use
    RemoveDirectory(DirectoryOptions),
    /// Terminate a pod
    RemovePod(PodOptions),
}

/// A directory of a node.
#[derive(Debug, Args)]
pub struct DirectoryOptions {
    /// Node name
    node: String,
    /// The directory's name, as `raftsman orphans list` shows it
    directory: String,
    #[command(flatten)]
    target: Target,
}

/// Options of `adopt`.
#[derive(Debug, Args)]
pub struct AdoptOptions {
    #[command(flatten)]
    source: DirectoryOptions,
    /// The claim, in the namespace of -n; created if it does not exist
    #[arg(long, value_name = "NAME")]
    claim: String,
    /// The size of a new claim; not enforced
    #[arg(long, value_name = "QUANTITY", default_value = "1Gi")]
    size: String,
}

/// Options of `remove-pod`.
#[derive(Debug, Args)]
pub struct PodOptions {
    /// Node name
    node: String,
    /// The pod, as `raftsman orphans list` shows it
    #[arg(value_name = "NAMESPACE/NAME")]
    pod: String,
    #[command(flatten)]
    target: Target,
}

/// The orphans reported in a Node's annotation.
fn reported_by(node: &Value) -> Orphans {
    Orphans::parse(node["metadata"]["annotations"][REPORT_ANNOTATION].as_str())
}

fn full_name(pod: &OrphanedPod) -> String {
    format!("{}/{}", pod.namespace, pod.name)
}

fn table(nodes: &[Value]) -> String {
    let mut rows = vec![["NODE", "KIND", "NAME", "USED BY"].map(str::to_owned)];
    let mut unlisted = String::new();

    for node in nodes {
        let orphans = reported_by(node);
        let node = node.text("metadata.name");
        // Nodes write these names, so control characters must not reach the terminal.
        let row =
            |kind: &str, name: &str, user: &str| [node, kind, name, user].map(|text| text.escape_debug().to_string());

        rows.extend(
            orphans
                .directories
                .iter()
                .map(|orphan| row("directory", &orphan.name, orphan.used_by.as_deref().unwrap_or("-"))),
        );
        rows.extend(orphans.pods.iter().map(|pod| row("pod", &full_name(pod), "-")));
        if orphans.unlisted_directories > 0 {
            unlisted.push_str(&format!("{node} has {} more directories.\n", orphans.unlisted_directories));
        }
    }

    if rows.len() == 1 { "No orphans.\n".to_owned() } else { columns(&rows) + &unlisted }
}

async fn list(options: &CommonFlags) -> anyhow::Result<()> {
    let all = options.choice.open().await?.read(NODES_PATH).await?;
    let nodes = all.list("items");
    let reports = nodes.iter().map(|node| (node.text("metadata.name").to_owned(), json!(reported_by(node))));
    if !options.print_if_json(&Value::Object(reports.collect()))? {
        raftsman_client::out!("{}", table(nodes));
    }
    Ok(())
}

async fn remove_pod(options: &PodOptions) -> anyhow::Result<()> {
    let PodOptions { node: name, pod, target } = options;
    let cluster = Cluster::open(target).await?;
    let path = format!("{NODES_PATH}/{name}");

    let node: Node =
        decoded(cluster.read(&path).await?.to_string().as_bytes()).with_context(|| format!("node {name}"))?;
    let orphans = Orphans::from_node(&node);
    if !orphans.pods.iter().any(|orphan| full_name(orphan) == *pod) {
        bail!("node {name} reports no orphaned pod {pod:?}; `raftsman orphans list` shows them as NAMESPACE/NAME");
    }

    let order = orphans.removal_order(&ordered_removals(&node), |orphan| full_name(orphan) == *pod);
    // No resourceVersion: the node rewrites its object after every removal, which would fail commands run in a row.
    let patch = json!({ "metadata": { "annotations": { REMOVE_PODS_ANNOTATION: order } } });
    cluster.write(Method::PATCH, &path, MERGE_PATCH, &patch).await?;

    raftsman_client::outln!(
        "Node {name} was asked to terminate pod {pod}; `raftsman orphans list` shows it until it has terminated."
    );
    Ok(())
}

/// Runs `raftsman orphans`.
///
/// # Errors
/// Fails if the orphan is not reported or is in use, or the API returns an error.
pub async fn run(command: OrphansCommand) -> anyhow::Result<ExitCode> {
    match command {
        OrphansCommand::List(options) => list(&options).await?,
        OrphansCommand::Adopt(options) => directories::adopt(&options).await?,
        OrphansCommand::RemoveDirectory(options) => directories::remove(&options).await?,
        OrphansCommand::RemovePod(options) => remove_pod(&options).await?,
    }
    Ok(ExitCode::SUCCESS)
}
