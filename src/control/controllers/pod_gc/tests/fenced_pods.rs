//! Tests of pod GC for fenced pods on unresponsive nodes.

use crate::HeartbeatTable;
use crate::pod_gc::*;
use raftsman_api::fencing::{CONDITION, FencingPolicy};
use raftsman_reconciler::testing::Cluster;
use serde_json::{Value, json};

const POLICY: FencingPolicy = FencingPolicy { freeze: true, deadline: Duration::from_secs(30) };

fn pod(name: &str, granted: bool, deleting: bool) -> Value {
    let mut pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {
            "name": name, "namespace": "x",
            "ownerReferences": [{ "apiVersion": "apps/v1", "kind": "StatefulSet", "name": "s", "uid": "s", "controller": true }],
        },
        "spec": { "containers": [], "nodeName": "n1" },
        "status": { "phase": "Running", "startTime": "2026-01-01T00:00:00Z", "conditions": [] },
    });

    if granted {
        pod["status"]["conditions"] = json!([{ "type": CONDITION, "status": "True" }]);
    }
    if deleting {
        pod["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
        pod["metadata"]["deletionGracePeriodSeconds"] = 30.into();
    }

    pod
}

fn setup() -> (Cluster, Arc<HeartbeatTable>, PodGc) {
    let heartbeats = Arc::new(HeartbeatTable::default());
    let controller = PodGc {
        terminated_threshold: 0,
        heartbeats: heartbeats.clone(),
        fencing_mode: FencingMode::Auto,
        fencing_deadline: POLICY.deadline,
    };

    let mut cluster = Cluster::default();
    let annotations = json!({ "raftsman.io/fencing": "freeze" });
    cluster.put(json!({
        "apiVersion": "v1", "kind": "Node", "metadata": { "name": "n1", "annotations": annotations },
    }));

    (cluster, heartbeats, controller)
}

#[test]
fn fenced_pod_is_deleted_after_the_full_fencing_wait() {
    let (mut cluster, heartbeats, controller) = setup();
    let wait = POLICY.release_delay().as_secs();
    for (name, granted, deleting) in [("gone", true, true), ("tolerates", true, false), ("unfenced", false, true)] {
        cluster.put(pod(name, granted, deleting));
    }
    let mut unstarted = pod("unborn", false, true);
    unstarted["status"] = json!({ "phase": "Pending" });
    cluster.put(unstarted);

    cluster.advance(7);
    heartbeats.record("n1", cluster.mono);
    cluster.advance(wait);
    let plan = controller.plan(&cluster.view(), &Key::new(&PODS, "x", "gone"), &cluster.now());
    assert!(plan.is_empty(), "{plan}");
    assert!(plan.requeue_after.unwrap() <= Duration::from_secs(1));

    cluster.advance(1);
    cluster.settle(&[&controller]);
    assert_eq!(cluster.names(&PODS), ["tolerates", "unfenced"]);
}

#[test]
fn live_node_keeps_its_pods_and_new_leader_restarts_the_wait() {
    let (mut cluster, heartbeats, controller) = setup();
    cluster.put(pod("gone", true, true));

    for _ in 0..9 {
        cluster.advance(10);
        heartbeats.record("n1", cluster.mono);
        cluster.settle(&[&controller]);
    }
    assert_eq!(cluster.names(&PODS), ["gone"]);

    // A new leader has seen no heartbeat, and its clock starts at zero.
    let controller = PodGc { heartbeats: Arc::new(HeartbeatTable::default()), ..controller };
    cluster.mono = POLICY.release_delay() - Duration::from_secs(1);
    cluster.settle(&[&controller]);
    assert_eq!(cluster.names(&PODS), ["gone"]);

    cluster.advance(1);
    cluster.settle(&[&controller]);
    assert!(cluster.names(&PODS).is_empty());
}

#[test]
fn concurrent_grant_makes_the_deletion_conflict() {
    let (mut cluster, _, controller) = setup();
    let key = cluster.put(pod("gone", true, true)).key.clone();
    cluster.advance(100);
    let plan = controller.plan(&cluster.view(), &key, &cluster.now());
    cluster.put(pod("gone", true, true));
    let delete = plan.actions().next().unwrap().clone();
    assert!(matches!(cluster.execute(&delete), Err(raftsman_reconciler::ExecuteError::Conflict(_))));
}

#[test]
fn lease_follows_the_policy_declared_by_the_node() {
    let node = |annotations: Value| {
        serde_json::from_value::<Node>(json!({ "metadata": { "name": "n1", "annotations": annotations } })).unwrap()
    };
    let fences = node(json!({ "raftsman.io/fencing": "freeze" }));
    let slow = node(json!({ "raftsman.io/fencing": "freeze", "raftsman.io/fencing-deadline-seconds": "60" }));
    let never = node(json!({ "raftsman.io/fencing": "kubernetes" }));
    let silent = node(json!({}));

    let parse = |pod: Value| serde_json::from_value::<Pod>(pod).unwrap();
    let running = parse(pod("p", false, true));
    let granted = parse(pod("p", true, true));
    let mut unstarted = pod("p", false, true);
    unstarted["status"] = json!({ "phase": "Pending" });
    let unstarted = parse(unstarted);

    let deadline = |pod: &Pod, node: Option<&Node>| {
        fencing::lease(pod, node, None, POLICY.deadline).map(|promise| promise.deadline.as_secs())
    };

    for (case, node, expected) in [
        ("fences", Some(&fences), [None, Some(30), Some(30)]),
        ("has a longer deadline", Some(&slow), [None, Some(60), Some(60)]),
        // The node fenced when the grant was issued, and keeps fencing for the lifetime of that pod.
        ("fences no more", Some(&never), [None, Some(30), None]),
        ("declares no policy", Some(&silent), [None, Some(30), None]),
        ("is gone", None, [None, Some(30), Some(30)]),
    ] {
        assert_eq!([&running, &granted, &unstarted].map(|pod| deadline(pod, node)), expected, "its node {case}");
    }
}

#[test]
fn a_node_with_witnesses_keeps_its_pods_until_they_confirm_its_silence() {
    let (mut cluster, heartbeats, controller) = setup();
    let sets = json!([{ "id": 1, "members": [{ "name": "n2", "address": "10.0.0.2:6445" }] }]).to_string();
    cluster.edit(&Key::new(&NODES, "", "n1"), |node| {
        node["metadata"]["annotations"][raftsman_api::fencing::WITNESSES_ANNOTATION] = sets.into();
    });

    let key = cluster.put(pod("vouched", true, true)).key.clone();
    let deletes = |cluster: &mut Cluster| {
        let plan = controller.plan(&cluster.view(), &key, &cluster.now());
        plan.actions().any(|action| matches!(action, Action::Delete { .. }))
    };

    cluster.advance(100);
    let plan = controller.plan(&cluster.view(), &key, &cluster.now());
    assert!(plan.to_string().contains("FencingUnconfirmed") && plan.requeue_after.is_some(), "{plan}");
    assert!(!deletes(&mut cluster));

    heartbeats.confirm_silence("n1", cluster.mono);
    assert!(deletes(&mut cluster));

    heartbeats.record("n1", cluster.mono);
    cluster.advance(100);
    assert!(!deletes(&mut cluster), "the confirmation is older than the node's last renewal");

    cluster.remove(&Key::new(&NODES, "", "n1"));
    assert!(deletes(&mut cluster), "deleting the Node asserts that the machine is off");
}

#[test]
fn pod_that_may_be_pinned_to_its_node_is_never_released() {
    let (mut cluster, _, controller) = setup();
    let here = json!({ "key": "kubernetes.io/hostname", "operator": "In", "values": ["n1"] });
    let affinity = json!({ "required": { "nodeSelectorTerms": [{ "matchExpressions": [here] }] } });
    for (name, volume) in [
        ("host-path", Some(json!({ "hostPath": { "path": "/data" } }))),
        ("local", Some(json!({ "nodeAffinity": affinity }))),
        ("shared", Some(json!({ "csi": { "driver": "disks", "volumeHandle": "h" } }))),
        ("unknown", None),
    ] {
        let mut pod = pod(name, true, true);
        pod["spec"]["volumes"] = json!([{ "name": "v", "persistentVolumeClaim": { "claimName": name } }]);
        cluster.put(pod);

        cluster.put(json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": { "name": name, "namespace": "x" },
            "spec": { "volumeName": name },
        }));
        if let Some(spec) = volume {
            cluster.put(
                json!({ "apiVersion": "v1", "kind": "PersistentVolume", "metadata": { "name": name }, "spec": spec }),
            );
        }
    }

    cluster.advance(100);
    cluster.settle(&[&controller]);
    assert_eq!(cluster.names(&PODS), ["host-path", "local", "unknown"]);

    let plan = controller.plan(&cluster.view(), &Key::new(&PODS, "x", "unknown"), &cluster.now());
    assert_eq!(plan.requeue_after, Some(UNBOUND_CLAIM_RECHECK_INTERVAL));
}
