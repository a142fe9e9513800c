//! More masters, and fewer.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

use super::Fencing;
use crate::world::World;
use k8s_openapi::api::core::v1::Pod;
use parking_lot::RwLock;
use raftsman_api::config::HostConfig;
use serde_json::{Value, json};
use std::sync::Arc;
use tokio::sync::watch;

struct Bench {
    world: Arc<RwLock<World>>,
    masters: watch::Sender<usize>,
    fencing: Fencing,
}

impl Bench {
    /// A node whose configuration names one master.
    fn new(masters: usize) -> Self {
        let config: HostConfig = serde_json::from_value(json!({
            "cluster": "c", "clusterId": "c", "name": "n1", "roles": ["node"], "address": "10.0.0.11",
            "dataDir": "/nowhere", "pki": { "dir": "/nowhere" },
            "masters": [{ "name": "m1", "id": 1, "address": "10.0.0.1" }],
        }))
        .unwrap();
        let (masters, world) = (watch::Sender::new(masters), Arc::default());
        let fencing = Fencing::new(&config, masters.subscribe(), Arc::clone(&world));
        Self { world, masters, fencing }
    }

    fn pod(&self, name: &str, status: Value) -> Arc<Pod> {
        let owner =
            json!({ "apiVersion": "apps/v1", "kind": "StatefulSet", "name": "s", "uid": "s", "controller": true });
        let pod = json!({
            "metadata": { "name": name, "namespace": "x", "uid": name, "ownerReferences": [owner] },
            "spec": { "containers": [] }, "status": status,
        });
        let key = ("x".to_owned(), name.to_owned());
        self.world.write().put("pods", &key, pod.to_string().as_bytes()).unwrap();
        self.world.read().pod(&key).unwrap().clone()
    }

    /// What the masters hold of the node is what it says now. Gives that, and whether it is all.
    fn tell(&self) -> (&'static str, bool) {
        let (rule, settled) = self.fencing.declare();
        let node = json!({ "metadata": { "name": "n1", "annotations": { "raftsman.io/fencing": rule.word() } } });
        self.world.write().put("nodes", &(String::new(), "n1".to_owned()), node.to_string().as_bytes()).unwrap();
        (rule.word(), settled)
    }
}

fn waiting() -> Value {
    json!({ "phase": "Pending" })
}

fn begun() -> Value {
    json!({ "phase": "Pending", "startTime": "2026-01-01T00:00:00Z" })
}

#[test]
fn the_masters_that_there_are_count_and_not_those_of_the_configuration() {
    for (known, expected) in [(0, "kubernetes"), (1, "kubernetes"), (2, "freeze"), (3, "freeze")] {
        let bench = Bench::new(known);
        assert_eq!(bench.tell(), (expected, true), "{known} masters");
        assert_eq!(bench.fencing.fences(&bench.pod("p", waiting())), expected == "freeze", "{known} masters");
    }
}

#[test]
fn a_node_says_that_it_fences_once_all_that_runs_unfenced_is_known_to_run() {
    let bench = Bench::new(1);
    assert_eq!(bench.tell(), ("kubernetes", true));
    // It is made unfenced, and a leader would take it for one that waits for its word.
    assert!(!bench.fencing.fences(&bench.pod("old", waiting())));
    bench.masters.send_replace(3);
    assert_eq!(bench.tell(), ("kubernetes", false));
    assert!(bench.fencing.fences(&bench.pod("new", begun())), "what comes now is fenced already");
    bench.pod("old", begun());
    assert_eq!(bench.tell(), ("freeze", true));
    // From here on one that has not begun is one that waits for its word.
    bench.pod("later", waiting());
    assert_eq!(bench.tell(), ("freeze", true));
}

#[test]
fn a_node_fences_until_the_masters_know_that_it_does_not_and_no_word_is_on_its_way() {
    let bench = Bench::new(3);
    assert_eq!(bench.tell(), ("freeze", true));
    assert!(bench.fencing.fences(&bench.pod("old", waiting())));
    bench.masters.send_replace(1);
    let new = bench.pod("new", begun());
    assert!(bench.fencing.fences(&new), "its Node still says so");
    assert_eq!(bench.tell(), ("kubernetes", false));
    assert_eq!(bench.tell(), ("kubernetes", false), "a word for the old one may be on its way");
    assert!(bench.fencing.fences(&new));
    let word = json!({ "phase": "Pending", "conditions": [{ "type": "raftsman.io/Fenced", "status": "True" }] });
    let old = bench.pod("old", word);
    assert_eq!(bench.tell(), ("kubernetes", true));
    assert!(!bench.fencing.fences(&new));
    assert!(bench.fencing.fences(&old), "a word was given for it");
}

#[test]
fn a_new_agent_goes_on_as_its_node_says() {
    let before = Bench::new(3);
    before.tell();
    let after = Bench::new(1);
    *after.world.write() = std::mem::take(&mut *before.world.write());
    assert!(after.fencing.fences(&after.pod("p", begun())));
    assert_eq!(after.tell(), ("kubernetes", false));
    assert_eq!(after.tell(), ("kubernetes", true));
    assert!(!after.fencing.fences(&after.pod("p", begun())));
}

#[test]
fn a_pod_with_a_local_volume_is_not_fenced_once_no_older_leader_can_give_it_away() {
    let bench = Bench::new(3);
    let put = |resource: &str, namespace: &str, name: &str, json: Value| {
        let key = (namespace.to_owned(), name.to_owned());
        bench.world.write().put(resource, &key, json.to_string().as_bytes()).unwrap();
    };
    let volumes = json!([{ "name": "v", "persistentVolumeClaim": { "claimName": "c" } }]);
    let pod = json!({ "metadata": { "namespace": "x" }, "spec": { "containers": [], "volumes": volumes } });
    let pod: Pod = serde_json::from_value(pod).unwrap();
    let volume = |key: &str| {
        let term = json!({ "matchExpressions": [{ "key": key, "operator": "In", "values": ["n1"] }] });
        json!({ "spec": { "nodeAffinity": { "required": { "nodeSelectorTerms": [term] } } } })
    };
    put("persistentvolumeclaims", "x", "c", json!({ "spec": { "volumeName": "v" } }));
    put("persistentvolumes", "", "v", volume("kubernetes.io/hostname"));
    assert!(bench.fencing.fences(&pod));
    put("nodes", "", "n1", json!({ "metadata": { "annotations": { "raftsman.io/fencing-witnesses": "[]" } } }));
    assert!(!bench.fencing.fences(&pod));
    put("persistentvolumes", "", "v", volume("topology.kubernetes.io/zone"));
    assert!(bench.fencing.fences(&pod));
}
