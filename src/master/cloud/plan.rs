//! Computes the difference between the desired and the recorded cloud routes. Pure.

use ipnet::IpNet;
use k8s_openapi::api::core::v1::Node;
use raftsman_decode::decoded;
use raftsman_state::{Key, Resource, View};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// Records the routes that were set, so that the next leader knows which to remove.
const ROUTES: &str = "raftsman/cloud-routes";

/// A route from a pod CIDR to its node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRoute {
    pub node: String,
    /// One of the node's pod CIDRs.
    pub pods: IpNet,
    /// The node's address in the same family.
    pub address: IpAddr,
}

/// The store key that records a route.
pub fn key(pods: &IpNet) -> Key {
    Key::new(&Resource::from(ROUTES), "", &pods.to_string().replace('/', "-"))
}

/// The routes that all nodes need.
pub fn routes(view: &View) -> BTreeMap<IpNet, NodeRoute> {
    let mut all = BTreeMap::new();
    for object in view.list(&Resource::from("nodes"), None) {
        let Ok(node) = object.typed(decoded::<Node>) else { continue };
        let ranges = node.spec.iter().flat_map(|spec| spec.pod_cidrs.iter().flatten());
        let addresses: Vec<IpAddr> = node
            .status
            .iter()
            .flat_map(|status| status.addresses.iter().flatten())
            .filter(|entry| entry.type_ == "InternalIP")
            .filter_map(|entry| entry.address.parse().ok())
            .collect();
        for pods in ranges.filter_map(|range| range.parse::<IpNet>().ok()) {
            let address = addresses.iter().copied().find(|ip| ip.is_ipv4() == pods.addr().is_ipv4());
            if let Some(address) = address {
                all.insert(pods, NodeRoute { node: object.key.name().to_owned(), pods, address });
            }
        }
    }
    all
}

/// Returns the routes to set and the routes to remove.
pub fn plan(view: &View) -> (Vec<NodeRoute>, Vec<NodeRoute>) {
    let desired = routes(view);
    let set = view.list(&Resource::from(ROUTES), None);
    let recorded: Vec<NodeRoute> = set.filter_map(|object| serde_json::from_slice(&object.json()).ok()).collect();
    let new = desired.values().filter(|route| !recorded.contains(route)).cloned().collect();
    (new, recorded.into_iter().filter(|route| !desired.contains_key(&route.pods)).collect())
}
