//! Computes the difference between the desired and the recorded cloud routes. Pure.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/cloud-provider/controllers/route/route_controller.go`.

use crate::changes::alters;
use ipnet::IpNet;
use raftsman_controllers::NodeSummary;
use raftsman_state::{Change, Key, Object, Resource, View};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// Records the routes that were set, so that the next leader knows which to remove.
const ROUTES: &str = "raftsman/cloud-routes";

/// A route from a pod CIDR to its node.
#[derive(Debug, Clone, Eq, Serialize, Deserialize)]
pub struct NodeRoute {
    pub node: String,
    /// One of the node's pod CIDRs.
    pub pods: IpNet,
    /// The node's address in the same family.
    pub address: IpAddr,
}

#[cfg(test)]
thread_local! {
    /// The comparisons of routes on this thread.
    static COMPARISONS: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

impl PartialEq for NodeRoute {
    fn eq(&self, other: &Self) -> bool {
        #[cfg(test)]
        COMPARISONS.set(COMPARISONS.get() + 1);
        let Self { node, pods, address } = self;
        (node, pods, address) == (&other.node, &other.pods, &other.address)
    }
}

/// The store key that records a route.
pub fn key(pods: &IpNet) -> Key {
    Key::new(&Resource::from(ROUTES), "", &pods.to_string().replace('/', "-"))
}

/// The routes that all nodes need.
pub fn routes(view: &View) -> BTreeMap<IpNet, NodeRoute> {
    let mut all = BTreeMap::new();
    for node in view.list(&Resource::from("nodes"), None) {
        all.extend(node_routes(node).map(|route| (route.pods, route)));
    }
    all
}

fn node_routes(object: &Object) -> impl Iterator<Item = NodeRoute> {
    let node = NodeSummary::of(object);

    node.pod_cidrs.iter().filter_map(move |&pods| {
        let address = node.internal_ips.iter().copied().find(|ip| ip.is_ipv4() == pods.addr().is_ipv4())?;
        Some(NodeRoute { node: object.key.name().to_owned(), pods, address })
    })
}

/// Whether a Node's change can alter the [`routes`].
pub fn is_affected_by(change: &Change) -> bool {
    alters(change, |node| node_routes(node).collect::<Vec<_>>())
}

fn recorded_route(object: &Object) -> Option<&NodeRoute> {
    object.summary(|json| serde_json::from_slice::<NodeRoute>(json).ok()).as_ref()
}

#[derive(Debug, PartialEq, Eq)]
pub struct Plan {
    /// New and changed routes.
    pub set: Vec<NodeRoute>,
    pub remove: Vec<NodeRoute>,
}

pub fn plan(view: &View) -> Plan {
    let mut missing = routes(view);
    let mut gone = Vec::new();
    for route in view.list(&Resource::from(ROUTES), None).filter_map(|object| recorded_route(object)) {
        match missing.get(&route.pods).map(|desired| desired == route) {
            Some(true) => {
                missing.remove(&route.pods);
            }
            Some(false) => {}
            None => gone.push(route.clone()),
        }
    }
    Plan { set: missing.into_values().collect(), remove: gone }
}

#[cfg(test)]
mod tests {
    use super::*;
    use k8s_openapi::api::core::v1::Node;
    use raftsman_reconciler::testing::was_decoded;
    use raftsman_state::{Body, Op, State, Txn};
    use serde_json::json;
    use std::sync::Arc;

    fn route(node: u8, host: u8) -> NodeRoute {
        NodeRoute {
            node: format!("n{node}"),
            pods: format!("10.1.{node}.0/24").parse().unwrap(),
            address: IpAddr::from([192, 0, 2, host]),
        }
    }

    fn view(desired: &[NodeRoute], recorded: &[NodeRoute]) -> View {
        let put = |key, json: String| Op::Put { key, meta: Arc::default(), body: Body::plain(json) };
        let nodes = desired.iter().map(|route| {
            let addresses = json!([{ "type": "InternalIP", "address": route.address }]);
            let node = json!({ "spec": { "podCIDRs": [route.pods] }, "status": { "addresses": addresses } });
            put(Key::new(&Resource::from("nodes"), "", &route.node), node.to_string())
        });
        let recorded = recorded.iter().map(|route| put(key(&route.pods), json!(route).to_string()));
        let mut state = State::default();
        state.apply(1, &Txn { ops: nodes.chain(recorded).collect(), ..Txn::default() });
        state.view()
    }

    #[test]
    fn new_and_changed_routes_are_set_and_others_removed() {
        let view = view(&[route(1, 1), route(2, 2), route(3, 3)], &[route(1, 1), route(2, 9), route(4, 4)]);
        assert_eq!(plan(&view), Plan { set: vec![route(2, 2), route(3, 3)], remove: vec![route(4, 4)] });
    }

    #[test]
    fn each_route_is_compared_once_and_no_node_is_decoded() {
        let routes: Vec<_> = (0..100).map(|node| route(node, node)).collect();
        let view = view(&routes, &routes);
        COMPARISONS.set(0);
        let Plan { set, remove } = plan(&view);
        assert_eq!((set.len(), remove.len(), COMPARISONS.get()), (0, 0, 100));
        assert!(!view.list(&Resource::from("nodes"), None).any(|node| was_decoded::<Node>(node)));
    }
}
