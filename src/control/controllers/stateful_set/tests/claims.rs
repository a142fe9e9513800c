//! Tests of StatefulSet adoption and of PersistentVolumeClaim retention.

use crate::stateful_set::StatefulSetController;
use crate::stateful_set::fixture::{Fixture, pod_key, web};
use raftsman_apimachinery::value::{At, set};
use raftsman_reconciler::objects::{CLAIMS, CONTROLLER_REVISIONS, PODS};
use raftsman_state::Key;
use serde_json::{Value, json};

#[test]
fn pods_and_revisions_are_adopted_and_released() {
    let mut fixture = Fixture::new(web(1));
    fixture.run();

    // Orphan the pod and the revision; a new StatefulSet of the same name adopts them.
    for (resource, name) in
        [(&PODS, "web-0".to_owned()), (&CONTROLLER_REVISIONS, fixture.cluster.names(&CONTROLLER_REVISIONS)[0].clone())]
    {
        fixture
            .cluster
            .edit(&Key::new(resource, "x", &name), |object| set(object, "metadata.ownerReferences", Value::Null));
    }
    let uid = fixture.cluster.json(&pod_key("web-0"))["metadata"]["uid"].clone();
    fixture.cluster.put(json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web-x", "namespace": "x", "labels": {"app": "web"}},
        "spec": {"containers": []}, "status": {"phase": "Running"},
    }));

    fixture.cluster.remove(&fixture.key.clone());
    fixture.cluster.put(web(1));
    fixture.run();
    let pod = fixture.cluster.json(&pod_key("web-0"));
    assert_eq!(pod["metadata"]["uid"], uid);
    assert_eq!(pod.list("metadata.ownerReferences")[0]["uid"], fixture.cluster.json(&fixture.key)["metadata"]["uid"]);
    assert!(!fixture.cluster.json(&pod_key("web-x")).has("metadata.ownerReferences"), "the name has no valid ordinal");
    assert_eq!(fixture.cluster.names(&CONTROLLER_REVISIONS).len(), 1);

    fixture.cluster.edit(&pod_key("web-0"), |pod| set(pod, "metadata.labels.app", "debug"));
    fixture.settle();
    assert!(!fixture.cluster.json(&pod_key("web-0")).has("metadata.ownerReferences"));
    assert_eq!(fixture.status().int("replicas"), Some(0), "a pod that it does not own has the name");

    fixture.cluster.remove(&pod_key("web-0"));
    fixture.run();
    assert_eq!(fixture.status()["readyReplicas"], 1);
}

fn with_claims(policy: Value) -> Value {
    let mut set_ = web(2);
    set(&mut set_, "spec.persistentVolumeClaimRetentionPolicy", policy);
    set(
        &mut set_,
        "spec.volumeClaimTemplates",
        json!([{
            "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
        }]),
    );
    set_
}

fn owners(fixture: &Fixture, name: &str) -> Vec<String> {
    let claim = fixture.cluster.json(&Key::new(&CLAIMS, "x", name));
    claim.list("metadata.ownerReferences").iter().map(|owner| owner.text("kind").to_owned()).collect()
}

#[test]
fn claims_are_created_before_pods_and_retained() {
    let mut fixture = Fixture::new(with_claims(json!({"whenDeleted": "Retain", "whenScaled": "Retain"})));
    fixture.run();
    assert_eq!(fixture.cluster.names(&CLAIMS), ["data-web-0", "data-web-1"]);
    let pod = fixture.cluster.json(&pod_key("web-1"));
    assert_eq!(pod.list("spec.volumes")[0]["persistentVolumeClaim"]["claimName"], "data-web-1");
    let claim = fixture.cluster.json(&Key::new(&CLAIMS, "x", "data-web-1"));
    assert_eq!(claim.at("metadata.labels"), &json!({"app": "web"}));

    fixture.edit("spec.replicas", 0);
    fixture.run();
    assert_eq!(fixture.pods().len(), 0);
    assert_eq!(fixture.cluster.names(&CLAIMS), ["data-web-0", "data-web-1"]);
    assert_eq!(owners(&fixture, "data-web-0"), Vec::<String>::new());
}

#[test]
fn retention_policy_determines_the_claim_owner() {
    let mut fixture = Fixture::new(with_claims(json!({"whenDeleted": "Delete", "whenScaled": "Retain"})));
    fixture.run();
    assert_eq!(owners(&fixture, "data-web-0"), ["StatefulSet"]);

    fixture.edit("spec.persistentVolumeClaimRetentionPolicy", json!({"whenDeleted": "Delete", "whenScaled": "Delete"}));
    fixture.run();
    assert_eq!(owners(&fixture, "data-web-1"), ["StatefulSet"]);

    fixture.edit("spec.replicas", 1);
    fixture.settle();
    assert_eq!(
        (owners(&fixture, "data-web-0"), owners(&fixture, "data-web-1")),
        (vec!["StatefulSet".into()], vec!["Pod".into()])
    );

    // Scaled up again before the garbage collector deletes the claim: the pod waits for a new one.
    fixture.run_nodes();
    fixture.edit("spec.replicas", 2);
    fixture.settle();
    assert_eq!(fixture.pods(), ["web-0"]);

    let old_uid = fixture.cluster.view().get(&Key::new(&CLAIMS, "x", "data-web-1")).unwrap().meta.uid.clone();
    fixture.cluster.settle(&[&crate::garbage_collector::GarbageCollector, &StatefulSetController::default()]);
    assert_ne!(fixture.cluster.view().get(&Key::new(&CLAIMS, "x", "data-web-1")).unwrap().meta.uid, old_uid);
    fixture.run();
    assert_eq!(fixture.pods(), ["web-0", "web-1"]);
}

#[test]
fn a_claim_that_another_controls_is_not_taken_over() {
    let mut fixture = Fixture::new(with_claims(json!({"whenDeleted": "Delete", "whenScaled": "Delete"})));
    let key = Key::new(&CLAIMS, "x", "data-web-0");
    let foreign_owners =
        json!([{"apiVersion": "example.com/v1", "kind": "Backup", "name": "b", "uid": "b", "controller": true}]);
    fixture.cluster.put(json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": "data-web-0", "namespace": "x", "ownerReferences": foreign_owners},
    }));

    fixture.run();
    assert_eq!(fixture.pods(), ["web-0", "web-1"]);
    assert_eq!(fixture.cluster.json(&key).at("metadata.ownerReferences"), &foreign_owners);
    let own = fixture.cluster.json(&Key::new(&CLAIMS, "x", "data-web-1"));
    assert_eq!(own.list("metadata.ownerReferences")[0]["controller"], true);
}

#[test]
fn recreated_set_waits_for_the_old_claims_to_be_deleted() {
    let mut fixture = Fixture::new(with_claims(json!({"whenDeleted": "Delete", "whenScaled": "Retain"})));
    fixture.run();

    fixture.cluster.remove(&fixture.key.clone());
    for name in fixture.pods() {
        fixture.cluster.remove(&pod_key(&name));
    }

    let key = Key::new(&CLAIMS, "x", "data-web-0");
    let old_uid = fixture.cluster.view().get(&key).unwrap().meta.uid.clone();
    fixture.cluster.put(with_claims(json!({"whenDeleted": "Delete", "whenScaled": "Retain"})));
    fixture.settle();
    assert_eq!(fixture.pods().len(), 0);

    fixture.cluster.settle(&[&crate::garbage_collector::GarbageCollector, &StatefulSetController::default()]);
    fixture.run();
    assert_eq!(fixture.pods(), ["web-0", "web-1"]);
    assert_ne!(fixture.cluster.view().get(&key).unwrap().meta.uid, old_uid);
}

#[test]
fn a_change_to_retain_reaches_claims_behind_an_unready_pod_and_claims_without_a_pod() {
    let mut fixture = Fixture::new(with_claims(json!({"whenDeleted": "Delete", "whenScaled": "Retain"})));
    fixture.edit("spec.replicas", 3);
    fixture.run();
    fixture.edit("spec.replicas", 2);
    fixture.run();
    fixture.cluster.run_pod(&pod_key("web-0"), false);
    fixture.edit("spec.persistentVolumeClaimRetentionPolicy.whenDeleted", "Retain");
    fixture.settle();
    fixture.cluster.remove(&fixture.key.clone());
    fixture.cluster.settle(&[&crate::garbage_collector::GarbageCollector]);
    assert_eq!(fixture.cluster.names(&CLAIMS), ["data-web-0", "data-web-1", "data-web-2"]);
}

#[test]
fn a_scale_down_that_is_undone_while_the_pod_terminates_keeps_the_claim() {
    let mut fixture = Fixture::new(with_claims(json!({"whenDeleted": "Retain", "whenScaled": "Delete"})));
    fixture.run();
    fixture.edit("spec.replicas", 1);
    fixture.settle();
    assert_eq!(owners(&fixture, "data-web-1"), ["Pod"]);
    fixture.edit("spec.replicas", 2);
    fixture.settle();
    fixture.run_nodes();
    fixture.cluster.settle(&[&crate::garbage_collector::GarbageCollector]);
    assert_eq!(fixture.cluster.names(&CLAIMS), ["data-web-0", "data-web-1"]);
}

#[test]
fn a_pod_is_scaled_down_only_after_it_owns_its_claim() {
    let mut fixture = Fixture::new(with_claims(json!({"whenDeleted": "Retain", "whenScaled": "Delete"})));
    fixture.run();
    fixture.edit("spec.replicas", 1);
    let mut deletes = || {
        let plan = fixture.cluster.step(&StatefulSetController::default(), &fixture.key.clone());
        plan.actions().filter(|action| action.verb() == "delete").count()
    };
    assert_eq!([deletes(), deletes()], [0, 1]);
}
