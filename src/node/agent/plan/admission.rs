//! Node admission of bound pods. The scheduler has made the same checks, but a client that sets `spec.nodeName`
//! directly has not. Reasons and messages are the kubelet's.

use super::ResizeReason;
use k8s_openapi::api::core::v1::{Container, Node, Pod, PodSpec, Taint};
use raftsman_api::node_affinity;
use raftsman_api::pod::{Resources, requests};
use raftsman_api::taints::tolerates;
use raftsman_apimachinery::quantity::Quantity;
use raftsman_node_objects::pod::is_static;
use serde_json::Value;
use std::collections::BTreeMap;

/// Address, protocol and port number.
type HostPort = (String, String, i32);

const ANY_ADDRESS: &str = "0.0.0.0";

/// Why the node rejects a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rejection {
    /// `status.reason`.
    pub reason: String,
    /// `status.message`.
    pub message: String,
}

/// The resource requests and host ports that a pod occupies on its node.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct PodFootprint {
    requests: Resources,
    ports: Vec<HostPort>,
}

impl PodFootprint {
    pub fn from_pod(pod: &Pod) -> Self {
        let Some(spec) = &pod.spec else { return Self::default() };
        let json = serde_json::to_value(spec).unwrap_or(Value::Null);
        let sidecar = |container: &&Container| container.restart_policy.as_deref() == Some("Always");
        let sidecars = spec.init_containers.iter().flatten().filter(sidecar);
        let ports = spec.containers.iter().chain(sidecars).flat_map(|container| ports(spec, container)).collect();
        Self { requests: requests(&json), ports }
    }
}

fn ports<'a>(spec: &PodSpec, container: &'a Container) -> impl Iterator<Item = HostPort> + 'a {
    let host = spec.host_network == Some(true);
    container.ports.iter().flatten().filter_map(move |port| {
        let number = port.host_port.filter(|number| *number != 0).or(host.then_some(port.container_port))?;
        let address = port.host_ip.clone().filter(|ip| !ip.is_empty()).unwrap_or_else(|| ANY_ADDRESS.to_owned());
        Some((address, port.protocol.clone().unwrap_or_else(|| "TCP".to_owned()), number))
    })
}

fn ports_conflict(
    (address, protocol, number): &HostPort,
    (other_address, other_protocol, other_number): &HostPort,
) -> bool {
    number == other_number
        && protocol == other_protocol
        && (address == other_address || address == ANY_ADDRESS || other_address == ANY_ADDRESS)
}

/// Checks whether the node can run the pod alongside its other pods.
///
/// # Errors
/// The first failed check, in the kubelet's order.
pub fn admit(pod: &Pod, own: &PodFootprint, others: &[&PodFootprint], node: &Node) -> Result<(), Rejection> {
    let spec = pod.spec.as_ref();
    if spec.and_then(|spec| spec.os.as_ref()).is_some_and(|os| os.name != "linux") {
        let message = "Failed to admit pod as the OS field doesn't match node OS".to_owned();
        return Err(Rejection { reason: "PodOSNotSupported".to_owned(), message });
    }

    fits(own, others, node)?;

    let selector = spec.and_then(|spec| spec.node_selector.as_ref());
    let affinity = spec.and_then(|spec| spec.affinity.as_ref());
    let name = node.metadata.name.as_deref().unwrap_or_default();
    let none = BTreeMap::new();
    if !node_affinity::matches_node(selector, affinity, name, node.metadata.labels.as_ref().unwrap_or(&none)) {
        return Err(predicate_failed("NodeAffinity", "node(s) didn't match Pod's node affinity/selector"));
    }

    let is_in_use =
        |port: &HostPort| others.iter().flat_map(|other| &other.ports).any(|used| ports_conflict(port, used));
    if own.ports.iter().any(is_in_use) {
        return Err(predicate_failed("NodePorts", "node(s) didn't have free ports for the requested pod ports"));
    }

    // Eviction by the controller comes only after the containers have started. `NoSchedule` binds the scheduler alone.
    let tolerations = spec.and_then(|spec| spec.tolerations.as_deref()).unwrap_or_default();
    let is_untolerated = |taint: &Taint| {
        taint.effect == "NoExecute" && !tolerations.iter().any(|toleration| tolerates(toleration, taint))
    };
    if !is_static(pod) && node.spec.iter().flat_map(|spec| spec.taints.iter().flatten()).any(is_untolerated) {
        return Err(predicate_failed("TaintToleration", "node(s) had taints that the pod didn't tolerate"));
    }

    Ok(())
}

/// Checks whether a pod's requests can change from `current` to `own`.
///
/// # Errors
/// The requests do not fit; the message names the resource.
pub fn admit_resize(
    current: &PodFootprint,
    own: &PodFootprint,
    others: &[&PodFootprint],
    node: &Node,
) -> Result<(), (ResizeReason, String)> {
    let grows =
        |(name, requested): (&String, &Quantity)| current.requests.get(name).is_none_or(|current| requested > current);
    if !own.requests.iter().any(grows) {
        return Ok(());
    }

    let allocatable = node.status.as_ref().and_then(|status| status.allocatable.as_ref());
    for (name, number) in [("cpu", Quantity::milli_value as fn(Quantity) -> i64), ("memory", Quantity::value)] {
        let capacity = allocatable.and_then(|all| all.get(name)?.0.parse::<Quantity>().ok());
        if let (Some(requested), Some(capacity)) = (own.requests.get(name), capacity)
            && *requested > capacity
        {
            let requested = number(*requested);
            let capacity = number(capacity);
            let message =
                format!("Node didn't have enough capacity: {name}, requested: {requested}, capacity: {capacity}");
            return Err((ResizeReason::Infeasible, message));
        }
    }

    fits(own, others, node).map_err(|rejection| (ResizeReason::Deferred, rejection.message))
}

fn predicate_failed(name: &str, detail: &str) -> Rejection {
    Rejection { reason: name.to_owned(), message: format!("Predicate {name} failed: {detail}") }
}

/// Checks requests against the remaining allocatable resources. Resources that the node does not list are not checked.
fn fits(own: &PodFootprint, others: &[&PodFootprint], node: &Node) -> Result<(), Rejection> {
    let Some(allocatable) = node.status.as_ref().and_then(|status| status.allocatable.as_ref()) else {
        return Ok(());
    };

    let capacity_of = |name: &str| allocatable.get(name).and_then(|amount| amount.0.parse::<Quantity>().ok());
    let insufficient = |name: &str, requested: i64, used: i64, capacity: i64| Rejection {
        reason: format!("OutOf{name}"),
        message: format!(
            "Node didn't have enough resource: {name}, requested: {requested}, used: {used}, capacity: {capacity}"
        ),
    };

    let pods = i64::try_from(others.len()).unwrap_or(i64::MAX);
    if let Some(limit) = capacity_of("pods").map(Quantity::value)
        && pods >= limit
    {
        return Err(insufficient("pods", 1, pods, limit));
    }

    // The kubelet's order: standard resources first.
    let standard = ["cpu", "memory", "ephemeral-storage"];
    let extended = own.requests.keys().map(String::as_str).filter(|name| !standard.contains(name));
    for name in standard.into_iter().chain(extended) {
        let (Some(requested), Some(capacity)) = (own.requests.get(name), capacity_of(name)) else { continue };
        let used = others.iter().filter_map(|other| other.requests.get(name));
        let used = used.fold(Quantity::default(), |sum, amount| sum + *amount);
        if !requested.is_zero() && *requested > capacity - used {
            let number = if name == "cpu" { Quantity::milli_value } else { Quantity::value };
            return Err(insufficient(name, number(*requested), number(used), number(capacity)));
        }
    }

    Ok(())
}
