mod fenced_pods;

use super::*;
use raftsman_reconciler::objects::LEASES;
use raftsman_reconciler::testing::Cluster;
use serde_json::{Value, json};

const DEADLINE: Duration = Duration::from_secs(30);

fn controller(terminated_threshold: usize) -> PodGc {
    let heartbeats = Arc::new(crate::HeartbeatTable::default());
    PodGc { terminated_threshold, heartbeats, fencing_mode: FencingMode::Auto, fencing_deadline: DEADLINE }
}

fn pod(name: &str, node: Option<&str>, deleting: bool, phase: &str) -> Value {
    let mut pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "namespace": "x"},
        "spec": {"containers": []}, "status": {"phase": phase},
    });

    if let Some(node) = node {
        pod["spec"]["nodeName"] = node.into();
    }
    if deleting {
        pod["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
        pod["metadata"]["deletionGracePeriodSeconds"] = 30.into();
    }

    pod
}

#[test]
fn deletes_only_orphaned_and_unscheduled_terminating_pods() {
    let mut cluster = Cluster::default();
    cluster.put(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"}}));
    for (name, node, deleting) in [
        ("kept", Some("n1"), false),
        ("kept-ending", Some("n1"), true),
        ("kept-waiting", None, false),
        ("kept-fenced", Some("n2"), false),
        ("lost", Some("n2"), false),
        ("lost-ending", Some("n2"), true),
        ("unscheduled-ending", None, true),
    ] {
        let mut pod = pod(name, node, deleting, "Running");
        if name == "kept-fenced" {
            pod["metadata"]["annotations"] = json!({"raftsman.io/fencing": "freeze"});
        }
        cluster.put(pod);
    }

    cluster.advance(40);
    cluster.settle(&[&PodGc { fencing_deadline: Duration::from_secs(60), ..controller(0) }]);
    assert_eq!(cluster.names(&PODS), ["kept", "kept-ending", "kept-fenced", "kept-waiting"]);
}

#[test]
fn deleted_live_node_has_time_to_register_again() {
    let mut cluster = Cluster::default();
    let heartbeats = Arc::new(crate::HeartbeatTable::default());
    let controller = PodGc { heartbeats: heartbeats.clone(), ..controller(0) };
    cluster.put(pod("p", Some("n1"), false, "Running"));

    cluster.advance(3600);
    heartbeats.record("n1", cluster.mono);
    cluster.advance(39);
    let key = Key::new(&PODS, "x", "p");
    let plan = cluster.step(&controller, &key);
    assert!(plan.is_empty(), "{plan}");
    assert_eq!(plan.requeue_after, Some(Duration::from_secs(1)));

    // A pod bound to a node that has not registered yet.
    cluster.advance(3600);
    let early = cluster.put(pod("early", Some("n3"), false, "Pending")).key.clone();
    assert_eq!(cluster.step(&controller, &early).requeue_after, Some(QUARANTINE_PERIOD));

    let plan = cluster.step(&controller, &key).to_string();
    assert!(plan.contains("DeletionByPodGC") && plan.contains("Failed"), "{plan}");
    assert_eq!(cluster.names(&PODS), ["early"]);
}

#[test]
fn pods_with_finalizers_are_failed_unless_their_node_may_be_alive() {
    let mut cluster = Cluster::default();
    cluster.put(json!({
        "apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"},
        "status": {"conditions": [{"type": "Ready", "status": "Unknown"}]},
    }));
    for (name, node) in [("gone", Some("n2")), ("silent", Some("n1")), ("nowhere", None)] {
        let mut pod = pod(name, node, true, "Running");
        pod["metadata"]["finalizers"] = json!(["batch.kubernetes.io/job-tracking"]);
        cluster.put(pod);
    }

    let controller = self::controller(0);
    cluster.advance(40);
    cluster.settle(&[&controller]);
    let phase = |cluster: &Cluster, name: &str| cluster.json(&Key::new(&PODS, "x", name))["status"]["phase"].clone();
    assert_eq!(["gone", "nowhere", "silent"].map(|name| phase(&cluster, name)), ["Failed", "Failed", "Running"]);
    let gone = cluster.json(&Key::new(&PODS, "x", "gone"));
    assert_eq!(gone["status"]["conditions"][0]["reason"], "DeletionByPodGC");

    // The out-of-service taint asserts that the node's pods have stopped.
    cluster.edit(&Key::new(&NODES, "", "n1"), |node| {
        node["spec"]["taints"] = json!([{"key": fencing::OUT_OF_SERVICE, "effect": "NoExecute"}]);
    });
    cluster.settle(&[&controller]);
    assert_eq!(phase(&cluster, "silent"), "Failed");
}

#[test]
fn deletes_pods_of_nodes_unseen_since_a_restore() {
    let mut cluster = Cluster::default();
    for name in ["n1", "n2", "n3"] {
        cluster.put(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}}));
        cluster.put(json!({
            "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
            "metadata": {"name": name, "namespace": "kube-node-lease"},
        }));
    }

    let floor = cluster.state.revision() + 1000;
    let ops = vec![raftsman_state::Op::BeginEpoch { revision: floor, epoch: 7 }];
    cluster.state.apply(1, &raftsman_state::Txn { ops, ..raftsman_state::Txn::default() });
    cluster.edit(&Key::new(&LEASES, "kube-node-lease", "n3"), |lease| lease["spec"]["holderIdentity"] = "n3".into());

    for name in ["n1", "n2", "n3"] {
        cluster.put(pod(&format!("on-{name}"), Some(name), true, "Running"));
    }
    let mut set = pod("set-0", Some("n2"), true, "Running");
    set["metadata"]["ownerReferences"] =
        json!([{"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "set", "uid": "s", "controller": true}]);
    cluster.put(set);

    let heartbeats = Arc::new(crate::HeartbeatTable::default());
    let controller = PodGc { heartbeats: heartbeats.clone(), ..controller(0) };

    cluster.advance(39);
    heartbeats.record("n1", cluster.mono);
    cluster.settle(&[&controller]);
    assert_eq!(cluster.names(&PODS), ["on-n1", "on-n2", "on-n3", "set-0"], "the nodes may still come back");

    cluster.advance(1);
    cluster.settle(&[&controller]);
    // n3 is silent but sent a heartbeat after the restore; the StatefulSet's pod is not known to have stopped.
    assert_eq!(cluster.names(&PODS), ["on-n1", "on-n3", "set-0"]);
}

#[test]
fn the_out_of_service_taint_releases_pods_of_a_node_that_is_silent_since_a_restore() {
    let mut cluster = Cluster::default();
    cluster.put(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"}, "spec": {}}));
    cluster.put(json!({
        "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
        "metadata": {"name": "n1", "namespace": "kube-node-lease"},
    }));

    let ops = vec![raftsman_state::Op::BeginEpoch { revision: cluster.state.revision() + 1000, epoch: 7 }];
    cluster.state.apply(1, &raftsman_state::Txn { ops, ..raftsman_state::Txn::default() });

    let mut with_claim = pod("db", Some("n1"), true, "Running");
    with_claim["spec"]["volumes"] = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]);
    cluster.put(with_claim);

    cluster.advance(100);
    cluster.settle(&[&controller(0)]);
    assert_eq!(cluster.names(&PODS), ["db"]);

    cluster.edit(&Key::new(&NODES, "", "n1"), |node| {
        node["spec"]["taints"] = json!([{"key": fencing::OUT_OF_SERVICE, "effect": "NoExecute"}]);
    });
    cluster.settle(&[&controller(0)]);
    assert!(cluster.names(&PODS).is_empty());
}

#[test]
fn deletes_evicted_then_oldest_terminated_pods() {
    let mut cluster = Cluster::default();
    for name in ["c", "b", "a"] {
        cluster.put(pod(name, None, false, "Succeeded"));
        cluster.advance(1);
    }
    cluster.put(pod("z", None, false, "Running"));
    let mut evicted = pod("d", None, false, "Failed");
    evicted["status"]["reason"] = "Evicted".into();
    cluster.put(evicted);
    cluster.settle(&[&controller(2)]);
    assert_eq!(cluster.names(&PODS), ["a", "b", "z"]);
}

#[test]
fn pods_are_scanned_only_when_they_outnumber_the_threshold() {
    let mut cluster = Cluster::default();
    let scans = ["a", "b", "c"].map(|name| {
        cluster.put(pod(name, None, false, "Pending"));
        SCANS.set(0);
        cluster.step(&controller(2), &terminated_pods_key());
        SCANS.get()
    });
    assert_eq!(scans, [0, 0, 1]);
}
