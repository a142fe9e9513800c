//! Addresses that Services of type LoadBalancer have, and who carries them.
//!
//! Each is reserved by a key of its own, put in the transaction that names the address in its Service's status and deleted with it.
//! The reservation also says which node carries the address: the leader chooses it, and every node is told. Services that share
//! an address name it in their status without a reservation of their own.

use crate::value::At;
use k8s_openapi::api::core::v1::Service;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::net::IpAddr;

/// The resource of the reservations; the name of each is its address.
pub const RESERVATIONS: &str = "raftsman/balanced";
/// The resource of the names of nodes whose machines do not answer: clients are led to others while there are others.
pub const SILENT: &str = "raftsman/silent";
/// `spec.loadBalancerClass` of Services that get their addresses here, as those without a class do.
pub const CLASS: &str = "raftsman.io/load-balancer";
/// On a Service: the addresses that it wants, with commas between them; at most one of each family.
pub const ADDRESSES_ANNOTATION: &str = "raftsman.io/load-balancer-ips";
/// On a Service: the pool that its addresses are to be from.
pub const POOL_ANNOTATION: &str = "raftsman.io/load-balancer-pool";
/// On a Service: those of a namespace with the same value share their addresses. Charts set MetalLB's names.
pub const SHARING_ANNOTATIONS: [&str; 3] =
    ["raftsman.io/load-balancer-sharing-key", "metallb.io/allow-shared-ip", "metallb.universe.tf/allow-shared-ip"];
/// On a Node: its agent can carry addresses of load balancers.
pub const CARRIES_ANNOTATION: &str = "raftsman.io/carries-addresses";
/// Label of nodes that carry none, as upstream has it.
pub const EXCLUDED_LABEL: &str = "node.kubernetes.io/exclude-from-external-load-balancers";

/// What a reservation holds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reservation {
    /// The Service's namespace.
    pub namespace: String,
    /// The Service's name.
    pub service: String,
    /// The node that carries the address; empty: none was chosen yet.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub node: String,
}

impl Reservation {
    /// It is this Service's.
    pub fn is_of(&self, namespace: &str, service: &str) -> bool {
        self.namespace == namespace && self.service == service
    }
}

fn is_ours(kind: &str, class: &str) -> bool {
    kind == "LoadBalancer" && matches!(class, "" | CLASS)
}

/// A Service that gets its addresses here.
pub fn gives(service: &Service) -> bool {
    let text = |field: &Option<String>| field.clone().unwrap_or_default();
    service.spec.as_ref().is_some_and(|spec| is_ours(&text(&spec.type_), &text(&spec.load_balancer_class)))
}

/// The key under which a Service shares its addresses, given a lookup of its annotations.
pub fn sharing_key<'a>(annotation: impl Fn(&str) -> Option<&'a str>) -> Option<&'a str> {
    SHARING_ANNOTATIONS.into_iter().filter_map(annotation).find(|key| !key.is_empty())
}

/// The addresses that a Service's status names, of one that gets them here.
pub fn addresses(service: &Value) -> Vec<IpAddr> {
    if !is_ours(service.text("spec.type"), service.text("spec.loadBalancerClass")) {
        return Vec::new();
    }
    service.list("status.loadBalancer.ingress").iter().filter_map(|point| point.text("ip").parse().ok()).collect()
}
