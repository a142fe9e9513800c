//! Faults that are ordinary API requests: deletions, drains and rolling restarts.

use super::inventory::{Inventory, OwnedPod};
use super::reference::Reference;
use anyhow::ensure;
use http::Method;
use k8s_openapi::api::core::v1::Pod;
use raftsman_api::fencing::{has_grant, has_identity};
use raftsman_client::connect::Cluster;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const ROLLOUT_TIMEOUT: Duration = Duration::from_secs(600);
const MERGE_PATCH: &str = "application/merge-patch+json";

/// A forced deletion would let the replacement of a pod with an identity start while the old one still writes.
fn kill_grace_seconds(pod: &Pod) -> u32 {
    (has_identity(pod) || has_grant(pod)).into()
}

pub async fn kill(api: &Cluster, pod: &OwnedPod) -> anyhow::Result<()> {
    let options = json!({
        "kind": "DeleteOptions", "apiVersion": "v1",
        "gracePeriodSeconds": kill_grace_seconds(&pod.typed()?), "preconditions": { "uid": pod.uid() },
    });
    api.write(Method::DELETE, &pod.path(), "application/json", &options).await?;
    Ok(())
}

pub async fn is_cordoned(api: &Cluster, node: &str) -> anyhow::Result<bool> {
    Ok(api.read(&format!("/api/v1/nodes/{node}")).await?["spec"]["unschedulable"] == true)
}

pub async fn set_cordoned(api: &Cluster, node: &str, cordoned: bool) -> anyhow::Result<()> {
    let patch = json!({ "spec": { "unschedulable": cordoned } });
    api.write(Method::PATCH, &format!("/api/v1/nodes/{node}"), MERGE_PATCH, &patch).await?;
    Ok(())
}

/// Evicts as many of the pods as their disruption budgets allow within `length`.
pub async fn evict(api: &Cluster, pods: &[OwnedPod], length: Duration) -> anyhow::Result<()> {
    let start = Instant::now();
    let mut remaining: Vec<&OwnedPod> = pods.iter().collect();

    while !remaining.is_empty() && start.elapsed() < length {
        for pod in std::mem::take(&mut remaining) {
            let eviction = json!({
                "apiVersion": "policy/v1", "kind": "Eviction",
                "metadata": { "namespace": pod.namespace(), "name": pod.name() },
                "deleteOptions": { "preconditions": { "uid": pod.uid() } },
            });
            match api.write(Method::POST, &format!("{}/eviction", pod.path()), "application/json", &eviction).await {
                Err(error) if error.code() == Some(429) => remaining.push(pod),
                Err(error) if !matches!(error.code(), Some(404 | 409)) => return Err(error.into()),
                _ => {}
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    ensure!(remaining.len() < pods.len(), "disruption budgets allowed no eviction");
    Ok(())
}

/// Starts a rollout as `kubectl rollout restart` does.
pub async fn restart(inventory: &Inventory, workload: &Reference) -> anyhow::Result<()> {
    let object = inventory.read(workload).await?;
    ensure!(object["spec"]["paused"] != true, "{workload} is paused");
    ensure!(object["spec"]["updateStrategy"]["type"] != "OnDelete", "{workload} has the update strategy OnDelete");

    let annotations = json!({ "kubectl.kubernetes.io/restartedAt": jiff::Timestamp::now().to_string() });
    let patch = json!({ "spec": { "template": { "metadata": { "annotations": annotations } } } });
    inventory.api.write(Method::PATCH, &inventory.path(workload)?, MERGE_PATCH, &patch).await?;
    Ok(())
}

pub async fn wait_for_rollout(inventory: &Inventory, workload: &Reference) -> anyhow::Result<()> {
    let start = Instant::now();
    while !inventory.read(workload).await.is_ok_and(|object| is_rolled_out(&object)) {
        ensure!(start.elapsed() < ROLLOUT_TIMEOUT, "{workload} did not roll out in {} s", ROLLOUT_TIMEOUT.as_secs());
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

fn is_rolled_out(workload: &Value) -> bool {
    let number = |value: &Value| value.as_i64().unwrap_or_default();
    let status = |field: &str| number(&workload["status"][field]);
    if status("observedGeneration") < number(&workload["metadata"]["generation"]) {
        return false;
    }
    if workload["kind"] == "DaemonSet" {
        return status("updatedNumberScheduled").min(status("numberReady")) >= status("desiredNumberScheduled");
    }

    let desired = number(&workload["spec"]["replicas"]);
    let held_back = number(&workload["spec"]["updateStrategy"]["rollingUpdate"]["partition"]);
    status("replicas") == desired
        && status("readyReplicas") == desired
        && status("updatedReplicas") >= desired - held_back
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_with_an_identity_is_never_deleted_by_force() -> anyhow::Result<()> {
        for (kind, grace_seconds) in [("StatefulSet", 1), ("ReplicaSet", 0)] {
            let owner = json!({ "apiVersion": "apps/v1", "kind": kind, "name": "x", "uid": "u", "controller": true });
            let pod: Pod = serde_json::from_value(json!({ "metadata": { "ownerReferences": [owner] } }))?;
            assert_eq!(kill_grace_seconds(&pod), grace_seconds, "{kind}");
        }
        Ok(())
    }
}
