//! Reads what the rules need. All the I/O of the check is here.

use super::hosts::Hosts;
use super::snapshot::{FailedRead, NODES, Snapshot, Source};
use crate::members::{MEMBERS_PATH, parse_members};
use crate::resources::query;
use anyhow::{Context, bail, ensure};
use raftsman_apimachinery::value::At;
use raftsman_client::connect::Cluster;
use raftsman_client::output::format_error;
use serde_json::Value;
use std::collections::BTreeSet;

const PAGE_SIZE: usize = 500;

pub(super) async fn hosts(cluster: &Cluster) -> anyhow::Result<Hosts> {
    // First, because it fails without a quorum, when the level and the members may be outdated.
    let nodes = list(cluster, &NODES).await.context("failed to list nodes")?;

    let status = cluster.read("/raftsman/v1/status").await.context("failed to read the cluster level")?;
    let cluster_level = status.int("clusterLevel").and_then(|level| u32::try_from(level).ok());

    let masters = parse_members(&cluster.read(MEMBERS_PATH).await.context("failed to list the masters")?);
    ensure!(masters.iter().any(|master| master.version.is_some()), "no master reports its version");

    // A cluster has no level until a leader has set one.
    Ok(Hosts { cluster_level: cluster_level.unwrap_or(0), masters, nodes, stopped: Vec::new() })
}

/// Goes on after a list that fails, so that one run reports all it can. The snapshot records the failure.
pub(super) async fn snapshot(cluster: &Cluster, hosts: Hosts, sources: &BTreeSet<Source>) -> Snapshot {
    let mut snapshot = Snapshot::new(hosts);

    for source in sources {
        match list(cluster, source).await {
            Ok(objects) => snapshot.insert(*source, objects),
            Err(error) => snapshot.failed_reads.push(FailedRead { source: *source, error: format_error(&error) }),
        }
    }

    for master in snapshot.hosts.earlier_masters() {
        let config = host_config(cluster, &master.name).await.map_err(|error| format_error(&error));
        snapshot.master_configs.insert(master.name.clone(), config);
    }

    snapshot
}

/// Only a support bundle's part shows a host's settings. The request is a POST, but changes nothing.
async fn host_config(cluster: &Cluster, host: &str) -> anyhow::Result<Value> {
    let path = format!("/raftsman/v1/support/hosts/{host}");
    let report = cluster.write(http::Method::POST, &path, "application/json", &serde_json::json!({})).await?;

    let config: Value = serde_yaml::from_str(report.text("config"))?;
    ensure!(config.is_object(), "the response has no configuration");

    Ok(config)
}

/// Lists the objects of all namespaces, page by page, and adds the `apiVersion` and `kind` that list items lack.
async fn list(cluster: &Cluster, source: &Source) -> anyhow::Result<Vec<Value>> {
    let mut objects = Vec::new();
    let mut limit = Some(PAGE_SIZE.to_string());
    let mut token: Option<String> = None;

    loop {
        let selector = source.name.map(|name| format!("metadata.name={name}"));
        let parameters = query(&[("fieldSelector", selector), ("limit", limit.clone()), ("continue", token.clone())]);

        let mut page = match cluster.read(&format!("{}{parameters}", source.path())).await {
            Ok(page) => page,
            // The token has expired. Paging again could fail in the same way, so client-go too reads the whole list.
            Err(error) if token.is_some() && error.code() == Some(410) => {
                objects.clear();
                limit = None;
                token = None;
                continue;
            }
            Err(error) if source.is_custom && error.code() == Some(404) => return Ok(Vec::new()),
            Err(error) => return Err(error.into()),
        };

        let Some(Value::Array(items)) = page.get_mut("items").map(Value::take) else {
            bail!("the response is not a list");
        };
        for item in items {
            let Value::Object(mut object) = item else { bail!("an item of the list is not an object") };
            object.insert("apiVersion".to_owned(), source.api_version.into());
            object.insert("kind".to_owned(), source.kind.into());
            objects.push(Value::Object(object));
        }

        token = page["metadata"]["continue"].as_str().filter(|token| !token.is_empty()).map(str::to_owned);
        if token.is_none() {
            return Ok(objects);
        }
    }
}
