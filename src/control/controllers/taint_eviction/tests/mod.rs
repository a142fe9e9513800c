mod outage;

use super::period::OTHER_NODE_RECHECK_INTERVAL;
use super::*;
use crate::fencing;
use crate::fixtures::lost_machines;
use raftsman_api::fencing::ANNOTATION;
use raftsman_apimachinery::value::set;
use raftsman_reconciler::placement::FixedPlacement;
use raftsman_reconciler::testing::Cluster;
use serde_json::Value;
use std::time::Duration;

const NOT_READY: &str = "node.kubernetes.io/not-ready";
const UNREACHABLE: &str = "node.kubernetes.io/unreachable";

#[derive(Debug, Clone, Copy)]
enum Claim {
    Pinned,
    Movable,
    Unbound,
}

fn new_controller() -> TaintEviction {
    with_default_toleration(0)
}

fn with_default_toleration(seconds: i64) -> TaintEviction {
    TaintEviction::new(seconds, FencingMode::Auto, lost_machines(), Arc::new(FixedPlacement { fits: true }))
}

fn cluster(tolerations: Value, has_time_added: bool) -> (Cluster, Key) {
    let mut cluster = Cluster::default();
    let mut taint = json!({"key": "k", "effect": "NoExecute"});
    if has_time_added {
        taint["timeAdded"] = "2026-01-02T03:04:05Z".into();
    }
    cluster.put(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"}, "spec": {"taints": [taint]}}));
    let pod = cluster.put(json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "namespace": "x"},
        "spec": {"containers": [], "nodeName": "n1", "tolerations": tolerations}, "status": {"phase": "Running"},
    }));
    (cluster, pod.key.clone())
}

#[test]
fn pods_are_evicted_when_their_toleration_expires() {
    let cases = [
        (json!([]), Some(0)),
        (json!([{"key": "k", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 0}]), Some(0)),
        (json!([{"key": "k", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 30}]), Some(30)),
        (
            json!([{"operator": "Exists", "tolerationSeconds": 30}, {"key": "k", "operator": "Exists", "tolerationSeconds": 10}]),
            Some(30),
        ),
        (json!([{"operator": "Exists"}, {"key": "k", "operator": "Exists", "tolerationSeconds": 10}]), None),
        (json!([{"operator": "Exists"}]), None),
        (json!([{"key": "k"}]), None),
        (json!([{"key": "k", "value": "v"}]), Some(0)),
        (json!([{"key": "k", "operator": "Exists", "effect": "NoSchedule"}]), Some(0)),
        (json!([{"key": "other", "operator": "Exists"}]), Some(0)),
    ];

    for has_time_added in [true, false] {
        for (tolerations, after) in &cases {
            let (mut cluster, pod) = cluster(tolerations.clone(), has_time_added);
            let settle = |cluster: &mut Cluster| {
                cluster.settle(&[&new_controller()]);
                cluster.view().get(&pod).unwrap().meta.deleting
            };

            match after {
                Some(0) => assert!(settle(&mut cluster), "{tolerations}"),
                Some(after) => {
                    assert!(!settle(&mut cluster), "{tolerations}");
                    assert_eq!(cluster.step(&new_controller(), &pod).requeue_after, Some(Duration::from_secs(*after)));
                    cluster.advance(after - 1);
                    assert!(!settle(&mut cluster), "{tolerations}");
                    cluster.advance(1);
                    assert!(settle(&mut cluster), "{tolerations}");
                }
                None => {
                    cluster.advance(1_000_000);
                    assert!(!settle(&mut cluster), "{tolerations}");
                }
            }
        }
    }
}

#[test]
fn eviction_sets_a_condition_and_records_an_event() {
    let (mut cluster, pod) = cluster(json!([]), true);
    let text = cluster.step(&new_controller(), &pod).to_string();
    assert!(text.contains("DeletionByTaintManager"), "{text}");
    assert!(text.contains("\ndelete pods x/p Background\n"), "{text}");
    assert!(text.ends_with("event pods x/p Normal TaintManagerEviction: Marking for deletion Pod x/p\n"), "{text}");
}

#[test]
fn a_pod_that_comes_to_a_long_tainted_node_gets_its_whole_toleration() {
    let (mut cluster, pod) = cluster(json!([{"key": "k", "operator": "Exists", "tolerationSeconds": 30}]), true);
    cluster.advance(3600);
    let now = raftsman_apimachinery::time::format_seconds(cluster.time);
    cluster.edit(&pod, |pod| {
        pod["status"]["conditions"] = json!([{"type": "PodScheduled", "status": "True", "lastTransitionTime": now}]);
    });
    assert_eq!(cluster.step(&new_controller(), &pod).requeue_after, Some(Duration::from_secs(30)));
    assert!(!cluster.view().get(&pod).unwrap().meta.deleting);
}

fn toleration(key: &str, seconds: i64) -> Value {
    json!({"key": key, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds})
}

fn controlled_by(api_version: &str, kind: &str, name: &str) -> Value {
    json!([{"apiVersion": api_version, "kind": kind, "name": name, "uid": "owner", "controller": true}])
}

/// A ReplicaSet's pod with a claim, on a node with these taints, which have no `timeAdded` yet. Node `n2` is ready.
fn cluster_with_claim(taints: &[&str], toleration: Value, claim: Claim) -> (Cluster, Key) {
    let (mut cluster, pod) = cluster(json!([toleration]), false);
    let taints: Vec<Value> = taints.iter().map(|key| json!({"key": key, "effect": "NoExecute"})).collect();
    cluster.put(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"}, "spec": {"taints": taints}}));
    cluster.put(json!({
        "apiVersion": "v1", "kind": "Node", "metadata": {"name": "n2", "labels": {"kubernetes.io/hostname": "n2"}},
        "spec": {}, "status": {"conditions": [{"type": "Ready", "status": "True"}]},
    }));

    cluster.edit(&pod, |pod| {
        pod["metadata"]["ownerReferences"] = controlled_by("apps/v1", "ReplicaSet", "web");
        pod["spec"]["volumes"] = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]);
    });
    cluster.put(json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data", "namespace": "x"},
        "spec": {"volumeName": "v"},
    }));

    let hosts = match claim {
        Claim::Pinned => json!(["n1"]),
        Claim::Movable => json!(["n1", "n2"]),
        Claim::Unbound => return (cluster, pod),
    };
    let term = json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": hosts}]});
    cluster.put(json!({
        "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "v"},
        "spec": {"csi": {"driver": "d", "volumeHandle": "h"}, "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}},
    }));
    (cluster, pod)
}

fn is_evicted(cluster: &mut Cluster, controller: &TaintEviction, pod: &Key) -> bool {
    cluster.settle(&[controller]);
    cluster.view().get(pod).unwrap().meta.deleting
}

#[test]
fn only_the_default_toleration_of_a_pinned_pod_is_extended() {
    let cases: [(i64, &str, Value, Claim, u64); 12] = [
        (0, UNREACHABLE, toleration(UNREACHABLE, 0), Claim::Pinned, 300),
        (0, NOT_READY, toleration(NOT_READY, 0), Claim::Pinned, 300),
        (60, UNREACHABLE, toleration(UNREACHABLE, 60), Claim::Pinned, 300),
        (600, UNREACHABLE, toleration(UNREACHABLE, 600), Claim::Pinned, 600),
        (0, UNREACHABLE, toleration(UNREACHABLE, 0), Claim::Movable, 0),
        (0, UNREACHABLE, toleration(UNREACHABLE, 0), Claim::Unbound, 0),
        (0, UNREACHABLE, toleration(UNREACHABLE, 12), Claim::Pinned, 12),
        (60, UNREACHABLE, toleration(UNREACHABLE, 0), Claim::Pinned, 300),
        (0, UNREACHABLE, toleration("", 0), Claim::Pinned, 0),
        (0, UNREACHABLE, json!({"key": UNREACHABLE, "effect": NO_EXECUTE, "tolerationSeconds": 0}), Claim::Pinned, 0),
        (0, UNREACHABLE, toleration(NOT_READY, 0), Claim::Pinned, 0),
        (0, "k", toleration("k", 0), Claim::Pinned, 0),
    ];

    for (default_toleration_seconds, taint, toleration, claim, after) in cases {
        let case = format!("default {default_toleration_seconds}, {taint}, {toleration}, {claim:?}");
        let controller = with_default_toleration(default_toleration_seconds);
        let (mut cluster, pod) = cluster_with_claim(&[taint], toleration, claim);

        if after > 0 {
            assert!(!is_evicted(&mut cluster, &controller, &pod), "{case}");
            assert_eq!(cluster.step(&controller, &pod).requeue_after, Some(Duration::from_secs(after)), "{case}");
            cluster.advance(after - 1);
            assert!(!is_evicted(&mut cluster, &controller, &pod), "{case}");
            cluster.advance(1);
        }
        assert!(is_evicted(&mut cluster, &controller, &pod), "{case}");
    }
}

#[test]
fn time_without_a_leader_does_not_count_whatever_the_clock_says() {
    for hours in [1, -1] {
        let (mut cluster, pod) = cluster_with_claim(&[UNREACHABLE], toleration(UNREACHABLE, 40), Claim::Movable);
        assert!(!is_evicted(&mut cluster, &new_controller(), &pod));

        cluster.time += jiff::SignedDuration::from_hours(hours);
        cluster.mono = Duration::ZERO;
        assert!(!is_evicted(&mut cluster, &new_controller(), &pod), "{hours} h");

        cluster.advance(39);
        assert!(!is_evicted(&mut cluster, &new_controller(), &pod), "{hours} h");

        cluster.advance(1);
        assert!(is_evicted(&mut cluster, &new_controller(), &pod), "{hours} h");
    }
}

#[test]
fn watched_time_adds_up_across_leaders_with_different_clocks() {
    let (mut cluster, pod) = cluster_with_claim(&[UNREACHABLE], toleration(UNREACHABLE, 21), Claim::Movable);

    for clock_step in [0, 3600, -7200, -30, 600] {
        cluster.time += jiff::SignedDuration::from_secs(clock_step);
        cluster.mono = Duration::ZERO;
        assert!(!is_evicted(&mut cluster, &new_controller(), &pod), "{clock_step} s");

        cluster.advance(4);
        assert!(!is_evicted(&mut cluster, &new_controller(), &pod), "{clock_step} s");
    }

    cluster.advance(1);
    assert!(is_evicted(&mut cluster, &new_controller(), &pod));

    let node = Key::new(&NODES, "", "n1");
    assert!(cluster.json(&node)["metadata"]["annotations"][WATCHED_ANNOTATION].is_null());

    cluster.advance(60);
    assert_eq!(cluster.step(&new_controller(), &node), Plan::none());
}

#[test]
fn watched_time_from_a_backup_does_not_count() {
    let (mut cluster, pod) = cluster(json!([toleration("k", 30)]), true);
    cluster.advance(29);
    assert!(!is_evicted(&mut cluster, &new_controller(), &pod));

    let ops = vec![raftsman_state::Op::BeginEpoch { revision: cluster.state.revision() + 1000, epoch: 7 }];
    cluster.state.apply(1, &raftsman_state::Txn { ops, ..raftsman_state::Txn::default() });
    cluster.mono = Duration::ZERO;

    assert_eq!(cluster.step(&new_controller(), &pod).requeue_after, Some(Duration::from_secs(30)));
}

#[test]
fn watched_time_is_recorded_less_often_in_a_large_cluster() {
    let (mut cluster, _) = cluster(json!([toleration("k", 300)]), true);
    for number in 0..100 {
        cluster.put(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": format!("extra-{number}")}}));
    }

    cluster.advance(60);
    let plan = cluster.step(&new_controller(), &Key::new(&NODES, "", "n1"));
    assert_eq!(plan.requeue_after, Some(Duration::from_secs(20)));
}

#[test]
fn watched_time_does_not_carry_over_to_a_new_taint() {
    let (mut cluster, pod) = cluster(json!([toleration("k", 30)]), true);
    cluster.advance(20);
    assert!(!is_evicted(&mut cluster, &new_controller(), &pod));

    let taints = json!([{"key": "k", "effect": NO_EXECUTE}]);
    cluster.edit(&Key::new(&NODES, "", "n1"), |node| node["spec"]["taints"] = taints);

    assert!(!is_evicted(&mut cluster, &new_controller(), &pod));
    assert_eq!(cluster.step(&new_controller(), &pod).requeue_after, Some(Duration::from_secs(30)));
}

#[test]
fn the_out_of_service_taint_evicts_a_pinned_pod_at_once() {
    let taints = [UNREACHABLE, fencing::OUT_OF_SERVICE];
    let (mut cluster, pod) = cluster_with_claim(&taints, toleration(UNREACHABLE, 0), Claim::Pinned);
    assert!(is_evicted(&mut cluster, &new_controller(), &pod));
}

#[test]
fn only_pods_that_would_run_elsewhere_are_evicted_at_once() {
    let owner = |api_version, kind, name| ("metadata.ownerReferences", controlled_by(api_version, kind, name));
    let bare = || ("metadata.ownerReferences", json!([]));
    let named = json!([{"manager": "operator", "fieldsV1": {"f:spec": {"f:nodeName": {}}}}]);
    let term = json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["n1"]}]});
    let affinity = json!({"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}});

    let cases = [
        (0, vec![], 0),
        (0, vec![bare()], 300),
        (20, vec![bare()], 20),
        (0, vec![bare(), ("spec.tolerations", json!([toleration(UNREACHABLE, 7)]))], 7),
        (0, vec![bare(), ("metadata.annotations", json!({ANNOTATION: "freeze"}))], 0),
        (0, vec![owner("batch/v1", "Job", "work"), ("status.phase", json!("Pending"))], 0),
        (0, vec![owner("batch/v1", "Job", "work"), ("status.startTime", json!("2026-01-02T03:04:05Z"))], 300),
        (0, vec![owner("apps/v1", "ReplicaSet", "pinned")], 300),
        (0, vec![owner("apps/v1", "StatefulSet", "unfenced")], 300),
        (0, vec![owner("example.com/v1", "Engine", "engine")], 300),
        (0, vec![("spec.schedulerName", json!("batch"))], 300),
        (0, vec![owner("example.com/v1", "Engine", "engine"), ("metadata.managedFields", named)], 300),
        (0, vec![("spec.nodeSelector", json!({"disk": "ssd"}))], 300),
        (0, vec![("spec.affinity", json!({"nodeAffinity": affinity}))], 300),
    ];

    for (default_toleration_seconds, fields, after) in cases {
        let controller = with_default_toleration(default_toleration_seconds);
        let default = toleration(UNREACHABLE, default_toleration_seconds);
        let (mut cluster, pod) = cluster_with_claim(&[UNREACHABLE], default, Claim::Movable);

        cluster.put(json!({
            "apiVersion": "apps/v1", "kind": "ReplicaSet", "metadata": {"name": "pinned", "namespace": "x"},
            "spec": {"selector": {}, "template": {"spec": {"containers": [], "nodeName": "n1"}}},
        }));
        cluster.edit(&pod, |pod| {
            for (path, value) in fields.clone() {
                set(pod, path, value);
            }
        });

        if after > 0 {
            assert!(!is_evicted(&mut cluster, &controller, &pod), "{fields:?}");
            cluster.advance(after - 1);
            assert!(!is_evicted(&mut cluster, &controller, &pod), "{fields:?}");
            cluster.advance(1);
        }
        assert!(is_evicted(&mut cluster, &controller, &pod), "{fields:?}");
    }
}

#[test]
fn a_waiting_pod_is_evicted_once_another_node_accepts_it() {
    let controller = new_controller();
    let (mut cluster, pod) = cluster_with_claim(&[UNREACHABLE], toleration(UNREACHABLE, 0), Claim::Movable);
    let other = Key::new(&NODES, "", "n2");

    cluster.edit(&other, |node| node["spec"]["taints"] = json!([{"key": "k", "effect": "NoSchedule"}]));
    assert!(!is_evicted(&mut cluster, &controller, &pod));
    assert_eq!(cluster.step(&controller, &pod).requeue_after, Some(OTHER_NODE_RECHECK_INTERVAL));

    cluster.edit(&other, |node| node["spec"]["taints"] = json!([]));
    assert!(is_evicted(&mut cluster, &controller, &pod));
}

#[test]
fn a_pod_without_room_elsewhere_waits_and_an_event_says_why() {
    let controller =
        TaintEviction::new(0, FencingMode::Auto, lost_machines(), Arc::new(FixedPlacement { fits: false }));
    let (mut cluster, pod) = cluster_with_claim(&[UNREACHABLE], toleration(UNREACHABLE, 0), Claim::Movable);

    assert!(!is_evicted(&mut cluster, &controller, &pod));
    let events = cluster.view();
    let event = events.list(&objects::EVENTS, None).next().unwrap();
    assert!(cluster.json(&event.key).to_string().contains("has room for it"));

    cluster.advance(300);
    assert!(is_evicted(&mut cluster, &controller, &pod));
}
