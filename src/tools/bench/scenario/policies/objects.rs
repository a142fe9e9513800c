//! API objects for a cluster of many applications, each with its own NetworkPolicy.

use crate::cluster::PAUSE_IMAGE;
use raftsman_api::simulation;
use serde_json::{Value, json};
use std::net::Ipv4Addr;

/// NodePort of the first application's Service; it forwards to `PORT`.
pub(super) const NODE_PORT: u16 = 30080;
const PORT: u16 = 80;
/// First address for pods that do not run, from the range reserved for benchmarks.
const IDLE_ADDRESSES: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 1);

/// A node that exists only as an API object.
pub(super) fn idle_node(number: u32) -> Value {
    simulation::node(&format!("idle-{number}"), number, simulation::IDLE, true)
}

/// Every second pod is a client, which all policies allow.
pub(super) fn labels(app: u32, client: bool) -> Value {
    json!({ "app": format!("app-{app}"), "client": client.to_string() })
}

pub(super) fn pod(name: &str, node: &str, labels: &Value) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": { "name": name, "labels": labels },
        "spec": { "nodeName": node, "tolerations": [{ "operator": "Exists" }], "containers": [{ "name": "c", "image": PAUSE_IMAGE }] },
    })
}

/// The status that a node would report for a running pod.
pub(super) fn running_status(number: u32) -> Value {
    let ip = Ipv4Addr::from_bits(IDLE_ADDRESSES.to_bits().saturating_add(number));
    json!({ "status": { "phase": "Running", "podIP": ip, "podIPs": [{ "ip": ip }] } })
}

/// Whether a policy allows ingress to the application's port from anywhere.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Exposure {
    Open,
    Closed,
}

/// Allows ingress from clients and the next application.
pub(super) fn policy(app: u32, exposure: Exposure) -> Value {
    let selector = |app: u32| json!({ "matchLabels": { "app": format!("app-{app}") } });
    let peers =
        json!([{ "podSelector": { "matchLabels": { "client": "true" } } }, { "podSelector": selector(app + 1) }]);
    let all = json!([{ "ipBlock": { "cidr": "0.0.0.0/0" } }]);
    let port = if exposure == Exposure::Open { PORT } else { PORT + 1 };

    json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": { "name": format!("app-{app}") },
        "spec": { "podSelector": selector(app), "ingress": [{ "from": peers }, { "from": all, "ports": [{ "port": port }] }] },
    })
}

/// A NodePort Service that forwards to the first application's pod on the receiving node.
pub(super) fn service() -> Value {
    json!({
        "apiVersion": "v1", "kind": "Service", "metadata": { "name": "first" },
        "spec": {
            "type": "NodePort", "externalTrafficPolicy": "Local", "selector": { "app": "app-0" },
            "ports": [{ "port": PORT, "nodePort": NODE_PORT }],
        },
    })
}
