//! `raftsman describe`: prints a readable description of objects, with their events.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/kubectl/pkg/describe/describe.go`.

mod events;
mod generic;
mod job;
mod node;
mod page;
mod pod;
mod service;
#[cfg(test)]
mod tests;
mod workload;

pub(crate) use events::table as events_table;
pub(crate) use page::Page;

use crate::manifest::ManifestSources;
use crate::resources::{Catalog, Resource, Selection, parse_arguments, query, select_from_manifests};
use anyhow::bail;
use clap::Args;
use raftsman_client::connect::{ClientError, Cluster};
use raftsman_client::kubeconfig::Target;
use raftsman_client::output::ErrorReporter;
use serde_json::Value;
use std::process::ExitCode;

/// `raftsman describe`.
#[derive(Debug, Args)]
pub struct DescribeOptions {
    #[command(flatten)]
    target: Target,
    /// TYPE [NAME...] or TYPE/NAME...; a name may be a prefix
    #[arg(value_name = "TYPE NAME")]
    what: Vec<String>,
    #[command(flatten)]
    sources: ManifestSources,
    /// Describe objects across all namespaces
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Label selector to filter on
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    selector: Option<String>,
    /// Show the events related to the object
    #[arg(long, default_value_t = true, action = clap::ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    show_events: bool,
    /// Accepted for compatibility with kubectl
    #[arg(long, value_name = "N", hide = true)]
    chunk_size: Option<u32>,
}

pub async fn run(options: &DescribeOptions) -> anyhow::Result<ExitCode> {
    if options.sources.is_specified() && (!options.what.is_empty() || options.selector.is_some()) {
        bail!("-f cannot be combined with names or --selector: the manifests specify what to describe");
    }

    let cluster = Cluster::open(&options.target).await?;
    let catalog = Catalog::fetch(&cluster).await?;

    let mut errors = ErrorReporter::default();
    let mut first = true;
    let selections = if options.sources.is_specified() {
        select_from_manifests(&options.sources, None, &catalog, &cluster, &options.target, &mut errors)?
    } else {
        parse_arguments(&catalog, &options.what)?
    };

    for selection in selections {
        let mut objects = Vec::new();
        if selection.names.is_empty() {
            objects = list(&cluster, options, &selection.resource).await?;
            if objects.is_empty() {
                match (!options.all_namespaces && selection.resource.namespaced).then(|| cluster.namespace()) {
                    Some(namespace) => eprintln!("No resources found in {namespace} namespace."),
                    None => eprintln!("No resources found"),
                }
            }
        }

        for name in &selection.names {
            match get_or_match_prefix(&cluster, options, &selection, name).await {
                Ok(matches) => objects.extend(matches),
                Err(error @ ClientError::Connect(_)) => return Err(error.into()),
                Err(error) => errors.report(&error.into()),
            }
        }

        for object in objects {
            if !first {
                raftsman_client::outln!("\n");
            }
            first = false;
            raftsman_client::out!("{}", describe(&cluster, options, &selection.resource, &object).await?);
        }
    }

    Ok(errors.exit_code())
}

async fn list(cluster: &Cluster, options: &DescribeOptions, resource: &Resource) -> Result<Vec<Value>, ClientError> {
    let scope = (!options.all_namespaces).then(|| cluster.namespace());
    let query = query(&[("labelSelector", options.selector.clone())]);
    let list = cluster.read(&format!("{}{query}", resource.collection_path(scope))).await?;

    let mut objects = list["items"].as_array().cloned().unwrap_or_default();
    for object in &mut objects {
        object["apiVersion"] = resource.api_version().into();
        object["kind"] = resource.kind.clone().into();
    }
    Ok(objects)
}

/// Gets the object by name or, if there is none, all objects whose names start with `name`.
async fn get_or_match_prefix(
    cluster: &Cluster,
    options: &DescribeOptions,
    selection: &Selection,
    name: &str,
) -> Result<Vec<Value>, ClientError> {
    match cluster.read(&selection.resource.object_path(selection.namespace(cluster), name)).await {
        Ok(object) => Ok(vec![object]),
        Err(error) if error.code() == Some(404) => {
            let has_prefix = |object: &Value| {
                object["metadata"]["name"].as_str().is_some_and(|candidate| candidate.starts_with(name))
            };

            let all = list(cluster, options, &selection.resource).await?;
            let matches: Vec<Value> = all.into_iter().filter(has_prefix).collect();
            if matches.is_empty() { Err(error) } else { Ok(matches) }
        }
        Err(error) => Err(error),
    }
}

async fn describe(
    cluster: &Cluster,
    options: &DescribeOptions,
    resource: &Resource,
    object: &Value,
) -> Result<String, ClientError> {
    let mut page = Page::default();
    page.metadata(object, resource.namespaced);

    match (resource.group.as_str(), resource.kind.as_str()) {
        ("", "Pod") => pod::describe(&mut page, object),
        ("", "Node") => {
            let name = object["metadata"]["name"].as_str().unwrap_or_default();
            let query = query(&[("fieldSelector", Some(format!("spec.nodeName={name}")))]);
            let pods = cluster.read(&format!("/api/v1/pods{query}")).await?;
            node::describe(&mut page, object, &pods);
        }
        ("", "Service") => {
            let name = object["metadata"]["name"].as_str().unwrap_or_default();
            let namespace = object["metadata"]["namespace"].as_str().unwrap_or_default();
            let query = query(&[("labelSelector", Some(format!("kubernetes.io/service-name={name}")))]);
            let path = format!("/apis/discovery.k8s.io/v1/namespaces/{namespace}/endpointslices{query}");
            // If EndpointSlices cannot be read, show no endpoints.
            service::describe(&mut page, object, &cluster.read(&path).await.unwrap_or_default());
        }
        ("batch", "Job") => job::describe(&mut page, object),
        ("apps", "Deployment") => {
            workload::describe(&mut page, object);

            let namespace = object["metadata"]["namespace"].as_str().unwrap_or_default();
            let query = query(&[("labelSelector", crate::pods::selector_of(object))]);
            let path = format!("/apis/apps/v1/namespaces/{namespace}/replicasets{query}");
            // A user who may not read ReplicaSets still sees the rest.
            workload::revisions(&mut page, object, &cluster.read(&path).await.unwrap_or_default());
        }
        ("apps", _) | ("", "ReplicationController") => workload::describe(&mut page, object),
        _ => generic::describe(&mut page, object),
    }

    if options.show_events {
        page.text(&events::table(cluster, object).await?);
    }

    Ok(page.finish())
}
