//! Finds which workloads the application's pods call, from the TCP connections that they have or just had.

use super::inventory::{Inventory, OwnedPod, elements, text};
use super::reference::Reference;
use anyhow::Context;
use raftsman_api::faults::{Connections, FaultRequest};
use raftsman_apimachinery::selector::Selector;
use serde::{Serialize, Serializer};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

const NODE_TIMEOUT: Duration = Duration::from_secs(10);

/// A workload of the application, and another one that it calls.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Dependency {
    pub caller: Reference,
    pub callee: Reference,
}

/// As text, because it is a key in the JSON report.
impl Serialize for Dependency {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl fmt::Display for Dependency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} to {}", self.caller, self.callee)
    }
}

/// Asks the nodes of `targets`. Fails if one does not say, for example because it allows no faults.
pub async fn observe(inventory: &Inventory, targets: &[OwnedPod]) -> anyhow::Result<BTreeSet<Dependency>> {
    let mut observed = Vec::new();
    for pod in targets.iter().filter(|pod| pod.is_running() && !is_on_host_network(pod)) {
        let request =
            raftsman_client::faults::send(&inventory.api, pod.namespace(), pod.name(), &FaultRequest::Connections);
        let response = tokio::time::timeout(NODE_TIMEOUT, request).await;
        let response = response.with_context(|| format!("node {} does not respond", pod.node()))??;

        observed
            .push((pod, response.connections.with_context(|| format!("node {} lists no connections", pod.node()))?));
    }

    // A callee may be in any namespace.
    let pods = inventory.pods(None).await?;
    let services = inventory.api.read("/api/v1/services").await?;

    Ok(resolve(&observed, &workloads_by_address(&pods, elements(&services["items"]))?))
}

/// The addresses of such a pod are its node's, and say nothing about the pod.
fn is_on_host_network(pod: &OwnedPod) -> bool {
    pod.object["spec"]["hostNetwork"] == true
}

/// The workloads behind each address of a pod or Service.
fn workloads_by_address(
    pods: &[OwnedPod],
    services: &[Value],
) -> anyhow::Result<BTreeMap<IpAddr, BTreeSet<Reference>>> {
    let mut workloads: BTreeMap<IpAddr, BTreeSet<Reference>> = BTreeMap::new();
    let mut by_namespace: BTreeMap<&str, Vec<&OwnedPod>> = BTreeMap::new();

    for pod in pods.iter().filter(|pod| !is_on_host_network(pod)) {
        by_namespace.entry(pod.namespace()).or_default().push(pod);
        for address in elements(&pod.object["status"]["podIPs"]).iter().filter_map(|ip| text(&ip["ip"]).parse().ok()) {
            workloads.entry(address).or_default().insert(pod.workload());
        }
    }

    for service in services {
        let selector = Selector::from_json(&service["spec"]["selector"])?;
        let neighbours = by_namespace.get(text(&service["metadata"]["namespace"])).into_iter().flatten();
        let selected = neighbours.filter(|pod| !selector.is_everything() && selector.matches_object(&pod.object));
        let selected: BTreeSet<Reference> = selected.map(|pod| pod.workload()).collect();

        for address in elements(&service["spec"]["clusterIPs"]).iter().filter_map(|ip| text(ip).parse().ok()) {
            workloads.insert(address, selected.clone());
        }
    }
    Ok(workloads)
}

/// Leaves out callers that are no targets, which faults must not hit, and the calls among a workload's own pods.
fn resolve(
    observed: &[(&OwnedPod, Connections)],
    workloads: &BTreeMap<IpAddr, BTreeSet<Reference>>,
) -> BTreeSet<Dependency> {
    let mut dependencies = BTreeSet::new();
    for (pod, connections) in observed {
        for callee in connections.to.iter().filter_map(|address| workloads.get(address)).flatten() {
            dependencies.insert(Dependency { caller: pod.workload(), callee: callee.clone() });
        }
        for caller in connections.from.iter().filter_map(|address| workloads.get(address)).flatten() {
            dependencies.insert(Dependency { caller: caller.clone(), callee: pod.workload() });
        }
    }

    let targets: BTreeSet<Reference> = observed.iter().map(|(pod, _)| pod.workload()).collect();
    dependencies.retain(|Dependency { caller, callee }| caller != callee && targets.contains(caller));
    dependencies
}

#[cfg(test)]
mod tests {
    use super::super::inventory::test_pod;
    use super::*;
    use serde_json::json;

    #[test]
    fn finds_callees_through_services_and_from_their_own_side() {
        let mut pods = ["web", "cache", "db", "scraper"].map(|name| test_pod(name, name, "n1"));
        for (index, pod) in pods.iter_mut().enumerate() {
            pod.object["status"]["podIPs"] = json!([{ "ip": format!("10.244.0.{index}") }]);
        }
        let service = |namespace: &str, address: &str, selector: Value| json!({ "metadata": { "namespace": namespace }, "spec": { "clusterIPs": [address], "selector": selector } });
        let services = [
            service("shop", "10.96.0.2", json!({ "app": "cache" })),
            service("other", "10.96.0.3", json!({ "app": "scraper" })),
            service("shop", "10.96.0.4", Value::Null),
        ];

        let addresses = |all: &[&str]| all.iter().map(|address| address.parse().unwrap()).collect();
        let of_web = Connections {
            to: addresses(&["10.96.0.2", "10.96.0.3", "10.96.0.4", "10.244.0.0", "192.0.2.1"]),
            from: addresses(&["10.244.0.3"]),
        };
        let of_db = Connections { from: addresses(&["10.244.0.0"]), ..Connections::default() };

        let workloads = workloads_by_address(&pods, &services).unwrap();
        let found = resolve(&[(&pods[0], of_web), (&pods[2], of_db)], &workloads);

        assert_eq!(
            found.iter().map(ToString::to_string).collect::<Vec<_>>(),
            ["shop/deployment/web to shop/deployment/cache", "shop/deployment/web to shop/deployment/db"]
        );
    }
}
