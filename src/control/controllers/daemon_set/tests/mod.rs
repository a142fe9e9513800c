mod set_index;

use super::DaemonSetController;
use k8s_openapi::api::core::v1::Node;
use raftsman_apimachinery::value::{At, set};
use raftsman_reconciler::Controller;
use raftsman_reconciler::objects::{CONTROLLER_REVISIONS, DAEMON_SETS, EVENTS, NODES, PODS};
use raftsman_reconciler::testing::{Cluster, was_decoded};
use raftsman_state::Key;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

/// A DaemonSet and simulated nodes that run its pods.
struct Fixture {
    cluster: Cluster,
    key: Key,
}

fn node(name: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "labels": {"disk": "fast"}}, "spec": {},
        "status": {"conditions": [{"type": "Ready", "status": "True"}]},
    })
}

impl Fixture {
    fn new(nodes: &[&str], strategy: Value) -> Self {
        let mut cluster = Cluster::default();
        for name in nodes {
            cluster.put(node(name));
        }

        let set = cluster.put(json!({
            "apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {
                "name": "agent", "namespace": "x", "generation": 1,
                "annotations": {"deprecated.daemonset.template.generation": "1"},
            },
            "spec": {
                "selector": {"matchLabels": {"app": "agent"}}, "revisionHistoryLimit": 10, "updateStrategy": strategy,
                "template": {
                    "metadata": {"labels": {"app": "agent"}},
                    "spec": {"containers": [{"name": "c", "image": "i:1"}]},
                },
            },
        }));

        Self { key: set.key.clone(), cluster }
    }

    fn rolling(nodes: &[&str], unavailable: i64, surge: i64) -> Self {
        let amounts = json!({"maxUnavailable": unavailable, "maxSurge": surge});
        Self::new(nodes, json!({"type": "RollingUpdate", "rollingUpdate": amounts}))
    }

    fn settle(&mut self) {
        self.cluster.settle(&[&DaemonSetController::default()]);
    }

    fn edit(&mut self, path: &str, value: impl Into<Value>) {
        let value = value.into();
        self.cluster.edit(&self.key.clone(), |object| set(object, path, value));
    }

    /// Changes the template and increments its generation, as the API does.
    fn set_image(&mut self, image: &str) {
        self.cluster.edit(&self.key.clone(), |object| {
            let annotations = object["metadata"]["annotations"].as_object_mut().unwrap();
            let count = &mut annotations["deprecated.daemonset.template.generation"];
            *count = (count.as_str().unwrap().parse::<i64>().unwrap() + 1).to_string().into();
            set(object, "spec.template.spec.containers", json!([{"name": "c", "image": image}]));
        });
    }

    fn pods(&self) -> Vec<Key> {
        self.cluster.names(&PODS).iter().map(|name| Key::new(&PODS, "x", name)).collect()
    }

    fn target_node(pod: &Value) -> String {
        let required = pod.at("spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution");
        let field = &required["nodeSelectorTerms"][0]["matchFields"][0];
        assert_eq!((&field["key"], &field["operator"]), (&json!("metadata.name"), &json!("In")));
        field["values"][0].as_str().unwrap().to_owned()
    }

    /// The images of each node's pods; those of terminating pods are in parentheses.
    fn on_nodes(&self) -> BTreeMap<String, Vec<String>> {
        let mut nodes = BTreeMap::<String, Vec<String>>::new();
        for key in self.pods() {
            let pod = self.cluster.json(&key);
            let image = pod.list("spec.containers")[0].text("image").to_owned();
            let image = if pod.has("metadata.deletionTimestamp") { format!("({image})") } else { image };
            nodes.entry(Self::target_node(&pod)).or_default().push(image);
        }
        nodes.values_mut().for_each(|images| images.sort());
        nodes
    }

    /// Starts pending pods. Those with the image `broken` never become ready.
    fn run_pods(&mut self) {
        for key in self.pods() {
            let pod = self.cluster.json(&key);
            if pod.text("status.phase") == "Pending" {
                let node = Self::target_node(&pod);
                self.cluster.edit(&key, |pod| set(pod, "spec.nodeName", node));
                self.cluster.run_pod(&key, pod.list("spec.containers")[0].text("image") != "broken");
            }
        }
    }

    fn remove_terminating_pods(&mut self) {
        for key in self.pods() {
            if self.cluster.view().get(&key).unwrap().meta.deleting {
                self.cluster.remove(&key);
            }
        }
    }

    /// Runs the controller and the nodes until they converge. Returns the peak numbers of unavailable and surge pods.
    fn run(&mut self) -> (usize, usize) {
        let nodes = self.cluster.names(&NODES).len();
        let mut max_unavailable = 0;
        let mut max_surge = 0;

        for _ in 0..50 {
            self.settle();
            let before = self.cluster.view().revision();

            let ready = |pods: &&Vec<String>| pods.iter().any(|image| !image.starts_with('('));
            max_unavailable = max_unavailable.max(nodes - self.on_nodes().values().filter(ready).count());
            let live = self.on_nodes().into_values().flatten().filter(|image| !image.starts_with('(')).count();
            max_surge = max_surge.max(live.saturating_sub(nodes));

            self.remove_terminating_pods();
            self.settle();
            self.run_pods();
            if self.cluster.view().revision() == before {
                return (max_unavailable, max_surge);
            }
        }

        panic!("did not converge: {:?}", self.on_nodes());
    }

    fn status(&self) -> Value {
        self.cluster.json(&self.key).at("status").clone()
    }

    fn count(&self, field: &str) -> i64 {
        self.status().int(field).unwrap_or(0)
    }
}

#[test]
fn every_node_that_fits_has_one_pod() {
    let mut fixture = Fixture::rolling(&["n1", "n2"], 1, 0);
    fixture.edit("spec.template.spec.nodeSelector", json!({"disk": "fast"}));

    let mut slow = node("n3");
    set(&mut slow, "metadata.labels.disk", "slow");
    fixture.cluster.put(slow);
    let mut cordoned = node("n4");
    set(&mut cordoned, "spec.taints", json!([{"key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule"}]));
    fixture.cluster.put(cordoned);
    let mut reserved = node("n5");
    set(&mut reserved, "spec.taints", json!([{"key": "for", "value": "others", "effect": "NoSchedule"}]));
    fixture.cluster.put(reserved);

    fixture.run();
    assert_eq!(fixture.on_nodes().keys().collect::<Vec<_>>(), ["n1", "n2", "n4"]);

    let pod = fixture.cluster.json(&fixture.pods()[0]);
    let revision =
        fixture.cluster.json(&Key::new(&CONTROLLER_REVISIONS, "x", &fixture.cluster.names(&CONTROLLER_REVISIONS)[0]));
    assert_eq!(revision["revision"], 1);
    let hash = &revision["metadata"]["labels"]["controller-revision-hash"];
    assert_eq!(revision["metadata"]["name"], format!("agent-{}", hash.as_str().unwrap()));
    let labels = json!({"app": "agent", "controller-revision-hash": hash, "pod-template-generation": "1"});
    assert_eq!(pod.at("metadata.labels"), &labels);
    assert_eq!(pod.list("spec.tolerations").len(), 6);

    assert_eq!(
        fixture.status(),
        json!({
            "observedGeneration": 2, "desiredNumberScheduled": 3, "currentNumberScheduled": 3, "numberMisscheduled": 0,
            "numberReady": 3, "updatedNumberScheduled": 3, "numberAvailable": 3,
        })
    );
}

#[test]
fn pods_follow_added_removed_and_changed_nodes() {
    let mut fixture = Fixture::rolling(&["n1", "n2"], 1, 0);
    fixture.run();

    let is_queued = |fixture: &Fixture| {
        let view = fixture.cluster.view();
        let change = view.changes_after(&NODES, 0).unwrap().last().unwrap().clone();
        !DaemonSetController::default().affected_keys(&change, &view).is_empty()
    };

    fixture.cluster.put(node("n3"));
    assert!(is_queued(&fixture));

    fixture.cluster.edit(&Key::new(&NODES, "", "n3"), |node| set(node, "status.phase", "x"));
    assert!(!is_queued(&fixture), "only a node's labels and taints matter");
    fixture.run();
    assert_eq!(fixture.on_nodes().len(), 3);

    let taint = |effect: &str| json!([{"key": "for", "value": "others", "effect": effect}]);
    fixture.cluster.edit(&Key::new(&NODES, "", "n1"), |node| set(node, "spec.taints", taint("NoSchedule")));
    assert!(is_queued(&fixture));
    fixture.run();
    assert_eq!(
        (fixture.on_nodes().len(), fixture.count("numberMisscheduled")),
        (3, 1),
        "NoSchedule does not evict the existing pod"
    );

    fixture.cluster.edit(&Key::new(&NODES, "", "n1"), |node| set(node, "spec.taints", taint("NoExecute")));
    fixture.run();
    assert_eq!((fixture.on_nodes().len(), fixture.count("desiredNumberScheduled")), (2, 2));

    fixture.cluster.edit(&Key::new(&NODES, "", "n1"), |node| set(node, "spec.taints", Value::Null));
    fixture.settle();
    assert_eq!(fixture.on_nodes()["n1"], ["i:1"]);

    fixture.cluster.remove(&Key::new(&NODES, "", "n1"));
    assert!(is_queued(&fixture));
    fixture.settle();
    assert_eq!(fixture.on_nodes().len(), 2, "the pending pod of the deleted node is removed");
    assert_eq!(fixture.count("desiredNumberScheduled"), 2);
}

#[test]
fn rolling_update_respects_max_unavailable() {
    let nodes = ["n1", "n2", "n3", "n4", "n5"];
    let mut fixture = Fixture::rolling(&nodes, 2, 0);
    fixture.run();

    fixture.set_image("i:2");
    assert_eq!(fixture.run(), (2, 0));
    assert!(fixture.on_nodes().values().all(|images| *images == ["i:2"]));
    assert_eq!((fixture.count("updatedNumberScheduled"), fixture.count("observedGeneration")), (5, 2));

    // A stuck update stops after the first pods, and a rollback does not restart the others.
    let before = fixture.pods();
    fixture.set_image("broken");
    fixture.run();
    let broken = |fixture: &Fixture| fixture.on_nodes().values().filter(|images| *images == &["broken"]).count();
    assert_eq!((broken(&fixture), fixture.count("numberUnavailable")), (2, 2));

    fixture.set_image("i:2");
    fixture.run();
    assert_eq!(broken(&fixture), 0);
    assert_eq!(fixture.pods().iter().filter(|key| before.contains(key)).count(), 3);

    let revisions = fixture.cluster.names(&CONTROLLER_REVISIONS);
    let numbers = revisions.iter().map(|name| fixture.cluster.json(&Key::new(&CONTROLLER_REVISIONS, "x", name)));
    let mut numbers: Vec<i64> = numbers.map(|revision| revision.int("revision").unwrap()).collect();
    numbers.sort_unstable();
    assert_eq!(numbers, [1, 3, 4], "the restored revision has the highest number");
}

#[test]
fn surge_starts_new_pods_before_deleting_old_ones() {
    let mut fixture = Fixture::rolling(&["n1", "n2", "n3", "n4"], 0, 2);
    fixture.run();
    fixture.set_image("i:2");
    assert_eq!(fixture.run(), (0, 2));
    assert!(fixture.on_nodes().values().all(|images| *images == ["i:2"]));
    fixture.set_image("broken");
    fixture.run();
    let images: usize = fixture.on_nodes().values().map(Vec::len).sum();
    assert_eq!((images, fixture.count("numberAvailable")), (6, 4), "the old pods stay available");
}

#[test]
fn pod_is_available_after_min_ready_seconds() {
    let mut fixture = Fixture::rolling(&["n1", "n2"], 1, 0);
    fixture.edit("spec.minReadySeconds", 10);

    fixture.settle();
    fixture.run_pods();
    assert_eq!(
        fixture.cluster.step(&DaemonSetController::default(), &fixture.key.clone()).requeue_after,
        Some(Duration::from_secs(10))
    );
    assert_eq!((fixture.count("numberReady"), fixture.count("numberAvailable")), (2, 0));

    fixture.cluster.advance(10);
    fixture.run();
    assert_eq!(fixture.count("numberAvailable"), 2);

    fixture.set_image("i:2");
    fixture.run();
    let new = |fixture: &Fixture| fixture.on_nodes().values().filter(|images| *images == &["i:2"]).count();
    assert_eq!(new(&fixture), 1);

    fixture.cluster.advance(10);
    fixture.run();
    assert_eq!(new(&fixture), 2);
}

#[test]
fn on_delete_replaces_only_deleted_pods() {
    let mut fixture = Fixture::new(&["n1", "n2"], json!({"type": "OnDelete"}));
    fixture.run();

    fixture.set_image("i:2");
    fixture.run();
    assert_eq!(
        (fixture.on_nodes()["n1"].clone(), fixture.count("updatedNumberScheduled")),
        (vec!["i:1".to_owned()], 0)
    );

    let first = fixture.pods()[0].clone();
    fixture.cluster.remove(&first);
    fixture.run();
    assert_eq!(fixture.count("updatedNumberScheduled"), 1);
}

#[test]
fn failed_pods_are_replaced_with_backoff() {
    let mut fixture = Fixture::rolling(&["n1"], 1, 0);
    fixture.run();

    let fail = |fixture: &mut Fixture| {
        let key = fixture.pods()[0].clone();
        fixture.cluster.edit(&key, |pod| set(pod, "status.phase", "Failed"));
        let before = key.name().to_owned();
        let left = fixture.cluster.step(&DaemonSetController::default(), &fixture.key.clone()).requeue_after;
        (left.map(|left| left.as_secs()), fixture.pods()[0].name() != before)
    };

    assert_eq!(fail(&mut fixture), (None, true));
    assert_eq!(fail(&mut fixture), (Some(1), false));
    for wait in [1, 2, 4] {
        fixture.cluster.advance(wait);
        fixture.settle();
        assert_eq!(fail(&mut fixture), (Some(wait * 2), false), "after {wait}");
    }

    let events =
        fixture.cluster.view().list(&EVENTS, None).map(|event| fixture.cluster.json(&event.key)).collect::<Vec<_>>();
    assert!(events.iter().any(|event| event.text("reason") == "FailedDaemonPod"));

    // A new template resets the backoff.
    fixture.set_image("i:2");
    fixture.settle();
    assert_eq!(fixture.on_nodes()["n1"], ["i:2"]);
    assert_eq!(fail(&mut fixture), (None, true));
}

#[test]
fn adopts_orphaned_pods_and_revisions() {
    let mut fixture = Fixture::rolling(&["n1", "n2"], 1, 0);
    fixture.run();
    let before = fixture.pods();

    fixture.cluster.remove(&fixture.key.clone());
    let revision = Key::new(&CONTROLLER_REVISIONS, "x", &fixture.cluster.names(&CONTROLLER_REVISIONS)[0]);
    for key in before.iter().chain([&revision]) {
        fixture.cluster.edit(key, |object| set(object, "metadata.ownerReferences", Value::Null));
    }

    let mut again = Fixture::rolling(&[], 1, 0);
    let set_ = again.cluster.json(&again.key);
    fixture.key = Key::new(&DAEMON_SETS, "x", "agent");
    let mut set_ = set_;
    set(&mut set_, "metadata.uid", "another");
    fixture.cluster.put(set_);
    again.settle();

    fixture.run();
    assert_eq!(fixture.pods(), before);
    assert_eq!(fixture.cluster.names(&CONTROLLER_REVISIONS).len(), 1);
    assert_eq!(fixture.cluster.json(&before[0]).list("metadata.ownerReferences")[0]["uid"], "another");
}

#[test]
fn status_is_deferred_only_while_pods_are_starting() {
    let mut fixture = Fixture::rolling(&["a", "b"], 1, 0);
    fixture.settle();
    let mut outcomes = Vec::new();
    for pod in fixture.pods() {
        fixture.cluster.run_pod(&pod, true);
        let mut now = fixture.cluster.now();
        now.since_last_write = Some(Duration::from_millis(100));
        let plan = DaemonSetController::default().plan(&fixture.cluster.view(), &fixture.key, &now);
        outcomes.push((plan.actions().count(), plan.requeue_after));
    }
    assert_eq!(outcomes, [(0, Some(Duration::from_millis(400))), (1, None)]);
}

#[test]
fn nodes_are_matched_without_decoding_them() {
    let mut fixture = Fixture::rolling(&[], 1, 0);
    fixture.edit("spec.template.spec.nodeSelector", json!({"disk": "fast"}));

    let object = fixture.cluster.put(node("a"));
    let now = fixture.cluster.now();
    let view = fixture.cluster.view();
    let change = view.changes_after(&NODES, 0).unwrap().last().unwrap();
    assert_eq!(DaemonSetController::default().affected_keys(change, &view), [fixture.key.clone()]);
    assert!(!DaemonSetController::default().plan(&view, &fixture.key, &now).is_empty());

    fixture.cluster.edit(&object.key, |node| set(node, "status.phase", "Running"));
    let view = fixture.cluster.view();
    let update = view.changes_after(&NODES, 0).unwrap().last().unwrap();
    assert!(DaemonSetController::default().affected_keys(update, &view).is_empty());
    assert!(!was_decoded::<Node>(&object) && !was_decoded::<Node>(&update.object));
}

#[test]
fn pods_follow_the_labels_of_nodes_without_a_second_scan() {
    let mut fixture = Fixture::rolling(&["a", "b"], 1, 0);
    fixture.edit("spec.template.spec.nodeSelector", json!({"disk": "fast"}));
    let controller = DaemonSetController::default();
    fixture.cluster.settle(&[&controller]);

    for key in fixture.pods() {
        fixture.cluster.edit(&key, |pod| {
            let terms =
                pod.list("spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms");
            let node = terms[0]["matchFields"][0]["values"][0].clone();
            set(pod, "spec.nodeName", node);
        });
    }

    let revision = fixture.cluster.view().revision();
    fixture.cluster.edit(&Key::new(&NODES, "", "a"), |node| set(node, "metadata.labels.disk", "slow"));
    fixture.cluster.put(node("c"));
    crate::fixtures::follow_changes(&mut fixture.cluster, &controller, revision);

    let view = fixture.cluster.view();
    let deleted = view.list(&PODS, None).filter(|pod| pod.meta.deleting);
    assert_eq!(Vec::from_iter(deleted.filter_map(|pod| pod.meta.field("spec.nodeName"))), ["a"]);
    assert_eq!((fixture.pods().len(), controller.nodes.scans()), (3, 1));
}

#[test]
fn only_pod_changes_that_the_plan_reads_queue_the_set() {
    let mut fixture = Fixture::rolling(&["a"], 1, 0);
    fixture.settle();
    let key = fixture.pods().remove(0);

    let terms = "spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms";
    let other_node = json!([{"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["b"]}]}]);
    let ready = json!([{"type": "Ready", "status": "True", "lastTransitionTime": "2026-01-02T03:04:05Z"}]);

    for (path, value, expected) in [
        (terms, other_node, true),
        ("spec.nodeName", json!("b"), true),
        ("status.podIP", json!("10.244.1.2"), false),
        ("status.phase", json!("Running"), false),
        ("metadata.annotations.note", json!("1"), false),
        ("status.conditions", ready, true),
        ("metadata.labels.extra", json!("1"), true),
        ("status.phase", json!("Failed"), true),
        ("metadata.annotations.note", json!("2"), true),
    ] {
        fixture.cluster.edit(&key, |pod| set(pod, path, value));

        let view = fixture.cluster.view();
        let change = view.changes_after(&PODS, 0).unwrap().last().unwrap();
        let queued = DaemonSetController::default().affected_keys(change, &view);
        assert_eq!(queued.contains(&fixture.key), expected, "{path}");
    }
}
