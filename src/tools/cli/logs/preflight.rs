//! Compares a command that would read existing pods with the retained logs, before anything is printed.

use crate::logs::LogsOptions;
use crate::logs::search::statuses;
use crate::pods::{default_container, resolve_pods};
use raftsman_apimachinery::value::At as _;
use raftsman_client::connect::Cluster;
use raftsman_logs::search::Query;
use raftsman_logs::search::api::{Frame, SEARCH_PATH, Stream};
use serde_json::Value;

/// The container instances that have retained lines.
#[derive(Default)]
struct Retained {
    streams: Vec<Stream>,
    failed_hosts: Vec<String>,
}

/// Fails if the master rejects the name of the node or container.
pub(super) async fn check_names(cluster: &Cluster, query: &Query) -> anyhow::Result<()> {
    if query.node.is_none() && query.container.is_none() {
        return Ok(());
    }

    match cluster.lines(&search_path(query, 0), "application/x-ndjson").await {
        Err(error) if error.code() == Some(400) => Err(error.into()),
        _ => Ok(()),
    }
}

/// Whether an unfiltered workload or selector is read from the nodes, as kubectl does. That gives the exact bytes and
/// the lines that are not collected yet, so it is preferred unless it leaves out lines that a filter would find.
pub(super) async fn reads_from_nodes(cluster: &Cluster, options: &LogsOptions, query: &Query) -> bool {
    let Some(pods) = existing_pods(cluster, options).await else { return false };
    let Some(retained) = list_retained(cluster, query).await else { return true };

    // Retained logs have the labels from a container's start, so a search misses a pod that was labeled later.
    let is_missed = |pod: &Value| {
        pod.text("status.phase") == "Running" && !retained.streams.iter().any(|stream| belongs_to(stream, pod))
    };
    if options.selector.is_some() && pods.iter().any(is_missed) {
        return true;
    }

    let reads_all_containers = options.all_containers || options.is_search() || query.container.is_some();
    retained.streams.iter().all(|stream| {
        let Some(pod) = pods.iter().find(|pod| belongs_to(stream, pod)) else { return false };

        !retained.failed_hosts.contains(&stream.node)
            && is_latest_instance(stream, pod)
            && (reads_all_containers || stream.container.as_deref() == default_container(pod))
    })
}

/// `None` unless kubectl would read all of them.
async fn existing_pods(cluster: &Cluster, options: &LogsOptions) -> Option<Vec<Value>> {
    let Some(workload) = options.what.first() else {
        let list = cluster.read(&options.pods_path(cluster, &[])).await.ok()?;
        return Some(list.list("items").to_vec());
    };

    resolve_pods(cluster, workload).await.ok().filter(|pods| pods.len() == 1 || options.all_pods)
}

/// `None` if the master cannot search.
async fn list_retained(cluster: &Cluster, query: &Query) -> Option<Retained> {
    let mut frames = cluster.lines(&search_path(query, 1), "application/x-ndjson").await.ok()?;
    let mut retained = Retained::default();

    loop {
        let frame = frames.next().await.ok()??;

        match serde_json::from_slice::<Frame>(&frame).ok()? {
            Frame::Stream(stream) => retained.streams.push(stream),
            Frame::Warning(warning) => retained.failed_hosts.push(warning.host),
            Frame::End { .. } => return Some(retained),
            _ => {}
        }
    }
}

/// A search for the last `tail` lines of each container instance that `query` names.
fn search_path(query: &Query, tail: u64) -> String {
    let Query { namespace, node, pod, container, workload, label_selector, .. } = query.clone();
    let names =
        Query { namespace, node, pod, container, workload, label_selector, tail: Some(tail), ..Query::default() };

    format!("{SEARCH_PATH}?{}", names.encode())
}

fn belongs_to(stream: &Stream, pod: &Value) -> bool {
    stream.pod_uid.as_deref() == Some(pod.text("metadata.uid"))
}

fn is_latest_instance(stream: &Stream, pod: &Value) -> bool {
    let status = statuses(pod).find(|status| Some(status.text("name")) == stream.container.as_deref());
    let restarts = status.and_then(|status| status.int("restartCount")).unwrap_or_default();

    i64::from(stream.restart_count.unwrap_or_default()) == restarts
}
