//! Resolves a command-line argument to pods: `web`, `pod/web`, or a workload such as `deploy/web`.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/kubectl/pkg/polymorphichelpers/attachablepodforobject.go`.

use crate::resources::{Catalog, Selection, parse_arguments, query};
use anyhow::{Context, bail};
use raftsman_apimachinery::selector::Selector;
use raftsman_client::connect::{ClientError, Cluster};
use serde_json::Value;
use std::cmp::Reverse;

pub fn pod_path(namespace: &str, name: &str) -> String {
    format!("/api/v1/namespaces/{namespace}/pods/{}", crate::resources::escape(name))
}

/// Resolves `POD` or `TYPE/NAME` to pods, best first, as kubectl ranks them.
///
/// # Errors
///
/// Fails if there is no such pod.
pub async fn resolve_pods(cluster: &Cluster, argument: &str) -> anyhow::Result<Vec<Value>> {
    let namespace = cluster.namespace();
    match argument.split_once('/') {
        None => return Ok(vec![cluster.read(&pod_path(namespace, argument)).await?]),
        Some(("pod" | "pods" | "po", name)) => return Ok(vec![cluster.read(&pod_path(namespace, name)).await?]),
        Some(_) => {}
    }
    let catalog = Catalog::fetch(cluster).await?;
    let selections = parse_arguments(&catalog, &[argument.to_owned()])?;
    let Some(selection) = selections.first() else { bail!("{argument}: no resource specified") };
    workload_pods(cluster, selection).await.with_context(|| argument.to_owned())
}

/// Returns the pods of the selection's first object, best first.
///
/// # Errors
///
/// As for [`resolve_pods`].
pub async fn workload_pods(cluster: &Cluster, selection: &Selection) -> anyhow::Result<Vec<Value>> {
    let Selection { resource, names, .. } = selection;
    let name = names.first().map(String::as_str).unwrap_or_default();
    let namespace = selection.namespace(cluster);

    let object = cluster.read(&resource.object_path(namespace, name)).await?;
    if resource.kind == "Pod" {
        return Ok(vec![object]);
    }

    let selector = selector_of(&object).with_context(|| format!("{} have no pod selector", resource.plural))?;
    let mut pods = list_by_selector(cluster, namespace, &selector).await?;
    if pods.is_empty() {
        bail!("no pods found; see `raftsman describe {}/{name}`", resource.plural);
    }

    pods.sort_by_cached_key(rank);
    Ok(pods)
}

/// Lists the pods that match a label selector.
///
/// # Errors
///
/// Returns the server's error.
pub async fn list_by_selector(cluster: &Cluster, namespace: &str, selector: &str) -> Result<Vec<Value>, ClientError> {
    let query = query(&[("labelSelector", Some(selector.to_owned()))]);
    let list = cluster.read(&format!("/api/v1/namespaces/{namespace}/pods{query}")).await?;
    Ok(list["items"].as_array().cloned().unwrap_or_default())
}

/// A pod's sort key. The fields are compared in this order, and the least pod is preferred.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_terminating: bool,
    is_ready: Reverse<bool>,
    is_running: Reverse<bool>,
    is_scheduled: Reverse<bool>,
    created: String,
}

fn rank(pod: &Value) -> Rank {
    let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();

    Rank {
        is_terminating: !pod["metadata"]["deletionTimestamp"].is_null(),
        is_ready: Reverse(conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True")),
        is_running: Reverse(pod["status"]["phase"] == "Running"),
        is_scheduled: Reverse(pod["spec"]["nodeName"].is_string()),
        created: pod["metadata"]["creationTimestamp"].as_str().unwrap_or_default().to_owned(),
    }
}

/// Converts `spec.selector`, a label map or a LabelSelector, to query syntax.
pub fn selector_of(object: &Value) -> Option<String> {
    let selector = Selector::from_json(object.pointer("/spec/selector")?).ok()?.to_string();
    Some(selector).filter(|selector| !selector.is_empty())
}

/// The annotated default container, or else the first.
pub fn default_container(pod: &Value) -> Option<&str> {
    annotated_container(pod).or_else(|| container_names(pod).next())
}

/// Returns [`default_container`]. Unless `quiet`, prints a notice if that is merely the first of several.
pub fn choose_container(pod: &Value, quiet: bool) -> Option<String> {
    let chosen = default_container(pod)?;

    let names: Vec<&str> = container_names(pod).collect();
    if !quiet && names.len() > 1 && annotated_container(pod).is_none() {
        eprintln!("Defaulted container \"{chosen}\" out of: {}", names.join(", "));
    }

    Some(chosen.to_owned())
}

fn annotated_container(pod: &Value) -> Option<&str> {
    let annotated = pod["metadata"]["annotations"]["kubectl.kubernetes.io/default-container"].as_str()?;

    container_names(pod).find(|name| *name == annotated)
}

fn container_names(pod: &Value) -> impl Iterator<Item = &str> {
    pod["spec"]["containers"].as_array().into_iter().flatten().filter_map(|container| container["name"].as_str())
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_client::connect::fake::{FakeCluster, FakeResponse};
    use serde_json::json;

    #[test]
    fn selectors_of_both_forms() {
        assert_eq!(selector_of(&json!({"spec": {"selector": {"a": "b"}}})).unwrap(), "a=b");
        let labels = json!({"spec": {"selector": {"matchLabels": {"a": "b", "c": "d"}, "matchExpressions": [
            {"key": "e", "operator": "In", "values": ["f", "g"]}, {"key": "h", "operator": "DoesNotExist"}]}}});
        assert_eq!(selector_of(&labels).unwrap(), "a=b,c=d,e in (f,g),!h");
        let set = json!({"spec": {"selector": {"matchExpressions": [{"key": "e", "operator": "Exists"}]}}});
        assert_eq!(selector_of(&set).unwrap(), "e");
        assert_eq!(selector_of(&json!({"spec": {}})), None);
    }

    fn pod(name: &str, phase: &str, ready: &str, terminating: bool) -> Value {
        let mut pod = json!({
            "metadata": {"name": name}, "spec": {"nodeName": "n1"},
            "status": {"phase": phase, "conditions": [{"type": "Ready", "status": ready}]},
        });
        if terminating {
            pod["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        }
        pod
    }

    #[tokio::test]
    async fn resolves_workload_to_ranked_pods() {
        let fake = FakeCluster::new();
        let server = fake
            .server(|line| {
                let body = if line.contains("/apis ") || line.ends_with("/apis") {
                    json!({"kind": "APIGroupDiscoveryList", "items": [{"metadata": {"name": "apps"}, "versions": [
                        {"version": "v1", "resources": [{"resource": "deployments", "singularResource": "deployment",
                         "shortNames": ["deploy"], "responseKind": {"kind": "Deployment"}, "scope": "Namespaced"}]}]}]})
                } else if line.contains("/deployments/web") {
                    json!({"spec": {"selector": {"matchLabels": {"app": "web"}}}})
                } else if line.contains("/pods?labelSelector=app%3Dweb") {
                    json!({"items": [pod("starts", "Pending", "False", false), pod("ends", "Running", "True", true),
                                     pod("serves", "Running", "True", false), pod("ails", "Running", "False", false)]})
                } else {
                    json!({"kind": "APIGroupDiscoveryList", "items": []})
                };
                FakeResponse::Json(200, body.to_string())
            })
            .await;
        let cluster = fake.cluster(&[server.address]).await;

        let pods = resolve_pods(&cluster, "deploy/web").await.unwrap();
        let names: Vec<&str> = pods.iter().filter_map(|pod| pod["metadata"]["name"].as_str()).collect();
        assert_eq!(names, ["serves", "ails", "starts", "ends"]);

        assert!(resolve_pods(&cluster, "nothing/web").await.is_err());
    }
}
