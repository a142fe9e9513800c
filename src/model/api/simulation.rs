//! Simulated nodes: Node objects without a host, for capacity planning and benchmarks.

use raftsman_apimachinery::value::set;
use serde_json::{Value, json};

/// Marks a Node as simulated. With the value `true`, its pods are reported as running.
pub const LABEL: &str = "raftsman.io/simulated";
/// The label's value for a node whose pods stay pending.
pub const IDLE: &str = "idle";
/// On a pod: it succeeds after this duration (`30s`). By default, Job pods succeed after one second and other pods run
/// forever.
pub const RUN_DURATION_ANNOTATION: &str = "raftsman.io/simulated-run";

/// Builds a simulated node in one of three zones. If `tainted`, only pods that tolerate [`LABEL`] are scheduled on it.
pub fn node(name: &str, number: u32, value: &str, tainted: bool) -> Value {
    let resources = json!({ "cpu": "16", "memory": "64Gi", "ephemeral-storage": "200Gi", "pods": "110" });
    let mut node = json!({
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {
            "name": name,
            "labels": {
                LABEL: value,
                "kubernetes.io/hostname": name,
                "kubernetes.io/os": "linux",
                "topology.kubernetes.io/zone": format!("zone-{}", number % 3),
            },
        },
        "status": {
            "capacity": resources,
            "allocatable": resources,
            "conditions": [{ "type": "Ready", "status": "True", "reason": "Simulated" }],
        },
    });

    if tainted {
        set(&mut node, "spec.taints", json!([{ "key": LABEL, "effect": "NoSchedule" }]));
    }

    node
}
