//! A cluster of many applications, each behind a policy of its own.

use crate::cluster::PAUSE;
use raftsman_api::simulation;
use serde_json::{Value, json};
use std::net::Ipv4Addr;

/// By which the first application is asked on every node, and the port of its pods that it leads to.
pub(super) const NODE_PORT: u16 = 30080;
const PORT: u16 = 80;
/// Addresses of pods that do not run: a range that is set aside for benchmarks.
const IDLE_ADDRESSES: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 1);

/// A node that is only an object.
pub(super) fn idle_node(number: u32) -> Value {
    simulation::node(&format!("idle-{number}"), number, simulation::IDLE, true)
}

/// Every second pod is a client, which all policies let in.
pub(super) fn labels(app: u32, client: bool) -> Value {
    json!({ "app": format!("app-{app}"), "client": client.to_string() })
}

pub(super) fn pod(name: &str, node: &str, labels: &Value) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": { "name": name, "labels": labels },
        "spec": { "nodeName": node, "tolerations": [{ "operator": "Exists" }], "containers": [{ "name": "c", "image": PAUSE }] },
    })
}

/// What its node would say of a pod.
pub(super) fn running(number: u32) -> Value {
    let ip = Ipv4Addr::from_bits(IDLE_ADDRESSES.to_bits().saturating_add(number));
    json!({ "status": { "phase": "Running", "podIP": ip, "podIPs": [{ "ip": ip }] } })
}

/// Lets in clients and the next application, and everybody if it is open.
pub(super) fn policy(app: u32, open: bool) -> Value {
    let of = |app: u32| json!({ "matchLabels": { "app": format!("app-{app}") } });
    let known = json!([{ "podSelector": { "matchLabels": { "client": "true" } } }, { "podSelector": of(app + 1) }]);
    let all = json!([{ "ipBlock": { "cidr": "0.0.0.0/0" } }]);
    let port = if open { PORT } else { PORT + 1 };
    json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": { "name": format!("app-{app}") },
        "spec": { "podSelector": of(app), "ingress": [{ "from": known }, { "from": all, "ports": [{ "port": port }] }] },
    })
}

/// Leads to the pod of the first application on the node that is asked.
pub(super) fn service() -> Value {
    json!({
        "apiVersion": "v1", "kind": "Service", "metadata": { "name": "first" },
        "spec": {
            "type": "NodePort", "externalTrafficPolicy": "Local", "selector": { "app": "app-0" },
            "ports": [{ "port": PORT, "nodePort": NODE_PORT }],
        },
    })
}
