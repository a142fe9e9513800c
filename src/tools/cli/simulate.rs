//! `raftsman simulate`.

use crate::resources::query;
use anyhow::Context;
use clap::Args;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::Method;
use raftsman_api::simulation::{self, LABEL};
use raftsman_apimachinery::quantity::Quantity;
use raftsman_apimachinery::time;
use raftsman_client::connect::Cluster;
use raftsman_client::kubeconfig::Target;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::SystemTime;

const NODES: &str = "/api/v1/nodes";
/// Name prefix of simulated nodes.
const PREFIX: &str = "simulated-";
const MAX_CONCURRENT_WRITES: usize = 32;

/// `raftsman simulate`.
#[derive(Debug, Args)]
pub struct SimulateOptions {
    #[command(flatten)]
    target: Target,
    /// Desired number of simulated nodes; 0 removes them all
    #[arg(value_name = "NODES", value_parser = clap::value_parser!(u32).range(0..=100_000))]
    count: u32,
    #[command(flatten)]
    shape: NodeShape,
}

/// Capacity of each new node.
#[derive(Debug, Clone, Args)]
pub struct NodeShape {
    /// CPU capacity of each new node
    #[arg(long, value_name = "QUANTITY", default_value = "16", value_parser = quantity)]
    cpu: String,
    /// Memory capacity of each new node
    #[arg(long, value_name = "QUANTITY", default_value = "64Gi", value_parser = quantity)]
    memory: String,
    /// Maximum number of pods on each new node
    #[arg(long, value_name = "N", default_value_t = 110)]
    pods: u32,
}

impl Default for NodeShape {
    fn default() -> Self {
        Self { cpu: "16".to_owned(), memory: "64Gi".to_owned(), pods: 110 }
    }
}

fn quantity(text: &str) -> Result<String, String> {
    text.parse::<Quantity>()
        .map(|_| text.to_owned())
        .map_err(|_| "expected a quantity such as 16, 500m or 64Gi".to_owned())
}

/// The changes made by [`scale_nodes`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SimulationResult {
    pub created: usize,
    pub removed: usize,
    /// New nodes are tainted because the cluster also has real nodes.
    pub tainted: bool,
}

/// Lists the names of at most `limit` nodes that match the selector.
async fn node_names(cluster: &Cluster, selector: &str, limit: Option<String>) -> anyhow::Result<BTreeSet<String>> {
    let query_string = query(&[("labelSelector", Some(selector.to_owned())), ("limit", limit)]);
    let list = cluster.read(&format!("{NODES}{query_string}")).await?;
    let items = list["items"].as_array().into_iter().flatten();
    Ok(items.filter_map(|node| node["metadata"]["name"].as_str().map(str::to_owned)).collect())
}

/// Creates or deletes simulated nodes until there are `count`.
///
/// # Errors
///
/// Fails if the server rejects a request.
pub async fn scale_nodes(cluster: &Cluster, count: u32, shape: &NodeShape) -> anyhow::Result<SimulationResult> {
    let existing = node_names(cluster, LABEL, None).await?;
    let tainted = !node_names(cluster, &format!("!{LABEL}"), Some("1".to_owned())).await?.is_empty();

    let missing: Vec<Value> = (0..count)
        .map(|number| (number, format!("{PREFIX}{number}")))
        .filter(|(_, name)| !existing.contains(name))
        .map(|(number, name)| node(&name, number, tainted, shape))
        .collect();

    let surplus = |name: &&String| {
        name.strip_prefix(PREFIX).and_then(|number| number.parse::<u32>().ok()).is_some_and(|number| number >= count)
    };
    let surplus: Vec<&String> = existing.iter().filter(surplus).collect();
    let result = SimulationResult { created: missing.len(), removed: surplus.len(), tainted };

    let created = missing.into_iter().map(|node| async move {
        cluster.write(Method::POST, NODES, "application/json", &node).await.context("failed to create a simulated node")
    });
    stream::iter(created).buffer_unordered(MAX_CONCURRENT_WRITES).try_for_each(|_| async { Ok(()) }).await?;

    let removed = surplus.into_iter().map(|name| async move {
        let path = format!("{NODES}/{name}");
        cluster.write(Method::DELETE, &path, "application/json", &json!({})).await.with_context(|| name.clone())
    });
    stream::iter(removed).buffer_unordered(MAX_CONCURRENT_WRITES).try_for_each(|_| async { Ok(()) }).await?;

    Ok(result)
}

fn node(name: &str, number: u32, tainted: bool, shape: &NodeShape) -> Value {
    let mut node = simulation::node(name, number, "true", tainted);
    let now = time::format_seconds(time::from_system(SystemTime::now()));
    for field in ["lastHeartbeatTime", "lastTransitionTime"] {
        node["status"]["conditions"][0][field] = now.as_str().into();
    }

    for list in ["capacity", "allocatable"] {
        let resources = &mut node["status"][list];
        resources["cpu"] = shape.cpu.as_str().into();
        resources["memory"] = shape.memory.as_str().into();
        resources["pods"] = shape.pods.to_string().into();
    }

    node
}

impl SimulationResult {
    /// A human-readable summary.
    pub fn summary(&self, count: u32) -> String {
        let Self { created, removed, tainted } = *self;
        let taint = if tainted && created > 0 {
            format!("; only pods that tolerate the taint {LABEL} are scheduled there")
        } else {
            String::new()
        };
        format!("{count} simulated nodes: {created} created, {removed} removed{taint}")
    }
}

pub async fn run(options: &SimulateOptions) -> anyhow::Result<ExitCode> {
    let cluster = Cluster::open(&options.target).await?;
    let result = scale_nodes(&cluster, options.count, &options.shape).await?;
    raftsman_client::outln!("{}", result.summary(options.count));
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_has_requested_capacity() {
        let shape = NodeShape { cpu: "500m".to_owned(), ..NodeShape::default() };
        let node = node("simulated-4", 4, true, &shape);
        assert_eq!(node["status"]["allocatable"]["cpu"], "500m");
        assert_eq!(node["status"]["capacity"]["memory"], "64Gi");
        assert_eq!(node["spec"]["taints"][0]["key"], LABEL);
        assert_eq!(node["metadata"]["labels"]["topology.kubernetes.io/zone"], "zone-1");
        assert_eq!((quantity("64Gi").is_ok(), quantity("much").is_ok()), (true, false));
    }
}
