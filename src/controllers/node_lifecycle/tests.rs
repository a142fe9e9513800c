#![allow(clippy::unwrap_used)]

use super::*;
use crate::objects::{EVENTS, PODS};
use crate::testing::Cluster;
use crate::{HeartbeatTable, Key};
use raftsman_api::value::{At, set};
use serde_json::Value;

struct World {
    cluster: Cluster,
    beats: Arc<HeartbeatTable>,
    lifecycle: NodeLifecycle,
}

fn node(name: &str) -> Key {
    Key::new(&NODES, "", name)
}

impl World {
    fn new(nodes: &[&str]) -> Self {
        let beats = Arc::new(HeartbeatTable::default());
        let lifecycle = NodeLifecycle { heartbeats: beats.clone(), grace: Duration::from_secs(5) };
        let mut cluster = Cluster::default();
        for name in nodes {
            cluster.put(json!({
                "apiVersion": "v1", "kind": "Node", "metadata": {"name": name},
                "spec": {"taints": [{"key": "own", "effect": "NoExecute"}]},
                "status": {"conditions": [{"type": "Ready", "status": "True"}]},
            }));
            cluster.put(json!({
                "apiVersion": "v1", "kind": "Pod", "metadata": {"name": format!("on-{name}"), "namespace": "x"},
                "spec": {"containers": [], "nodeName": name},
                "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]},
            }));
        }
        Self { cluster, beats, lifecycle }
    }

    fn pass(&mut self, seconds: u64, alive: &[&str]) {
        for _ in 0..seconds {
            self.cluster.pass(1);
            alive.iter().for_each(|name| self.beats.beat(name, self.cluster.mono));
        }
        self.cluster.settle(&[&self.lifecycle]);
    }

    fn ready(&self, key: &Key) -> String {
        let json = self.cluster.json(key);
        raftsman_api::meta::condition(&json, "Ready").unwrap().text("status").to_owned()
    }

    fn taints(&self, name: &str) -> Vec<String> {
        let json = self.cluster.json(&node(name));
        let text = |taint: &Value| format!("{}:{}", taint.text("key"), taint.text("effect"));
        json.list("spec.taints").iter().map(text).collect()
    }
}

const LOST: [&str; 3] =
    ["own:NoExecute", "node.kubernetes.io/unreachable:NoSchedule", "node.kubernetes.io/unreachable:NoExecute"];

#[test]
fn a_silent_node_is_lost_after_the_grace_and_comes_back_with_its_word() {
    let mut world = World::new(&["n1", "n2"]);
    world.pass(4, &["n2"]);
    assert_eq!(world.ready(&node("n1")), "True");
    let now = world.cluster.now();
    let plan = world.lifecycle.plan(&world.cluster.view(), &node("n1"), &now);
    assert_eq!(plan.requeue_after, Some(Duration::from_secs(1)), "woken when the grace ends");
    world.pass(1, &["n2"]);
    assert_eq!(world.ready(&node("n1")), "Unknown");
    assert_eq!(world.taints("n1"), LOST);
    assert_eq!(world.ready(&Key::new(&PODS, "x", "on-n1")), "False");
    assert_eq!((world.ready(&node("n2")), world.ready(&Key::new(&PODS, "x", "on-n2"))), ("True".into(), "True".into()));
    assert_eq!(world.taints("n2"), ["own:NoExecute"]);
    let reasons: Vec<_> = world
        .cluster
        .view()
        .list(&EVENTS, None)
        .map(|event| world.cluster.json(&event.key).text("reason").to_owned())
        .collect();
    assert_eq!(reasons, ["NodeNotReady", "NodeNotReady"]);
    // A heartbeat alone says nothing of its state; its report does.
    world.pass(1, &["n1", "n2"]);
    assert_eq!(world.ready(&node("n1")), "Unknown");
    world.cluster.edit(&node("n1"), |node| node["status"]["conditions"][0]["status"] = "True".into());
    world.pass(1, &["n1", "n2"]);
    assert_eq!(world.taints("n1"), ["own:NoExecute"]);
}

#[test]
fn a_new_leader_gives_the_full_grace_and_keeps_what_was_judged() {
    let mut world = World::new(&["n1", "n2"]);
    world.pass(5, &["n2"]);
    assert_eq!(world.ready(&node("n1")), "Unknown");
    world.cluster.mono = Duration::ZERO;
    world.beats = Arc::new(HeartbeatTable::default());
    world.lifecycle.heartbeats = world.beats.clone();
    world.pass(4, &[]);
    assert_eq!((world.ready(&node("n1")), world.ready(&node("n2"))), ("Unknown".into(), "True".into()));
    world.pass(1, &[]);
    assert_eq!(world.ready(&node("n2")), "Unknown");
}

#[test]
fn nobody_is_evicted_when_nobody_is_alive() {
    let mut world = World::new(&["n1", "n2"]);
    world.pass(5, &[]);
    for name in ["n1", "n2"] {
        assert_eq!(world.taints(name), ["own:NoExecute", "node.kubernetes.io/unreachable:NoSchedule"]);
    }
    let now = world.cluster.now();
    let plan = world.lifecycle.plan(&world.cluster.view(), &evictions(), &now);
    assert_eq!(plan.requeue_after, Some(Duration::from_secs(1)), "looked at again");
    // It was the leader that was cut off: the others may be heard of a moment later.
    world.pass(4, &["n2"]);
    for name in ["n1", "n2"] {
        assert_eq!(world.taints(name), ["own:NoExecute", "node.kubernetes.io/unreachable:NoSchedule"]);
    }
    world.pass(2, &["n2"]);
    assert_eq!(world.taints("n1"), LOST);
}

/// Names of the nodes whose pods are to go.
fn evicted(world: &World) -> Vec<String> {
    let names = world.cluster.names(&NODES);
    names.into_iter().filter(|name| world.taints(name).contains(&LOST[2].to_owned())).collect()
}

fn names(count: usize) -> Vec<String> {
    (0..count).map(|at| format!("n{at:02}")).collect()
}

#[test]
fn when_most_nodes_of_a_small_zone_fall_silent_nobody_is_evicted_until_some_are_back() {
    let all = names(5);
    let all: Vec<&str> = all.iter().map(String::as_str).collect();
    let mut world = World::new(&all);
    world.pass(10, &all);
    // The network breaks between the signs of the first node and those of the others.
    world.pass(1, &all[1..]);
    for _ in 0..30 {
        world.pass(1, &all[4..]);
        assert_eq!(evicted(&world), [""; 0], "{:?}", world.cluster.mono);
    }
    assert_eq!(all.iter().filter(|name| world.ready(&node(name)) == "Unknown").count(), 4);
    for name in &all[2..4] {
        world.cluster.edit(&node(name), |node| node["status"]["conditions"][0]["status"] = "True".into());
    }
    world.pass(1, &all[2..]);
    assert_eq!(evicted(&world), all[..2], "two of five may be lost indeed");
}

#[test]
fn in_a_large_zone_that_is_disrupted_one_node_is_evicted_from_now_and_then() {
    let all = names(60);
    let all: Vec<&str> = all.iter().map(String::as_str).collect();
    let mut world = World::new(&all);
    world.pass(6, &all[40..]);
    assert_eq!(evicted(&world), all[..1]);
    world.pass(98, &all[40..]);
    assert_eq!(evicted(&world), all[..1]);
    world.pass(2, &all[40..]);
    assert_eq!(evicted(&world), all[..2]);
}

#[test]
fn a_zone_that_is_lost_as_a_whole_is_evicted_to_the_others_at_once() {
    let all = names(6);
    let all: Vec<&str> = all.iter().map(String::as_str).collect();
    let mut world = World::new(&all);
    for (at, name) in all.iter().enumerate() {
        let zone = if at < 3 { "a" } else { "b" };
        world
            .cluster
            .edit(&node(name), |node| node["metadata"]["labels"] = json!({"topology.kubernetes.io/zone": zone}));
    }
    world.pass(5, &all[3..]);
    assert_eq!(evicted(&world), all[..3]);
    // When the last ones fall silent, too, there is nowhere to go to.
    world.pass(5, &[]);
    assert_eq!(evicted(&world), [""; 0]);
}

#[test]
fn taints_follow_conditions_and_cordons() {
    let mut world = World::new(&["n1", "n2"]);
    world.cluster.edit(&node("n1"), |node| {
        set(
            node,
            "status.conditions",
            json!([{"type": "Ready", "status": "False"}, {"type": "DiskPressure", "status": "True"}]),
        );
        set(node, "spec.unschedulable", true);
    });
    world.pass(1, &["n1", "n2"]);
    assert_eq!(
        world.taints("n1"),
        [
            "own:NoExecute",
            "node.kubernetes.io/not-ready:NoSchedule",
            "node.kubernetes.io/disk-pressure:NoSchedule",
            "node.kubernetes.io/unschedulable:NoSchedule",
            "node.kubernetes.io/not-ready:NoExecute",
        ]
    );
    assert_eq!(world.ready(&Key::new(&PODS, "x", "on-n1")), "False");
    world.cluster.edit(&node("n1"), |node| {
        set(node, "status.conditions", json!([{"type": "Ready", "status": "True"}]));
        set(node, "spec.unschedulable", Value::Null);
    });
    world.pass(1, &["n1", "n2"]);
    assert_eq!(world.taints("n1"), ["own:NoExecute"]);
}

#[test]
fn a_node_that_is_new_has_its_grace_however_long_somebody_leads() {
    let mut world = World::new(&["n1"]);
    world.pass(60, &["n1"]);
    // Its agent has not spoken yet; one of its name may have, long ago.
    for (name, spoke) in [("n2", false), ("n3", true)] {
        if spoke {
            world.beats.beat(name, Duration::from_secs(1));
        }
        world
            .cluster
            .put(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}, "spec": {}, "status": {}}));
    }
    let ready = |world: &World, name: &str| {
        let json = world.cluster.json(&node(name));
        raftsman_api::meta::condition(&json, "Ready").map(|ready| ready.text("status").to_owned())
    };
    world.pass(4, &["n1"]);
    assert_eq!((ready(&world, "n2"), ready(&world, "n3")), (None, None));
    world.pass(1, &["n1"]);
    let unknown = || Some("Unknown".to_owned());
    assert_eq!((ready(&world, "n2"), ready(&world, "n3")), (unknown(), unknown()));
}

#[test]
fn a_cluster_that_has_just_started_waits_for_booting_nodes_and_a_new_leader_does_not() {
    for (what, uptime, lease_age, lost_after) in [
        ("the master has just booted", 2, 15, 60),
        ("there was no quorum for a while", 9000, 300, 60),
        ("the leader has changed", 9000, 12, 5),
        ("a master that was restarted a moment ago took over", 15, 8, 5),
    ] {
        let mut world = World::new(&["n1", "n2"]);
        world.beats = Arc::new(HeartbeatTable::after_uptime(Duration::from_secs(uptime)));
        world.lifecycle.heartbeats = world.beats.clone();
        let renewed = raftsman_api::time::micros(world.cluster.time - Duration::from_secs(lease_age));
        world.cluster.put(json!({
            "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
            "metadata": {"name": "n1", "namespace": "kube-node-lease"}, "spec": {"renewTime": renewed},
        }));
        world.pass(lost_after - 1, &["n2"]);
        assert_eq!(world.ready(&node("n1")), "True", "{what}");
        world.pass(1, &["n2"]);
        assert_eq!(world.taints("n1"), LOST, "{what}");
    }
}
