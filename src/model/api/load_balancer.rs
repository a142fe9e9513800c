//! LoadBalancer Service addresses: reservations, and the nodes that announce them.
//!
//! Each address is reserved by its own key, written in the transaction that adds the address to the Service's status
//! and deleted with it. The reservation also names the announcing node, which the leader chooses and all nodes learn.
//! Services that share an address list it in their status without a reservation of their own.

use k8s_openapi::api::core::v1::Service;
use raftsman_apimachinery::value::At;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::net::IpAddr;

/// Resource of the reservations, each named after its address.
pub const RESERVATIONS: &str = "raftsman/balanced";
/// Resource that lists nodes whose hosts do not respond. Traffic avoids them as long as other nodes are available.
pub const UNRESPONSIVE_NODES: &str = "raftsman/silent";
/// `spec.loadBalancerClass` of the built-in load balancer, which also handles Services without a class.
pub const CLASS: &str = "raftsman.io/load-balancer";
/// On a Service: the requested addresses, comma-separated, at most one per IP family.
pub const ADDRESSES_ANNOTATION: &str = "raftsman.io/load-balancer-ips";
/// On a Service: the pool to allocate addresses from.
pub const POOL_ANNOTATION: &str = "raftsman.io/load-balancer-pool";
/// On a Service: Services in a namespace with the same value share their addresses.
pub const SHARING_ANNOTATION: &str = "raftsman.io/load-balancer-sharing-key";
/// MetalLB's names are accepted because charts set them.
const SHARING_ANNOTATIONS: [&str; 3] =
    [SHARING_ANNOTATION, "metallb.io/allow-shared-ip", "metallb.universe.tf/allow-shared-ip"];
/// On a Node: its agent can announce load balancer addresses.
pub const ANNOUNCER_ANNOTATION: &str = "raftsman.io/carries-addresses";
/// On a Node: the ports that its host uses, as in `TCP/22,UDP/123`. Without it, no Service gets the node's address.
pub const HOST_PORTS_ANNOTATION: &str = "raftsman.io/host-ports";
/// Upstream's label for nodes that must not announce addresses.
pub const EXCLUDED_LABEL: &str = "node.kubernetes.io/exclude-from-external-load-balancers";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reservation {
    /// The Service's namespace.
    pub namespace: String,
    /// The Service's name.
    pub service: String,
    /// The node that announces the address. Empty until one is chosen.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub node: String,
}

impl Reservation {
    pub fn belongs_to(&self, namespace: &str, service: &str) -> bool {
        self.namespace == namespace && self.service == service
    }
}

fn is_managed_class(kind: &str, class: &str) -> bool {
    kind == "LoadBalancer" && matches!(class, "" | CLASS)
}

/// Whether the built-in load balancer allocates this Service's addresses.
pub fn is_managed(service: &Service) -> bool {
    let text = |field: &Option<String>| field.clone().unwrap_or_default();
    service.spec.as_ref().is_some_and(|spec| is_managed_class(&text(&spec.type_), &text(&spec.load_balancer_class)))
}

/// The key under which a Service shares its addresses, given a lookup of its annotations.
pub fn sharing_key<'a>(annotation: impl Fn(&str) -> Option<&'a str>) -> Option<&'a str> {
    SHARING_ANNOTATIONS.into_iter().filter_map(annotation).find(|key| !key.is_empty())
}

/// The addresses in a Service's status. Empty unless the built-in load balancer manages the Service.
pub fn addresses(service: &Value) -> Vec<IpAddr> {
    if !is_managed_class(service.text("spec.type"), service.text("spec.loadBalancerClass")) {
        return Vec::new();
    }
    service.list("status.loadBalancer.ingress").iter().filter_map(|ingress| ingress.text("ip").parse().ok()).collect()
}
