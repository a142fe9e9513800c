//! Hands the Nodes of a restored backup to the hosts of the new cluster.
//!
//! Masters give a Node's name only to the host at its recorded address, and believe its last status, because after an
//! ordinary restore the old hosts run on. Only `up --restore` knows that its hosts are new, and that the old ones will never
//! reach these masters. It therefore corrects the objects itself, before any node starts.

use crate::command::progress::Progress;
use crate::command::{cluster_dir, heal, wait};
use crate::net::{Links, Namespaces};
use crate::plan::LocalCluster;
use anyhow::Context;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::Method;
use raftsman_api::simulation;
use raftsman_client::connect::Cluster;
use raftsman_config::Role;
use raftsman_util::error::error_chain;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;

const CONCURRENT_WRITES: usize = 32;
const REASON: &str = "Restored";

/// Starts the masters of a restored cluster, corrects its objects, and marks the restore as complete.
pub async fn complete_restore(
    cluster: &mut LocalCluster,
    links: &Links,
    timeout: Duration,
    progress: &mut Progress,
) -> anyhow::Result<()> {
    progress.begin("restore");
    // The saved plan keeps the mark until the end, so that no node starts after an interruption.
    cluster.restoring = false;

    let namespaces = Namespaces::default();
    heal::ensure_network(cluster, &cluster.hosts, &namespaces, links).await?;
    for master in cluster.hosts_with_role(Role::Master) {
        heal::ensure_process(cluster, master, &namespaces)?;
    }

    // The leader already counts the nodes' silence, so do not wait for the other masters to catch up.
    let api = wait::client(cluster).await?;
    let first_master = LocalCluster { hosts: cluster.hosts.iter().take(1).cloned().collect(), ..cluster.clone() };
    wait::masters(&first_master, &api, &namespaces, timeout, progress).await?;

    let nodes = adopt_nodes(cluster, &api).await?;
    cluster_dir::write(cluster)?;

    // A webhook of the backup may reject these writes until its pods run, which they then never would.
    if let Err(error) = mark_pods_not_ready(&api, &nodes).await {
        progress.note(&format!("some pods still show their status from the backup: {}", error_chain(error.as_ref())));
    }

    progress.done(&format!("{} Nodes in the backup", nodes.len()));
    Ok(())
}

/// Returns the names of the Nodes that are not simulated.
async fn adopt_nodes(cluster: &LocalCluster, api: &Cluster) -> anyhow::Result<BTreeSet<String>> {
    let nodes = api.read(&format!("/api/v1/nodes?labelSelector=%21{}", simulation::LABEL)).await?;
    let names: BTreeSet<String> = wait::items(&nodes).filter_map(wait::name).map(str::to_owned).collect();

    let patches = names.iter().map(|name| {
        let address = cluster.nodes().find(|host| host.name == *name).map(|host| host.address);
        (format!("/api/v1/nodes/{name}"), node_status(address))
    });
    patch_statuses(api, patches.collect()).await?;

    Ok(names)
}

/// The patch of a Node's status. `address` is that of the new host with its name, if there is one.
///
/// A Node that has a host keeps its condition, because any other value would evict its pods. It loses the time of its last
/// report instead, for which [`has_reported`] waits.
fn node_status(address: Option<Ipv4Addr>) -> Value {
    match address {
        Some(address) => json!({
            "addresses": [{ "type": "InternalIP", "address": address }, { "$patch": "replace" }],
            "conditions": [{ "type": "Ready", "lastHeartbeatTime": null }],
        }),
        None => {
            let message = "the restored cluster has no host of this name";
            json!({ "conditions": [{ "type": "Ready", "status": "Unknown", "reason": REASON, "message": message }] })
        }
    }
}

/// Whether a Node is ready according to its new host, and not only according to the backup.
pub fn has_reported(node: &Value) -> bool {
    let mut conditions = node["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|condition| {
        condition["type"] == "Ready" && condition["status"] == "True" && condition["lastHeartbeatTime"].is_string()
    })
}

async fn mark_pods_not_ready(api: &Cluster, nodes: &BTreeSet<String>) -> anyhow::Result<()> {
    let pods = api.read("/api/v1/pods?fieldSelector=status.phase%3DRunning").await?;

    let patches = wait::items(&pods).filter_map(|pod| {
        nodes.get(pod["spec"]["nodeName"].as_str()?)?;
        let path = format!("/api/v1/namespaces/{}/pods/{}", pod["metadata"]["namespace"].as_str()?, wait::name(pod)?);
        Some((path, pod_status(pod)))
    });
    patch_statuses(api, patches.collect()).await
}

/// The patch of the status of a pod that ran when the backup was taken.
fn pod_status(pod: &Value) -> Value {
    let conditions =
        ["Ready", "ContainersReady"].map(|kind| json!({ "type": kind, "status": "False", "reason": REASON }));

    let mut containers = pod["status"]["containerStatuses"].clone();
    for container in containers.as_array_mut().into_iter().flatten().filter_map(Value::as_object_mut) {
        container.insert("ready".to_owned(), false.into());
    }

    json!({ "conditions": conditions, "containerStatuses": containers })
}

/// Patches the status of the object at each path, unless a controller has deleted it meanwhile.
async fn patch_statuses(api: &Cluster, patches: Vec<(String, Value)>) -> anyhow::Result<()> {
    let patch = async |(path, status): (String, Value)| {
        let path = format!("{path}/status");
        let body = json!({ "status": status });

        match api.write(Method::PATCH, &path, "application/strategic-merge-patch+json", &body).await {
            Err(error) if error.code() != Some(404) => Err(error).with_context(|| format!("failed to update {path}")),
            _ => Ok(()),
        }
    };

    stream::iter(patches).map(patch).buffer_unordered(CONCURRENT_WRITES).try_collect().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_not_ready_before_its_new_host_reports() {
        let node = |condition: Value| json!({ "status": { "conditions": [condition] } });
        let reported = json!({ "type": "Ready", "status": "True", "lastHeartbeatTime": "2026-01-01T00:00:00Z" });
        assert!(has_reported(&node(reported.clone())));

        for address in [Some(Ipv4Addr::new(10, 89, 1, 21)), None] {
            let mut adopted = reported.clone();
            for (field, value) in node_status(address)["conditions"][0].as_object().unwrap() {
                adopted[field] = value.clone();
            }

            assert!(!has_reported(&node(adopted.clone())), "{adopted}");
            assert_eq!(adopted["status"] == "True", address.is_some(), "only a Node without a host loses its pods");
        }
    }

    #[test]
    fn a_restored_pod_and_its_containers_are_not_ready() {
        let pod = json!({ "status": { "containerStatuses": [{ "name": "c", "ready": true, "restartCount": 2 }] } });

        let status = pod_status(&pod);

        assert_eq!(status["containerStatuses"], json!([{ "name": "c", "ready": false, "restartCount": 2 }]));
        assert_eq!(status["conditions"][0], json!({ "type": "Ready", "status": "False", "reason": "Restored" }));
    }
}
