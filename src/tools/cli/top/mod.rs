//! `raftsman top`: current resource usage of nodes and pods.

mod nodes;
mod pods;
#[cfg(test)]
mod tests;
mod usage;

use crate::resources::{escape, query};
use anyhow::bail;
use clap::{Args, Subcommand};
use raftsman_client::connect::Cluster;
use raftsman_client::kubeconfig::Target;
use serde_json::Value;
use std::process::ExitCode;
use usage::{SortBy, Usage};

/// The Metrics API.
const METRICS_API: &str = "/apis/metrics.k8s.io/v1beta1";

/// Show resource usage.
#[derive(Debug, Subcommand)]
pub enum TopCommand {
    /// Show CPU and memory usage of nodes, also as a percentage of allocatable
    #[command(visible_aliases = ["node", "no"])]
    Nodes(nodes::NodesOptions),
    /// Show CPU and memory usage of pods
    #[command(visible_aliases = ["pod", "po"])]
    Pods(pods::PodsOptions),
}

/// Flags shared by `top nodes` and `top pods`.
#[derive(Debug, Args)]
struct CommonOptions {
    #[command(flatten)]
    target: Target,
    /// Show only the object with this name
    name: Option<String>,
    /// Label selector to filter on
    #[arg(short = 'l', long, value_name = "SELECTOR", conflicts_with = "name")]
    selector: Option<String>,
    /// Sort by this resource, highest usage first
    #[arg(long, value_enum, value_name = "WHAT")]
    sort_by: Option<SortBy>,
    /// Omit the header line
    #[arg(long)]
    no_headers: bool,
    /// Ignored: metrics are read as JSON
    #[arg(long, default_value_t = true, action = clap::ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL", hide = true)]
    use_protocol_buffers: bool,
}

/// Runs `raftsman top`.
///
/// # Errors
/// The server rejects the request, or lacks the Metrics API.
pub async fn run(command: TopCommand) -> anyhow::Result<ExitCode> {
    match command {
        TopCommand::Nodes(options) => nodes::run(&options).await,
        TopCommand::Pods(options) => pods::run(&options).await,
    }
}

impl CommonOptions {
    /// Fetches the objects of a collection that the name or selectors match.
    async fn items(&self, cluster: &Cluster, path: &str, fields: Option<&String>) -> anyhow::Result<Vec<Value>> {
        if let Some(name) = &self.name {
            return Ok(vec![cluster.read(&format!("{path}/{}", escape(name))).await?]);
        }
        let query = query(&[("labelSelector", self.selector.clone()), ("fieldSelector", fields.cloned())]);
        match cluster.read(&format!("{path}{query}")).await {
            Ok(mut list) => Ok(list["items"].as_array_mut().map(std::mem::take).unwrap_or_default()),
            Err(error) if error.code() == Some(404) => {
                bail!("the server does not serve the Metrics API ({METRICS_API})")
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Sorts by `--sort-by`; without it, keeps the server's order.
    fn sort<T>(&self, items: &mut [T], usage: impl Fn(&T) -> Usage) {
        if let Some(by) = self.sort_by {
            items.sort_by_key(|item| std::cmp::Reverse(usage(item).amount(by)));
        }
    }
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}
