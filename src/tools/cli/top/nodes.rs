//! `raftsman top nodes`.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/kubectl/pkg/cmd/top/top_node.go`.

use super::{CommonOptions, METRICS_API, SortBy, Usage, text};
use clap::Args;
use raftsman_client::connect::Cluster;
use raftsman_client::output::columns;
use serde_json::Value;
use std::collections::{HashMap, HashSet};
use std::process::ExitCode;

/// `raftsman top nodes`.
#[derive(Debug, Args)]
pub struct NodesOptions {
    #[command(flatten)]
    pub(super) common: CommonOptions,
    /// Show percentages of the node's capacity instead of its allocatable resources
    #[arg(long)]
    show_capacity: bool,
}

pub(super) async fn run(options: &NodesOptions) -> anyhow::Result<ExitCode> {
    let common = &options.common;
    let cluster = Cluster::open(&options.common.target).await?;
    let metrics = common.items(&cluster, &format!("{METRICS_API}/nodes"), None).await?;
    let nodes = common.items(&cluster, "/api/v1/nodes", None).await?;
    if nodes.is_empty() {
        eprintln!("No resources found");
    } else {
        raftsman_client::out!("{}", table(options, metrics, &nodes));
    }
    Ok(ExitCode::SUCCESS)
}

/// Renders usage and percentages. Nodes without metrics come last.
pub(super) fn table(options: &NodesOptions, mut metrics: Vec<Value>, nodes: &[Value]) -> String {
    let common = &options.common;
    let basis = if options.show_capacity { "capacity" } else { "allocatable" };
    let name = |object: &Value| text(&object["metadata"]["name"]);
    common.sort(&mut metrics, |item| Usage::from_resource_list(&item["usage"]));

    let nodes_by_name: HashMap<String, &Value> = nodes.iter().map(|node| (name(node), node)).collect();
    let measured: HashSet<String> = metrics.iter().map(name).collect();

    let head = ["NAME", "CPU(cores)", "CPU(%)", "MEMORY(bytes)", "MEMORY(%)"].map(str::to_owned);
    let mut rows: Vec<[String; 5]> = if common.no_headers { Vec::new() } else { vec![head] };
    for item in &metrics {
        let name = name(item);
        let used = Usage::from_resource_list(&item["usage"]);
        let node = nodes_by_name.get(&name);
        let total = node.map(|node| Usage::from_resource_list(&node["status"][basis])).unwrap_or_default();
        rows.push([
            name,
            used.cpu(),
            used.percent_of(total, SortBy::Cpu),
            used.memory(),
            used.percent_of(total, SortBy::Memory),
        ]);
    }

    let without_metrics = nodes.iter().map(name).filter(|node| !measured.contains(node));
    rows.extend(without_metrics.map(|node| {
        let unknown = || "<unknown>".to_owned();
        [node, unknown(), unknown(), unknown(), unknown()]
    }));

    columns(&rows)
}
