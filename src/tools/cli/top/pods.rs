//! `raftsman top pods`.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/kubectl/pkg/cmd/top/top_pod.go`.

use super::{CommonOptions, METRICS_API, Usage, text};
use crate::resources::escape;
use clap::Args;
use raftsman_client::connect::Cluster;
use raftsman_client::output::columns;
use serde_json::Value;
use std::process::ExitCode;

/// `raftsman top pods`.
#[derive(Debug, Args)]
pub struct PodsOptions {
    #[command(flatten)]
    pub(super) common: CommonOptions,
    /// List pods in all namespaces
    #[arg(short = 'A', long, conflicts_with = "name")]
    all_namespaces: bool,
    /// Field selector to filter on
    #[arg(long, value_name = "SELECTOR", conflicts_with = "name")]
    field_selector: Option<String>,
    /// Show the usage of each container
    #[arg(long)]
    containers: bool,
    /// Print the total usage
    #[arg(long)]
    sum: bool,
}

pub(super) async fn run(options: &PodsOptions) -> anyhow::Result<ExitCode> {
    let cluster = Cluster::open(&options.common.target).await?;
    let scope = (!options.all_namespaces).then(|| cluster.namespace());
    let path = match scope {
        Some(namespace) => format!("{METRICS_API}/namespaces/{}/pods", escape(namespace)),
        None => format!("{METRICS_API}/pods"),
    };

    let pods = options.common.items(&cluster, &path, options.field_selector.as_ref()).await?;
    match scope {
        _ if !pods.is_empty() => raftsman_client::out!("{}", table(options, pods)),
        Some(namespace) => eprintln!("No resources found in {namespace} namespace."),
        None => eprintln!("No resources found"),
    }

    Ok(ExitCode::SUCCESS)
}

pub(super) fn table(options: &PodsOptions, mut pods: Vec<Value>) -> String {
    options.common.sort(&mut pods, pod_usage);

    let name_columns = [(options.all_namespaces, "NAMESPACE"), (options.containers, "POD"), (true, "NAME")];
    let name_columns: Vec<&str> = name_columns.iter().filter(|(shown, _)| *shown).map(|(_, head)| *head).collect();
    let mut rows: Vec<Vec<String>> = Vec::new();
    if !options.common.no_headers {
        rows.push(name_columns.iter().chain(&["CPU(cores)", "MEMORY(bytes)"]).map(|head| (*head).to_owned()).collect());
    }

    for pod in &pods {
        let namespace = text(&pod["metadata"]["namespace"]);
        let name = text(&pod["metadata"]["name"]);
        let namespace = options.all_namespaces.then_some(namespace);
        let row = |names: Vec<String>, used: Usage| {
            namespace.iter().cloned().chain(names).chain([used.cpu(), used.memory()]).collect()
        };

        if !options.containers {
            rows.push(row(vec![name], pod_usage(pod)));
            continue;
        }

        let mut containers: Vec<&Value> = containers(pod).collect();
        options.common.sort(&mut containers, |container| Usage::from_resource_list(&container["usage"]));
        rows.extend(containers.iter().map(|container| {
            row(vec![name.clone(), text(&container["name"])], Usage::from_resource_list(&container["usage"]))
        }));
    }

    if options.sum {
        let sum: Usage = pods.iter().map(pod_usage).sum();
        let line = "_".repeat(8);
        for cells in [[line.clone(), line], [sum.cpu(), sum.memory()]] {
            rows.push(name_columns.iter().map(|_| String::new()).chain(cells).collect());
        }
    }

    columns(&rows)
}

fn containers(pod: &Value) -> impl Iterator<Item = &Value> {
    pod["containers"].as_array().into_iter().flatten()
}

/// The sum over the pod's containers.
fn pod_usage(pod: &Value) -> Usage {
    containers(pod).map(|container| Usage::from_resource_list(&container["usage"])).sum()
}
