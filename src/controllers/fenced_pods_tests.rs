//! Fenced pods on nodes that say nothing.
#![allow(clippy::unwrap_used)]

use super::*;
use crate::HeartbeatTable;
use crate::testing::Cluster;
use raftsman_api::fencing::{CONDITION, FencingRule};
use serde_json::{Value, json};

const RULE: FencingRule = FencingRule { freeze: true, deadline: Duration::from_secs(30) };

fn pod(name: &str, admitted: bool, deleting: bool) -> Value {
    let mut pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {
            "name": name, "namespace": "x",
            "ownerReferences": [{ "apiVersion": "apps/v1", "kind": "StatefulSet", "name": "s", "uid": "s", "controller": true }],
        },
        "spec": { "containers": [], "nodeName": "n1" },
        "status": { "phase": "Running", "startTime": "2026-01-01T00:00:00Z", "conditions": [] },
    });
    if admitted {
        pod["status"]["conditions"] = json!([{ "type": CONDITION, "status": "True" }]);
    }
    if deleting {
        pod["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
        pod["metadata"]["deletionGracePeriodSeconds"] = 30.into();
    }
    pod
}

fn world() -> (Cluster, Arc<HeartbeatTable>, PodGc) {
    let beats = Arc::new(HeartbeatTable::default());
    let controller = PodGc { terminated_threshold: 0, heartbeats: beats.clone(), fencing_deadline: RULE.deadline };
    let mut cluster = Cluster::default();
    let annotations = json!({ "raftsman.io/fencing": "freeze" });
    cluster.put(json!({
        "apiVersion": "v1", "kind": "Node", "metadata": { "name": "n1", "annotations": annotations },
    }));
    (cluster, beats, controller)
}

#[test]
fn an_identity_is_given_away_after_the_whole_wait_and_says_why() {
    let (mut cluster, beats, controller) = world();
    let wait = RULE.give_away_after().as_secs();
    for (name, admitted, deleting) in [("gone", true, true), ("tolerates", true, false), ("unfenced", false, true)] {
        cluster.put(pod(name, admitted, deleting));
    }
    let mut unborn = pod("unborn", false, true);
    unborn["status"] = json!({ "phase": "Pending" });
    cluster.put(unborn);
    cluster.pass(7);
    beats.beat("n1", cluster.mono);
    cluster.pass(wait);
    let plan = controller.plan(&cluster.view(), &Key::new(&PODS, "x", "gone"), &cluster.now());
    assert!(plan.is_empty(), "{plan}");
    assert!(plan.requeue_after.unwrap() <= Duration::from_secs(1));
    cluster.pass(1);
    cluster.settle(&[&controller]);
    assert_eq!(cluster.names(&PODS), ["tolerates", "unfenced"]);
}

#[test]
fn a_new_leader_waits_in_full_and_a_living_node_ends_its_pods_itself() {
    let (mut cluster, beats, controller) = world();
    cluster.put(pod("gone", true, true));
    for _ in 0..9 {
        cluster.pass(10);
        beats.beat("n1", cluster.mono);
        cluster.settle(&[&controller]);
    }
    assert_eq!(cluster.names(&PODS), ["gone"]);
    // Another leader knows of no sign of life; its clock begins at zero.
    let controller = PodGc { heartbeats: Arc::new(HeartbeatTable::default()), ..controller };
    cluster.mono = RULE.give_away_after() - Duration::from_secs(1);
    cluster.settle(&[&controller]);
    assert_eq!(cluster.names(&PODS), ["gone"]);
    cluster.pass(1);
    cluster.settle(&[&controller]);
    assert!(cluster.names(&PODS).is_empty());
}

#[test]
fn a_word_given_meanwhile_makes_the_deletion_fail() {
    let (mut cluster, _, controller) = world();
    let key = cluster.put(pod("gone", true, true)).key.clone();
    cluster.pass(100);
    let plan = controller.plan(&cluster.view(), &key, &cluster.now());
    cluster.put(pod("gone", true, true));
    let delete = plan.actions().next().unwrap().clone();
    assert!(matches!(cluster.execute(&delete), Err(crate::ExecuteError::Conflict(_))));
}

#[test]
fn the_nodes_own_word_counts() {
    let node = |annotations: Value| {
        serde_json::from_value::<Node>(json!({ "metadata": { "name": "n1", "annotations": annotations } })).unwrap()
    };
    let fences = node(json!({ "raftsman.io/fencing": "freeze" }));
    let slow = node(json!({ "raftsman.io/fencing": "freeze", "raftsman.io/fencing-deadline-seconds": "60" }));
    let never = node(json!({ "raftsman.io/fencing": "kubernetes" }));
    let silent = node(json!({}));
    let of = |pod: Value| serde_json::from_value::<Pod>(pod).unwrap();
    let (running, admitted) = (of(pod("p", false, true)), of(pod("p", true, true)));
    let mut unborn = pod("p", false, true);
    unborn["status"] = json!({ "phase": "Pending" });
    let unborn = of(unborn);
    let deadline = |pod: &Pod, node: Option<&Node>| {
        fencing::promise(pod, node, None, RULE.deadline).map(|promise| promise.deadline.as_secs())
    };
    for (what, node, expected) in [
        ("fences", Some(&fences), [None, Some(30), Some(30)]),
        ("has a longer deadline", Some(&slow), [None, Some(60), Some(60)]),
        // It did when the word was given, and does for as long as that pod lives.
        ("fences no more", Some(&never), [None, Some(30), None]),
        ("says nothing", Some(&silent), [None, Some(30), None]),
        ("is gone", None, [None, Some(30), Some(30)]),
    ] {
        assert_eq!([&running, &admitted, &unborn].map(|pod| deadline(pod, node)), expected, "its node {what}");
    }
}

#[test]
fn a_node_with_witnesses_keeps_its_pods_until_they_confirm_its_silence() {
    let (mut cluster, beats, controller) = world();
    let sets = json!([{ "id": 1, "members": [{ "name": "n2", "address": "10.0.0.2:6445" }] }]).to_string();
    cluster.edit(&Key::new(&NODES, "", "n1"), |node| {
        node["metadata"]["annotations"][raftsman_api::fencing::WITNESSES_ANNOTATION] = sets.into();
    });
    let key = cluster.put(pod("vouched", true, true)).key.clone();
    let deletes = |cluster: &mut Cluster| {
        let plan = controller.plan(&cluster.view(), &key, &cluster.now());
        plan.actions().any(|action| matches!(action, Action::Delete { .. }))
    };
    cluster.pass(100);
    let plan = controller.plan(&cluster.view(), &key, &cluster.now());
    assert!(plan.to_string().contains("FencingUnconfirmed") && plan.requeue_after.is_some(), "{plan}");
    assert!(!deletes(&mut cluster));
    beats.confirm_silence("n1", cluster.mono);
    assert!(deletes(&mut cluster));
    beats.beat("n1", cluster.mono);
    cluster.pass(100);
    assert!(!deletes(&mut cluster), "the confirmation is older than the node's last renewal");
    cluster.remove(&Key::new(&NODES, "", "n1"));
    assert!(deletes(&mut cluster), "deleting the Node says that the machine is off");
}

#[test]
fn a_pod_that_may_be_pinned_to_its_node_is_never_given_away() {
    let (mut cluster, _, controller) = world();
    let here = json!({ "key": "kubernetes.io/hostname", "operator": "In", "values": ["n1"] });
    let affinity = json!({ "required": { "nodeSelectorTerms": [{ "matchExpressions": [here] }] } });
    for (name, volume) in
        [("local", Some(json!({ "nodeAffinity": affinity }))), ("shared", Some(json!({}))), ("unknown", None)]
    {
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
    cluster.pass(100);
    cluster.settle(&[&controller]);
    assert_eq!(cluster.names(&PODS), ["local", "unknown"]);
    let plan = controller.plan(&cluster.view(), &Key::new(&PODS, "x", "unknown"), &cluster.now());
    assert_eq!(plan.requeue_after, Some(UNBOUND_CLAIM_RECHECK));
}
