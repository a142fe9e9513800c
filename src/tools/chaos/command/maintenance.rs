//! Faults that are ordinary API requests: deletions, drains and rolling restarts.

use super::inventory::{Inventory, OwnedPod};
use super::reference::Reference;
use anyhow::{Context, anyhow, ensure};
use http::Method;
use k8s_openapi::api::core::v1::Pod;
use raftsman_api::fencing::{has_grant, has_identity};
use raftsman_client::connect::Cluster;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const ROLLOUT_TIMEOUT: Duration = Duration::from_secs(600);
/// Beyond a pod's grace period. Another fault may keep its node or the masters down meanwhile.
const TERMINATION_MARGIN: Duration = Duration::from_secs(600);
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

/// The old pods may still be terminating afterwards; see [`wait_for_termination`].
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

/// Waits until those of the pods that are being deleted have stopped.
///
/// Workloads stop counting a pod when its deletion begins. It may serve through a long `preStop` hook, and its clients
/// notice the loss only then.
pub async fn wait_for_termination(api: &Cluster, pods: &[OwnedPod]) -> anyhow::Result<()> {
    let start = Instant::now();

    for pod in pods {
        let grace_seconds = pod.object["spec"]["terminationGracePeriodSeconds"].as_u64().unwrap_or_default();
        let timeout = Duration::from_secs(grace_seconds).saturating_add(TERMINATION_MARGIN);

        while let Err(error) = check_not_stopping(api, pod).await {
            if start.elapsed() >= timeout {
                let name = pod.qualified_name();
                return Err(error).context(format!("pod {name} did not stop in {} s", timeout.as_secs()));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}

async fn check_not_stopping(api: &Cluster, pod: &OwnedPod) -> anyhow::Result<()> {
    match api.read(&pod.path()).await {
        Ok(current) if is_stopping(pod, &current) => Err(anyhow!("it is still terminating; check node {}", pod.node())),
        Err(error) if error.code() != Some(404) => Err(error.into()),
        _ => Ok(()),
    }
}

/// `current` is the object that has the pod's name now.
fn is_stopping(pod: &OwnedPod, current: &Value) -> bool {
    let current = OwnedPod { object: current.clone(), owners: Vec::new() };

    current.uid() == pod.uid() && current.is_terminating() && !current.is_finished()
}

#[cfg(test)]
mod tests {
    use super::super::inventory::test_pod;
    use super::*;

    #[test]
    fn a_deleted_pod_is_awaited_until_its_containers_have_ended() {
        let pod = test_pod("web", "a", "n1");
        let mut current = pod.object.clone();
        assert!(!is_stopping(&pod, &current), "a budget or a partition spared it");

        current["metadata"]["deletionTimestamp"] = json!("2027-01-01T00:00:00Z");
        assert!(is_stopping(&pod, &current), "its preStop hook runs");
        assert!(!is_stopping(&test_pod("web", "b", "n1"), &current), "another pod has taken its name");

        current["status"]["phase"] = json!("Succeeded");
        assert!(!is_stopping(&pod, &current), "only a finalizer keeps it");
    }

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
