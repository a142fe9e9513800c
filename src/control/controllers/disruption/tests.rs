use super::DisruptionController;
use crate::replicas::ReplicasController;
use proptest::prelude::*;
use raftsman_apimachinery::value::{At, set};
use raftsman_reconciler::objects::{DEPLOYMENTS, PODS, REPLICA_SETS};
use raftsman_reconciler::testing::Cluster;
use raftsman_reconciler::{Action, Controller, pods};
use raftsman_state::Key;
use serde_json::{Value, json};

/// A Deployment of four pods in two ReplicaSets, and a budget over them.
struct Fixture {
    cluster: Cluster,
    key: Key,
}

fn owner(kind: &str, name: &str, uid: &Value) -> Value {
    json!([{"apiVersion": "apps/v1", "kind": kind, "name": name, "uid": uid, "controller": true}])
}

impl Fixture {
    fn new(spec: Value) -> Self {
        let mut cluster = Cluster::default();
        let selector = json!({"matchLabels": {"app": "web"}});
        let template = json!({"metadata": {"labels": {"app": "web"}}, "spec": {"containers": []}});
        let deployment = cluster.put(json!({
            "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web", "namespace": "x"},
            "spec": {"replicas": 4, "selector": selector, "template": template},
        }));

        let uid = json!(&*deployment.meta.uid);
        for (name, replicas) in [("web-a", 3), ("web-b", 1)] {
            let selector = json!({"matchLabels": {"app": "web", "set": name}});
            let template = json!({"metadata": {"labels": {"app": "web", "set": name}}, "spec": {"containers": []}});
            cluster.put(json!({
                "apiVersion": "apps/v1", "kind": "ReplicaSet",
                "metadata": {"name": name, "namespace": "x", "ownerReferences": owner("Deployment", "web", &uid)},
                "spec": {"replicas": replicas, "selector": selector, "template": template},
            }));
        }
        cluster.settle(&[&ReplicasController::replica_sets()]);

        let mut budget = json!({
            "apiVersion": "policy/v1", "kind": "PodDisruptionBudget",
            "metadata": {"name": "web", "namespace": "x", "generation": 1}, "spec": {"selector": selector},
        });
        spec.as_object().unwrap().iter().for_each(|(field, value)| budget["spec"][field] = value.clone());
        let key = cluster.put(budget).key.clone();

        let mut fixture = Self { cluster, key };
        fixture.pods().iter().for_each(|pod| fixture.cluster.run_pod(pod, true));
        fixture.cluster.settle(&[&DisruptionController::default()]);
        fixture
    }

    fn pods(&self) -> Vec<Key> {
        self.cluster.names(&PODS).iter().map(|name| Key::new(&PODS, "x", name)).collect()
    }

    /// Expected, desired and healthy pods, and disruptions allowed.
    fn counts(&self) -> [i64; 4] {
        let status = self.cluster.json(&self.key).at("status").clone();
        ["expectedPods", "desiredHealthy", "currentHealthy", "disruptionsAllowed"]
            .map(|field| status.int(field).unwrap())
    }

    fn condition(&self) -> Value {
        self.cluster.json(&self.key).list("status.conditions")[0].clone()
    }
}

#[test]
fn budget_uses_the_owners_desired_replicas() {
    for (spec, counts) in [
        (json!({"maxUnavailable": 1}), [4, 3, 4, 1]),
        (json!({"maxUnavailable": "30%"}), [4, 2, 4, 2]),
        (json!({"minAvailable": "30%"}), [4, 2, 4, 2]),
        (json!({"minAvailable": 4}), [4, 4, 4, 0]),
        (json!({"minAvailable": 9}), [4, 9, 4, 0]),
        (json!({"maxUnavailable": "100%"}), [4, 0, 4, 4]),
    ] {
        let fixture = Fixture::new(spec.clone());
        assert_eq!(fixture.counts(), counts, "{spec}");

        let (value, reason) = if counts[3] > 0 { ("True", "SufficientPods") } else { ("False", "InsufficientPods") };
        let condition = fixture.condition();
        assert_eq!((condition.text("status"), condition.text("reason")), (value, reason));
    }
}

#[test]
fn unready_and_evicted_pods_are_not_healthy() {
    let mut fixture = Fixture::new(json!({"maxUnavailable": 2}));
    let pods = fixture.pods();

    let view = fixture.cluster.view();
    let before = view.revision();
    fixture.cluster.run_pod(&pods[0], false);
    let view = fixture.cluster.view();
    let change = view.changes_after(&PODS, before).unwrap().next().unwrap();
    assert_eq!(DisruptionController::default().affected_keys(change, &view), std::slice::from_ref(&fixture.key));

    // As the eviction subresource leaves it.
    let time = raftsman_apimachinery::time::format_seconds(fixture.cluster.time);
    let name = pods[1].name().to_owned();
    fixture.cluster.edit(&fixture.key.clone(), |budget| {
        set(budget, "status.disruptedPods", json!({name: time, "gone": time}));
    });
    let plan = fixture.cluster.step(&DisruptionController::default(), &fixture.key.clone());
    assert_eq!((fixture.counts(), plan.requeue_after.unwrap().as_secs()), ([4, 2, 2, 0], 120));
    assert_eq!(fixture.cluster.json(&fixture.key).map("status.disruptedPods").unwrap().len(), 1);

    // It was not evicted after all.
    fixture.cluster.advance(120);
    fixture.cluster.settle(&[&DisruptionController::default()]);
    assert_eq!(
        (fixture.counts(), fixture.cluster.json(&fixture.key).has("status.disruptedPods")),
        ([4, 2, 3, 1], false)
    );
}

#[test]
fn owner_without_scale_needs_an_integer_min_available() {
    for (spec, allowed) in [(json!({"maxUnavailable": 1}), 0), (json!({"minAvailable": 1}), 4)] {
        let mut fixture = Fixture::new(spec);
        let daemon = fixture.cluster.put(json!({
            "apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": "web", "namespace": "x"},
            "spec": {"selector": {"matchLabels": {"app": "web"}}, "template": {"spec": {"containers": []}}},
        }));
        let uid = json!(&*daemon.meta.uid);
        fixture.cluster.put(json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {
                "name": "web-d", "namespace": "x", "labels": {"app": "web"}, "ownerReferences": owner("DaemonSet", "web", &uid),
            },
            "spec": {"containers": []}, "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]},
        }));

        fixture.cluster.settle(&[&DisruptionController::default()]);
        assert_eq!(fixture.counts()[3], allowed);
        let message = "daemonsets.apps does not implement the scale subresource";
        assert_eq!(fixture.condition().text("message") == message, allowed == 0);
    }
}

#[test]
fn stale_disruption_condition_is_reset() {
    let mut fixture = Fixture::new(json!({"maxUnavailable": 1}));
    let pod = fixture.pods()[0].clone();
    let time = raftsman_apimachinery::time::format_seconds(fixture.cluster.time);
    fixture.cluster.edit(&pod, |pod| {
        let ready = json!({"type": "Ready", "status": "True"});
        let target = json!({"type": "DisruptionTarget", "status": "True", "reason": "x", "lastTransitionTime": time});
        set(pod, "status.conditions", json!([ready, target]));
    });

    assert!(DisruptionController::default().all_keys(&fixture.cluster.view()).contains(&pod));
    assert_eq!(fixture.cluster.step(&DisruptionController::default(), &pod).requeue_after.unwrap().as_secs(), 120);

    fixture.cluster.advance(120);
    fixture.cluster.settle(&[&DisruptionController::default()]);
    assert_eq!(fixture.cluster.json(&pod).list("status.conditions")[1].text("status"), "False");
}

#[test]
fn a_replica_set_of_an_operator_is_counted_by_its_own_scale() {
    let mut fixture = Fixture::new(json!({"maxUnavailable": 1}));
    let operator = fixture.cluster.put(json!({
        "apiVersion": "example.com/v1", "kind": "App", "metadata": {"name": "web", "namespace": "x"},
    }));
    for name in ["web-a", "web-b"] {
        let owners = owner("App", "web", &json!(&*operator.meta.uid));
        let key = Key::new(&raftsman_reconciler::objects::REPLICA_SETS, "x", name);
        fixture.cluster.edit(&key, |replica_set| set(replica_set, "metadata.ownerReferences", owners));
    }
    fixture.cluster.settle(&[&DisruptionController::default()]);
    assert_eq!(fixture.counts(), [4, 3, 4, 1]);
}

#[test]
fn an_owner_in_another_namespace_gives_a_budget_no_scale() {
    let mut fixture = Fixture::new(json!({"maxUnavailable": 1}));
    let foreign = fixture.cluster.put(json!({
        "apiVersion": "apps/v1", "kind": "ReplicaSet", "metadata": {"name": "r", "namespace": "y"}, "spec": {"replicas": 50},
    }));
    let pod = fixture.pods()[0].clone();
    let owners = owner("ReplicaSet", "r", &json!(&*foreign.meta.uid));
    fixture.cluster.edit(&pod, |pod| set(pod, "metadata.ownerReferences", owners));
    fixture.cluster.settle(&[&DisruptionController::default()]);
    assert_eq!((fixture.counts()[0], fixture.condition().text("reason")), (4, "SyncFailed"));
}

#[test]
fn only_changes_of_the_expected_scale_queue_the_budget() {
    let Fixture { mut cluster, .. } = Fixture::new(json!({"maxUnavailable": 1}));
    cluster.put(json!({
        "apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "unrelated", "namespace": "x"},
        "spec": {"selector": {"matchLabels": {"app": "db"}}},
    }));

    let queued = |cluster: &Cluster, key: &Key| {
        let view = cluster.view();
        let change = view.changes_after(&key.resource, 0).unwrap().last().unwrap().clone();
        DisruptionController::default().affected_keys(&change, &view).len()
    };
    let deployment = Key::new(&DEPLOYMENTS, "x", "web");
    let replica_set = Key::new(&REPLICA_SETS, "x", "web-b");

    cluster.edit(&deployment, |web| set(web, "status.replicas", 4));
    assert_eq!(queued(&cluster, &deployment), 0);

    cluster.edit(&deployment, |web| set(web, "spec.replicas", 9));
    assert_eq!(queued(&cluster, &deployment), 1);

    cluster.edit(&replica_set, |released| set(released, "metadata.ownerReferences", json!([])));
    assert_eq!(queued(&cluster, &replica_set), 1);

    cluster.remove(&deployment);
    assert_eq!(queued(&cluster, &deployment), 1);
}

fn change_pod(cluster: &mut Cluster, key: &Key, operation: usize, number: usize) {
    match operation {
        0 | 1 => cluster.run_pod(key, operation == 0),
        2 => cluster.edit(key, |pod| set(pod, "spec.nodeName", "n1")),
        3 | 4 => cluster.edit(key, |pod| set(pod, "status.podIP", format!("10.244.0.{number}"))),
        5 => cluster.edit(key, |pod| set(pod, "status.phase", "Failed")),
        6 => cluster.edit(key, |pod| set(pod, "metadata.labels.app", ["web", "debug"][number % 2])),
        7 => cluster.edit(key, |pod| set(pod, "metadata.ownerReferences", json!([]))),
        8 => cluster.edit(key, |pod| set(pod, "metadata.annotations.note", number.to_string())),
        _ => {
            let pod = cluster.json(key);
            cluster.delete(pod, None, None);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, ..ProptestConfig::default() })]
    /// Covers the controllers that ignore some changes of their pods.
    #[test]
    fn a_key_that_a_pod_change_does_not_queue_has_nothing_to_write(
        steps in prop::collection::vec((0..10_usize, 0..12_usize), 1..20),
    ) {
        let Fixture { mut cluster, .. } = Fixture::new(json!({"maxUnavailable": 1}));
        cluster.put(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"}}));
        cluster.put(json!({
            "apiVersion": "v1", "kind": "Service", "metadata": {"name": "web", "namespace": "x"},
            "spec": {"clusterIP": "10.96.0.7", "selector": {"app": "web"}, "ports": [{"port": 80, "protocol": "TCP"}]},
        }));

        let (endpoints, slices) = crate::endpoints::controllers();
        let replicas = ReplicasController::replica_sets();
        let budgets = DisruptionController::default();
        let controllers: [&dyn Controller; 4] = [&replicas, &budgets, &endpoints, &slices];

        for (operation, number) in steps {
            cluster.settle(&controllers);
            let before = cluster.view();
            let live: Vec<_> = before.list(&PODS, None).filter(|pod| !pods::is_terminated(pod)).collect();
            change_pod(&mut cluster, &live[number % live.len()].key, operation, number);

            let view = cluster.view();
            let now = cluster.now();
            for controller in controllers {
                let changes = view.changes_after(&PODS, before.revision()).unwrap();
                let queued: Vec<Key> = changes.flat_map(|change| controller.affected_keys(change, &view)).collect();
                for key in controller.all_keys(&view).iter().filter(|key| !queued.contains(key)) {
                    let plan = controller.plan(&view, key, &now);
                    let writes = plan.actions().any(|action| !matches!(action, Action::Event(_)));
                    prop_assert!(!writes, "{} missed a change: {}", controller.name(), plan);
                }
            }
        }
    }
}

#[test]
fn pods_of_a_budget_are_found_through_the_index() {
    let Fixture { mut cluster, key } = Fixture::new(json!({"maxUnavailable": 1}));
    let controller = DisruptionController::default();
    for _ in 0..3 {
        cluster.step(&controller, &key);
    }
    assert_eq!(controller.pods.scans(), 1);
}
