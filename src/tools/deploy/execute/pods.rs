//! Evictions and disruption budgets.

use anyhow::{bail, ensure};
use http::Method;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::core::{Selector, SelectorExt as _};
use raftsman_client::connect::Cluster;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Cordons the node and requests the eviction of its pods. Succeeds once none is left.
pub async fn try_drain(api: &Cluster, node: &str) -> anyhow::Result<()> {
    patch_node(api, node, &json!({ "spec": { "unschedulable": true } })).await?;

    let pods = pods_on(api, node).await?;
    let mut terminating = Vec::new();
    let mut refused = Vec::new();
    for pod in pods.iter().filter(|pod| must_be_evicted(pod)) {
        let namespace = text(pod, "namespace");
        let name = text(pod, "name");
        terminating.push(format!("{namespace}/{name}"));
        if !pod["metadata"]["deletionTimestamp"].is_null() {
            continue;
        }

        let eviction = json!({
            "apiVersion": "policy/v1", "kind": "Eviction", "metadata": { "namespace": namespace, "name": name },
            // A pod that has taken the name since may run elsewhere.
            "deleteOptions": { "preconditions": { "uid": text(pod, "uid") } },
        });
        let path = format!("/api/v1/namespaces/{namespace}/pods/{name}/eviction");
        if let Err(error) = api.write(Method::POST, &path, "application/json", &eviction).await {
            refused.push(format!("pod {namespace}/{name}: {}", error.message()));
        }
    }

    ensure!(refused.is_empty(), refused.join("; "));
    ensure!(terminating.is_empty(), "pods are terminating: {}", terminating.join(", "));
    Ok(())
}

/// Fails while a budget that covers a pod on one of `nodes` is used up by pods that are down.
pub async fn check_budgets(api: &Cluster, nodes: &[&str]) -> anyhow::Result<()> {
    let budgets = list(api, "/apis/policy/v1/poddisruptionbudgets").await?;
    let used_up: Vec<&Value> = budgets.iter().filter(|budget| is_used_up(budget)).collect();
    if used_up.is_empty() {
        return Ok(());
    }

    for node in nodes {
        let pods = pods_on(api, node).await?;
        if let Some(budget) = used_up.iter().find(|budget| pods.iter().any(|pod| covers(budget, pod))) {
            let namespace = text(budget, "namespace");
            let name = text(budget, "name");
            let status = &budget["status"];
            bail!(
                "PodDisruptionBudget {namespace}/{name} has pods on {node} and is used up: {} of {} pods are healthy",
                status["currentHealthy"],
                status["expectedPods"]
            );
        }
    }

    Ok(())
}

pub async fn patch_node(api: &Cluster, node: &str, patch: &Value) -> anyhow::Result<()> {
    api.write(Method::PATCH, &format!("/api/v1/nodes/{node}"), "application/merge-patch+json", patch).await?;
    Ok(())
}

async fn pods_on(api: &Cluster, node: &str) -> anyhow::Result<Vec<Value>> {
    list(api, &format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{node}")).await
}

async fn list(api: &Cluster, path: &str) -> anyhow::Result<Vec<Value>> {
    Ok(api.read(path).await?["items"].as_array_mut().map(std::mem::take).unwrap_or_default())
}

fn text<'a>(object: &'a Value, field: &str) -> &'a str {
    object["metadata"][field].as_str().unwrap_or_default()
}

/// DaemonSet pods and static pods would come back at once.
fn must_be_evicted(pod: &Value) -> bool {
    let mut owners = pod["metadata"]["ownerReferences"].as_array().into_iter().flatten();
    !owners.any(|owner| owner["kind"] == "DaemonSet")
        && pod["metadata"]["annotations"]["kubernetes.io/config.mirror"].is_null()
}

/// A budget that never allows a disruption is not used up while all its pods are healthy: a restart evicts none.
fn is_used_up(budget: &Value) -> bool {
    let count = |field: &str| budget["status"][field].as_i64().unwrap_or(0);
    count("disruptionsAllowed") == 0 && count("currentHealthy") < count("expectedPods")
}

fn covers(budget: &Value, pod: &Value) -> bool {
    let selector = serde_json::from_value::<LabelSelector>(budget["spec"]["selector"].clone()).ok();
    let selector = selector.and_then(|selector| Selector::try_from(selector).ok());
    let labels: BTreeMap<String, String> =
        serde_json::from_value(pod["metadata"]["labels"].clone()).unwrap_or_default();
    text(budget, "namespace") == text(pod, "namespace") && selector.is_some_and(|selector| selector.matches(&labels))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn budget_blocks_a_restart_only_while_pods_are_down() {
        let budget = |allowed: u32, healthy: u32| json!({ "status": { "disruptionsAllowed": allowed, "currentHealthy": healthy, "expectedPods": 3 } });
        assert!(is_used_up(&budget(0, 2)));
        assert!(!is_used_up(&budget(0, 3)) && !is_used_up(&budget(1, 2)));
    }

    #[test]
    fn budget_covers_selected_pods_of_its_namespace() {
        let budget = |selector: Value| json!({ "metadata": { "namespace": "a" }, "spec": { "selector": selector } });
        let pod =
            |namespace: &str, app: &str| json!({ "metadata": { "namespace": namespace, "labels": { "app": app } } });
        let web = budget(json!({ "matchLabels": { "app": "web" } }));
        assert!(covers(&web, &pod("a", "web")) && !covers(&web, &pod("b", "web")) && !covers(&web, &pod("a", "db")));
        assert!(covers(&budget(json!({})), &pod("a", "db")) && !covers(&budget(Value::Null), &pod("a", "db")));
    }
}
