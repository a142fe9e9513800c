//! The test fixture: a namespace with probe pods and a Service.

use crate::check::capture::capture;
use crate::check::plan::{
    FixtureEndpoints, LARGE_PAYLOAD_BYTES, Node, Outcome, Probe, client_pod_name, server_pod_name,
};
use anyhow::{Context, bail};
use futures::{StreamExt, TryStreamExt};
use k8s_openapi::api::core::v1::{Namespace, Node as KubeNode, Pod, Service};
use kube::api::{Api, ApiResource, DeleteParams, DynamicObject, ListParams, PostParams, WatchEvent, WatchParams};
use raftsman_api::backend::{REACHABILITY_ANNOTATION, Reachability};
use raftsman_client::connect::Cluster;
use raftsman_decode::{FromJson, decoded};
use raftsman_util::error::error_chain;
use serde_json::json;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Name of the Service in front of the server pods.
const SERVICE: &str = "check";
/// Timeout for one attempt, including the exec overhead.
const PROBE_TIMEOUT: Duration = Duration::from_secs(15);
/// Service rules and DNS records take a moment to propagate after a pod becomes ready, so a failed probe is retried for
/// this long.
pub(super) const PROPAGATION_PERIOD: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// An untyped client for a kind. With [`decode`], it avoids compiling the kind's generated code again in this crate.
fn api<K: kube::Resource<DynamicType = ()>>(cluster: &Cluster, namespace: Option<&str>) -> Api<DynamicObject> {
    let client = cluster.client().clone();
    let resource = ApiResource::erase::<K>(&());
    match namespace {
        Some(namespace) => Api::namespaced_with(client, namespace, &resource),
        None => Api::all_with(client, &resource),
    }
}

fn decode<K: FromJson>(object: &DynamicObject) -> Result<K, serde_json::Error> {
    decoded(&serde_json::to_vec(object)?)
}

/// Returns the requested nodes, or all if none is named.
pub(super) async fn nodes(cluster: &Cluster, requested: &[String]) -> anyhow::Result<Vec<Node>> {
    let all = api::<KubeNode>(cluster, None).list(&ListParams::default()).await.context("list nodes")?;
    let all: Vec<KubeNode> = all.iter().map(decode).collect::<Result<_, _>>().context("list nodes")?;
    let mut nodes: Vec<Node> = all
        .iter()
        .filter_map(|node| {
            Some(Node { name: node.metadata.name.clone()?, problem: problem(node), reach: reachability(node) })
        })
        .collect();

    if let Some(unknown) = requested.iter().find(|requested| nodes.iter().all(|node| node.name != **requested)) {
        let names: Vec<_> = nodes.iter().map(|node| node.name.as_str()).collect();
        bail!("node {unknown:?} not found; available nodes: {}", names.join(", "));
    }

    nodes.retain(|node| requested.is_empty() || requested.contains(&node.name));
    Ok(nodes)
}

fn reachability(node: &KubeNode) -> Reachability {
    let annotation = node.metadata.annotations.as_ref().and_then(|all| all.get(REACHABILITY_ANNOTATION));
    annotation.map_or_else(Reachability::default, |annotation| Reachability::from(annotation.as_str()))
}

fn problem(node: &KubeNode) -> Option<String> {
    let conditions = node.status.as_ref().and_then(|status| status.conditions.as_deref()).unwrap_or_default();
    match conditions.iter().find(|condition| condition.type_ == "Ready") {
        Some(ready) if ready.status == "True" => None,
        Some(ready) => Some(format!("not ready: {}", ready.message.as_deref().unwrap_or("no message"))),
        None => Some("no Ready condition reported".to_owned()),
    }
}

/// A temporary namespace for the check.
pub(super) struct Fixture {
    cluster: Cluster,
    namespace: String,
}

impl Fixture {
    /// Creates the namespace.
    pub(super) async fn create(cluster: &Cluster) -> anyhow::Result<Self> {
        let spec = serde_json::from_value(json!({
            "apiVersion": "v1", "kind": "Namespace", "metadata": { "generateName": "raftsman-check-" },
        }))?;
        let created = api::<Namespace>(cluster, None).create(&PostParams::default(), &spec).await;
        let namespace = created
            .context("failed to create the test namespace")?
            .metadata
            .name
            .context("the created namespace has no name")?;
        Ok(Self { cluster: cluster.clone(), namespace })
    }

    pub(super) fn namespace(&self) -> &str {
        &self.namespace
    }

    fn pods(&self) -> Api<DynamicObject> {
        api::<Pod>(&self.cluster, Some(&self.namespace))
    }

    /// Creates the Service and two pods on each node, and waits until the pods are ready.
    pub(super) async fn deploy(
        &self,
        nodes: &[&str],
        image: &str,
        timeout: Duration,
    ) -> anyhow::Result<FixtureEndpoints> {
        let services = api::<Service>(&self.cluster, Some(&self.namespace));
        let service = json!({
            "apiVersion": "v1", "kind": "Service",
            "metadata": { "name": SERVICE },
            "spec": { "selector": { "app": "server" }, "ports": [{ "port": 8080 }] },
        });
        let service = services.create(&PostParams::default(), &serde_json::from_value(service)?).await;
        let spec = decode::<Service>(&service.context("create a Service")?)?.spec.unwrap_or_default();

        for node in nodes {
            let large = format!("head -c {LARGE_PAYLOAD_BYTES} /dev/zero > /tmp/large");
            let serve = format!("hostname > /tmp/index.html; {large}; exec httpd -f -p 8080 -h /tmp");
            for (name, app, command) in
                [(server_pod_name(node), "server", &*serve), (client_pod_name(node), "client", "exec sleep 3600")]
            {
                let pod = serde_json::from_value(pod(node, &name, app, image, command))?;
                self.pods().create(&PostParams::default(), &pod).await.with_context(|| format!("create pod {name}"))?;
            }
        }

        let servers = self.wait_until_ready(nodes, image, timeout).await?;
        Ok(FixtureEndpoints { servers, service: spec.cluster_ip.unwrap_or_default(), name: SERVICE.to_owned() })
    }

    /// Waits until all pods are ready, and returns the server pods' IPs by node.
    async fn wait_until_ready(
        &self,
        nodes: &[&str],
        image: &str,
        timeout: Duration,
    ) -> anyhow::Result<BTreeMap<String, String>> {
        // A watch from version "0" starts with the existing pods.
        let mut changes = self.pods().watch(&WatchParams::default(), "0").await.context("watch the pods")?.boxed();
        let mut pods = BTreeMap::new();

        let all = async {
            while let Some(event) = changes.try_next().await? {
                if let WatchEvent::Added(pod) | WatchEvent::Modified(pod) = event {
                    pods.insert(pod.metadata.name.clone().unwrap_or_default(), state(&decode(&pod)?));
                }
                if pods.len() == 2 * nodes.len() && pods.values().all(Result::is_ok) {
                    return anyhow::Ok(());
                }
            }
            bail!("the watch ended")
        };

        let Ok(all) = tokio::time::timeout(timeout, all).await else {
            let pending: Vec<String> =
                pods.iter().filter_map(|(name, state)| Some(format!("{name}: {}", state.as_ref().err()?))).collect();
            bail!(
                "not all pods started within {} s (image {image}; --image names another, --timeout waits longer):\n  {}",
                timeout.as_secs(),
                pending.join("\n  ")
            );
        };
        all?;

        let addresses = nodes.iter().map(|node| {
            let address = pods.get(&server_pod_name(node)).and_then(|state| state.as_ref().ok());
            Ok(((*node).to_owned(), address.cloned().context("a server pod has no IP address")?))
        });
        addresses.collect()
    }

    /// Runs a probe, retrying for up to [`PROPAGATION_PERIOD`].
    pub(super) async fn run_probe(&self, probe: &Probe) -> Outcome {
        retry_for(PROPAGATION_PERIOD, || self.probe_once(probe)).await
    }

    async fn probe_once(&self, probe: &Probe) -> Outcome {
        let pods = Api::namespaced(self.cluster.client().clone(), &self.namespace);
        let pod = client_pod_name(&probe.from);
        let output = tokio::time::timeout(PROBE_TIMEOUT, capture(&pods, &pod, &probe.command)).await;
        match output {
            Err(_) => Err(format!("timed out after {} s", PROBE_TIMEOUT.as_secs())),
            Ok(Err(error)) => Err(format!("exec in {pod}: {}", error_chain(error.as_ref()))),
            Ok(Ok(output)) if output.starts_with(&probe.expect) => Ok(()),
            Ok(Ok(output)) if output.is_empty() => Err("no response".to_owned()),
            Ok(Ok(output)) => Err(output),
        }
    }

    /// Deletes the namespace and everything in it.
    pub(super) async fn delete(self) -> anyhow::Result<()> {
        let deleted =
            api::<Namespace>(&self.cluster, None).delete(&self.namespace, &DeleteParams::default()).await.map(drop);
        let namespace = &self.namespace;
        deleted.with_context(|| format!("failed to clean up: run `raftsman delete namespace {namespace}`"))
    }
}

/// Retries until success. No attempt starts after `timeout`.
pub(super) async fn retry_for<F: Future<Output = Outcome>>(
    timeout: Duration,
    mut attempt: impl FnMut() -> F,
) -> Outcome {
    let start = Instant::now();
    loop {
        let outcome = attempt().await;
        if outcome.is_ok() || start.elapsed() + RETRY_DELAY >= timeout {
            return outcome;
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Returns a ready pod's IP address, or else its current state as the error.
fn state(pod: &Pod) -> Result<String, String> {
    let status = pod.status.clone().unwrap_or_default();
    let ready = status.conditions.iter().flatten().any(|item| item.type_ == "Ready" && item.status == "True");
    if ready && let Some(address) = status.pod_ip {
        return Ok(address);
    }

    let waiting = status.container_statuses.iter().flatten().find_map(|item| item.state.clone()?.waiting);
    Err(match waiting {
        Some(waiting) => {
            let message = waiting.message.map(|message| format!(": {message}")).unwrap_or_default();
            format!("{}{message}", waiting.reason.unwrap_or_else(|| "waiting".to_owned()))
        }
        None => status.phase.unwrap_or_else(|| "Pending".to_owned()),
    })
}

fn pod(node: &str, name: &str, app: &str, image: &str, command: &str) -> serde_json::Value {
    let probe = json!({ "tcpSocket": { "port": 8080 }, "periodSeconds": 1 });
    json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": { "name": name, "labels": { "app": app } },
        "spec": {
            "nodeName": node,
            "tolerations": [{ "operator": "Exists" }],
            "terminationGracePeriodSeconds": 0,
            "containers": [{
                "name": app,
                "image": image,
                "imagePullPolicy": "IfNotPresent",
                "command": ["sh", "-c", command],
                "readinessProbe": if app == "server" { probe } else { serde_json::Value::Null },
            }],
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[tokio::test]
    async fn retries_until_success_or_timeout() {
        let tries = Cell::new(0);
        let third = || async {
            tries.set(tries.get() + 1);
            if tries.get() < 3 { Err("not yet".to_owned()) } else { Ok(()) }
        };
        assert_eq!(retry_for(RETRY_DELAY * 4, third).await, Ok(()));
        assert_eq!(tries.get(), 3, "no retry after success");

        let never = || async {
            tries.set(tries.get() + 1);
            Err("no".to_owned())
        };
        assert_eq!(retry_for(RETRY_DELAY * 2, never).await, Err("no".to_owned()));
        assert!(tries.get() > 4, "the failure was not retried");
        assert_eq!(retry_for(Duration::ZERO, never).await, Err("no".to_owned()));
    }
}
