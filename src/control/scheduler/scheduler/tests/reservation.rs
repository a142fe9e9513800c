//! Tests of capacity that a pod holds beyond its spec: after a preemption, and during an in-place resize.

use crate::SchedulerDriver;
use crate::testing::{cluster, node, outcome, pod};
use raftsman_apimachinery::value::At;
use raftsman_reconciler::objects;
use raftsman_state::Key;
use serde_json::{Value, json};

fn container(name: &str, cpu: &str) -> Value {
    json!({"name": name, "resources": {"requests": {"cpu": cpu}}})
}

/// Whether a pod that requests 2 CPUs fits beside the given pod on a node with 4.
fn fits_beside(mut spec: Value, status: Value) -> bool {
    spec["nodeName"] = "n1".into();
    let running = pod("running", json!({"spec": spec, "status": status}));
    outcome(vec![node("n1", json!({})), running], pod("new", json!({"spec": {"containers": [container("c", "2")]}})))
        == "n1"
}

#[test]
fn infeasible_resize_does_not_block_the_node() {
    let pending = |reason: &str| {
        let conditions = json!([{"type": "PodResizePending", "status": "True", "reason": reason}]);
        json!({"conditions": conditions, "containerStatuses": [container("c", "1")]})
    };
    assert!(fits_beside(json!({"containers": [container("c", "1000")]}), pending("Infeasible")));
    assert!(!fits_beside(json!({"containers": [container("c", "3")]}), pending("Deferred")));
}

#[test]
fn shrinking_sidecar_and_allocated_resources_hold_capacity() {
    let mut sidecar = container("s", "1");
    sidecar["restartPolicy"] = "Always".into();
    let spec = json!({"initContainers": [sidecar]});
    assert!(fits_beside(spec.clone(), json!({"initContainerStatuses": [container("s", "1")]})));
    assert!(!fits_beside(spec, json!({"initContainerStatuses": [container("s", "3")]})));
    let mut allocated = container("c", "1");
    allocated["allocatedResources"] = json!({"cpu": "3"});
    assert!(!fits_beside(json!({"containers": [container("c", "1")]}), json!({"containerStatuses": [allocated]})));
}

#[test]
fn shrinking_pod_level_request_holds_capacity() {
    let spec = json!({"containers": [{"name": "c"}], "resources": {"requests": {"cpu": "1"}}});
    let status = |cpu: &str| json!({"allocatedResources": {"cpu": "1"}, "resources": {"requests": {"cpu": cpu}}});
    assert!(!fits_beside(spec.clone(), status("3")));
    assert!(fits_beside(spec, status("1")));
}

#[test]
fn nominated_pod_is_bound_although_an_identical_pod_was_rejected() {
    let replica = |name: &str, status: Value| {
        pod(name, json!({"spec": {"priority": 10, "containers": [container("c", "4")]}, "status": status}))
    };
    let first = replica("a", json!({}));
    let nominated = replica("b", json!({"nominatedNodeName": "n1"}));
    let mut cluster = cluster(vec![node("n1", json!({})), first, nominated]);
    cluster.step(&SchedulerDriver::default(), &Key::new(&objects::PODS, "", ""));
    assert_eq!(cluster.json(&Key::new(&objects::PODS, "x", "b")).text("spec.nodeName"), "n1");
}
