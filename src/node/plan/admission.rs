//! Whether the node takes a pod that was bound to it. A scheduler has looked at this before; who writes `spec.nodeName` has
//! not. Reasons and words are the kubelet's.

use crate::statics::is_static;
use k8s_openapi::api::core::v1::{Container, Node, Pod, PodSpec, Taint, Toleration};
use raftsman_api::node_affinity;
use raftsman_api::pod::{Resources, requests};
use raftsman_api::quantity::Quantity;
use serde_json::Value;
use std::collections::BTreeMap;

/// A port of the machine: its address, protocol and number.
type Port = (String, String, i32);

/// Every address of the machine.
const ANY: &str = "0.0.0.0";

/// Why a node does not take a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rejection {
    /// `status.reason`.
    pub reason: String,
    /// What was in the way.
    pub message: String,
}

/// What a pod takes of its node.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Claim {
    requests: Resources,
    ports: Vec<Port>,
}

impl Claim {
    /// The pod's.
    pub fn of(pod: &Pod) -> Self {
        let Some(spec) = &pod.spec else { return Self::default() };
        let json = serde_json::to_value(spec).unwrap_or(Value::Null);
        let sidecar = |container: &&Container| container.restart_policy.as_deref() == Some("Always");
        let sidecars = spec.init_containers.iter().flatten().filter(sidecar);
        let ports = spec.containers.iter().chain(sidecars).flat_map(|container| ports(spec, container)).collect();
        Self { requests: requests(&json), ports }
    }
}

fn ports<'a>(spec: &PodSpec, container: &'a Container) -> impl Iterator<Item = Port> + 'a {
    let host = spec.host_network == Some(true);
    container.ports.iter().flatten().filter_map(move |port| {
        let number = port.host_port.filter(|number| *number != 0).or(host.then_some(port.container_port))?;
        let address = port.host_ip.clone().filter(|ip| !ip.is_empty()).unwrap_or_else(|| ANY.to_owned());
        Some((address, port.protocol.clone().unwrap_or_else(|| "TCP".to_owned()), number))
    })
}

fn clash((address, protocol, number): &Port, (held, other, port): &Port) -> bool {
    number == port && protocol == other && (address == held || address == ANY || held == ANY)
}

/// Whether this node takes the pod beside those that it has.
///
/// # Errors
/// The first thing that is in the way, in the kubelet's order.
pub fn admit(pod: &Pod, own: &Claim, others: &[&Claim], node: &Node) -> Result<(), Rejection> {
    let spec = pod.spec.as_ref();
    if spec.and_then(|spec| spec.os.as_ref()).is_some_and(|os| os.name != "linux") {
        let message = "Failed to admit pod as the OS field doesn't match node OS".to_owned();
        return Err(Rejection { reason: "PodOSNotSupported".to_owned(), message });
    }
    fits(own, others, node)?;
    let (selector, affinity) =
        (spec.and_then(|spec| spec.node_selector.as_ref()), spec.and_then(|spec| spec.affinity.as_ref()));
    let (name, none) = (node.metadata.name.as_deref().unwrap_or_default(), BTreeMap::new());
    if !node_affinity::fits(selector, affinity, name, node.metadata.labels.as_ref().unwrap_or(&none)) {
        return Err(failed("NodeAffinity", "node(s) didn't match Pod's node affinity/selector"));
    }
    let taken = |port: &Port| others.iter().flat_map(|other| &other.ports).any(|held| clash(port, held));
    if own.ports.iter().any(taken) {
        return Err(failed("NodePorts", "node(s) didn't have free ports for the requested pod ports"));
    }
    // Eviction by the controller comes only after the containers have started. `NoSchedule` binds the scheduler alone.
    let tolerations = spec.and_then(|spec| spec.tolerations.as_deref()).unwrap_or_default();
    let repels = |taint: &Taint| taint.effect == "NoExecute" && !tolerations.iter().any(|one| tolerates(one, taint));
    if !is_static(pod) && node.spec.iter().flat_map(|spec| spec.taints.iter().flatten()).any(repels) {
        return Err(failed("TaintToleration", "node(s) had taints that the pod didn't tolerate"));
    }
    Ok(())
}

fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    let covers = |field: Option<&str>, of_taint: &str| field.is_none_or(|text| text.is_empty() || text == of_taint);
    let covers_value = match toleration.operator.as_deref().unwrap_or_default() {
        "Exists" => true,
        "" | "Equal" => toleration.value.as_deref().unwrap_or_default() == taint.value.as_deref().unwrap_or_default(),
        _ => false,
    };
    covers_value && covers(toleration.key.as_deref(), &taint.key) && covers(toleration.effect.as_deref(), &taint.effect)
}

/// Whether the node has what one of its pods asks for in the place of what it holds.
///
/// # Errors
/// `Infeasible` if it never has, `Deferred` if others have it now; and what is short.
pub fn enlarge(held: &Claim, own: &Claim, others: &[&Claim], node: &Node) -> Result<(), (&'static str, String)> {
    let grows = |(name, asked): (&String, &Quantity)| held.requests.get(name).is_none_or(|held| asked > held);
    if !own.requests.iter().any(grows) {
        return Ok(());
    }
    let allocatable = node.status.as_ref().and_then(|status| status.allocatable.as_ref());
    for (name, number) in [("cpu", Quantity::milli_value as fn(Quantity) -> i64), ("memory", Quantity::value)] {
        let capacity = allocatable.and_then(|all| all.get(name)?.0.parse::<Quantity>().ok());
        if let (Some(asked), Some(capacity)) = (own.requests.get(name), capacity)
            && *asked > capacity
        {
            let (asked, capacity) = (number(*asked), number(capacity));
            let short = format!("Node didn't have enough capacity: {name}, requested: {asked}, capacity: {capacity}");
            return Err(("Infeasible", short));
        }
    }
    fits(own, others, node).map_err(|rejection| ("Deferred", rejection.message))
}

fn failed(name: &str, why: &str) -> Rejection {
    Rejection { reason: name.to_owned(), message: format!("Predicate {name} failed: {why}") }
}

/// What is asked for against what is left; of what the node does not name it is not judged.
fn fits(own: &Claim, others: &[&Claim], node: &Node) -> Result<(), Rejection> {
    let Some(allocatable) = node.status.as_ref().and_then(|status| status.allocatable.as_ref()) else {
        return Ok(());
    };
    let has = |name: &str| allocatable.get(name).and_then(|amount| amount.0.parse::<Quantity>().ok());
    let short = |name: &str, asked: i64, used: i64, capacity: i64| Rejection {
        reason: format!("OutOf{name}"),
        message: format!(
            "Node didn't have enough resource: {name}, requested: {asked}, used: {used}, capacity: {capacity}"
        ),
    };
    let pods = i64::try_from(others.len()).unwrap_or(i64::MAX);
    if let Some(most) = has("pods").map(Quantity::value)
        && pods >= most
    {
        return Err(short("pods", 1, pods, most));
    }
    // The kubelet's order: what every node has comes first.
    let usual = ["cpu", "memory", "ephemeral-storage"];
    let more = own.requests.keys().map(String::as_str).filter(|name| !usual.contains(name));
    for name in usual.into_iter().chain(more) {
        let (Some(asked), Some(capacity)) = (own.requests.get(name), has(name)) else { continue };
        let used = others.iter().filter_map(|other| other.requests.get(name));
        let used = used.fold(Quantity::default(), |sum, amount| sum + *amount);
        if !asked.is_zero() && *asked > capacity - used {
            let number = if name == "cpu" { Quantity::milli_value } else { Quantity::value };
            return Err(short(name, number(*asked), number(used), number(capacity)));
        }
    }
    Ok(())
}
