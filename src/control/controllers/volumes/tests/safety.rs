//! Tests that volumes are never deleted, recycled or bound by mistake.

use super::{claim, claim_key, phase, volume, volume_key};
use crate::volumes::*;
use raftsman_api::orphans::{OrphanedPod, Orphans, REMOVE_PODS_ANNOTATION, REPORT_ANNOTATION};
use raftsman_api::volumes::{DELETE_ORDER, LOCAL_PATH, PROVISIONED_BY, SCRUBBED_BY};
use raftsman_apimachinery::value::{At, set};
use raftsman_reconciler::objects::NAMESPACES;
use raftsman_reconciler::testing::Cluster;
use raftsman_state::{Op, Txn};
use serde_json::{Value, json};

/// A local-path volume whose claim is gone.
fn released_directory() -> Cluster {
    let mut cluster = Cluster::default();
    cluster.put(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"}}));

    let mut directory = volume("pv", "1Gi", "Delete");
    set(&mut directory, "spec.hostPath", Value::Null);
    set(
        &mut directory,
        "spec.csi",
        json!({"driver": LOCAL_PATH, "volumeHandle": "h", "volumeAttributes": {"node": "n1"}}),
    );
    set(&mut directory, "spec.claimRef", json!({"namespace": "x", "name": "data", "uid": "gone"}));
    cluster.put(directory);

    cluster.settle(&[&VolumeBinder::default()]);
    cluster
}

fn order(cluster: &Cluster) -> Value {
    cluster.json(&volume_key("pv"))["metadata"]["annotations"][DELETE_ORDER].clone()
}

#[test]
fn a_released_directory_keeps_its_volume_until_the_node_reports() {
    let mut cluster = released_directory();
    assert_eq!((phase(&cluster, &volume_key("pv")), order(&cluster)), ("Released".to_owned(), json!("0/gone")));
    let stored = cluster.json(&volume_key("pv"));
    cluster.delete(stored, None, None);
    cluster.settle(&[&VolumeBinder::default()]);
    assert_eq!(cluster.names(&VOLUMES), ["pv"], "the finalizer holds it");
    cluster.edit(&volume_key("pv"), |volume| volume["metadata"]["annotations"][DELETE_ORDER] = json!("done/gone"));
    cluster.settle(&[&VolumeBinder::default()]);
    assert!(cluster.names(&VOLUMES).is_empty());
}

#[test]
fn retain_and_rebinding_withdraw_the_order() {
    for (path, value) in [("spec.persistentVolumeReclaimPolicy", json!("Retain")), ("spec.claimRef", Value::Null)] {
        let mut cluster = released_directory();
        cluster.edit(&volume_key("pv"), |volume| set(volume, path, value));
        cluster.settle(&[&VolumeBinder::default()]);
        assert_eq!(order(&cluster), Value::Null, "{path}");
    }
}

#[test]
fn an_order_is_abandoned_with_its_node_and_by_a_restore() {
    let mut without_node = released_directory();
    without_node.remove(&Key::new(&NODES, "", "n1"));
    let mut restored = released_directory();
    restored.state.apply(1, &Txn { ops: vec![Op::BeginEpoch { revision: 1000, epoch: 7 }], ..Txn::default() });
    for (mut cluster, expected) in [(without_node, "not in the cluster"), (restored, "predates a restore")] {
        let plan = cluster.step(&VolumeBinder::default(), &volume_key("pv"));
        assert!(plan.to_string().contains(expected), "{plan}");
        cluster.settle(&[&VolumeBinder::default()]);
        assert!(cluster.names(&VOLUMES).is_empty());
    }
}

#[test]
fn a_volume_released_before_a_restore_is_not_recycled() {
    // The second case is a stored order without an epoch.
    for annotations in [json!({}), json!({SCRUBBED_BY: "n1"})] {
        let mut cluster = Cluster::default();
        let mut released = volume("pv", "1Gi", "Recycle");
        set(&mut released, "metadata.annotations", annotations);
        set(&mut released, "spec.claimRef", json!({"namespace": "x", "name": "data", "uid": "gone"}));
        cluster.put(released);

        cluster.settle(&[&VolumeBinder::default()]);
        assert_eq!(phase(&cluster, &volume_key("pv")), "Released");

        cluster.state.apply(1, &Txn { ops: vec![Op::BeginEpoch { revision: 1000, epoch: 7 }], ..Txn::default() });
        cluster.settle(&[&VolumeBinder::default()]);
        assert_eq!(cluster.json(&volume_key("pv")).text("status.reason"), "VolumeFailedRecycle");

        cluster.edit(&volume_key("pv"), |volume| set(volume, "spec.claimRef", Value::Null));
        cluster.settle(&[&VolumeBinder::default()]);
        cluster.edit(&volume_key("pv"), |volume| {
            set(volume, "spec.claimRef", json!({"namespace": "x", "name": "data", "uid": "next"}));
        });
        cluster.settle(&[&VolumeBinder::default()]);
        assert_eq!(phase(&cluster, &volume_key("pv")), "Released", "a release in the new epoch is recycled");
    }
}

#[test]
fn a_terminating_volume_is_released_for_its_provisioner() {
    let mut cluster = Cluster::default();
    let mut external = volume("pv", "1Gi", "Delete");
    set(&mut external, "metadata.annotations", json!({PROVISIONED_BY: "csi.example.org"}));
    set(&mut external, "metadata.finalizers", json!(["external-provisioner.volume.kubernetes.io/finalizer"]));
    set(&mut external, "spec.claimRef", json!({"namespace": "x", "name": "data", "uid": "gone"}));
    set(&mut external, "status.phase", "Bound");
    cluster.delete(external, None, None);
    cluster.settle(&[&VolumeBinder::default()]);
    assert_eq!(phase(&cluster, &volume_key("pv")), "Released");
}

fn prebound_claim() -> Value {
    let mut named = claim("data", Some("slow"), "1Gi");
    set(&mut named, "spec.volumeName", "pv");
    named
}

#[test]
fn a_named_volume_must_fit() {
    for (path, value, expected) in [
        ("spec.resources.requests.storage", json!("1Ti"), "too small"),
        ("spec.accessModes", json!(["ReadWriteMany"]), "incompatible accessMode"),
        ("spec.volumeMode", json!("Block"), "incompatible volumeMode"),
        ("spec.storageClassName", json!("other"), "storageClassName does not match"),
        ("spec.volumeAttributesClassName", json!("gold"), "volumeAttributesClassName does not match"),
    ] {
        let mut cluster = Cluster::default();
        cluster.put(volume("pv", "1Gi", "Retain"));
        let mut named = prebound_claim();
        set(&mut named, path, value);
        cluster.put(named);

        cluster.settle(&[&VolumeBinder::default()]);
        assert_eq!(
            (phase(&cluster, &claim_key("data")), phase(&cluster, &volume_key("pv"))),
            ("Pending".into(), "Available".into())
        );
        assert!(cluster.step(&VolumeBinder::default(), &claim_key("data")).to_string().contains(expected), "{path}");
    }
}

#[test]
fn prebound_claim_is_queued_by_its_volume_and_lost_to_another_claim() {
    let mut cluster = Cluster::default();
    cluster.put(prebound_claim());

    let before = cluster.view().revision();
    cluster.put(volume("pv", "1Gi", "Retain"));
    let view = cluster.view();
    let created = view.changes_after(&VOLUMES, before).unwrap().next().unwrap();
    assert!(VolumeBinder::default().affected_keys(created, &view).contains(&claim_key("data")));

    cluster.settle(&[&VolumeBinder::default()]);
    assert_eq!(phase(&cluster, &claim_key("data")), "Bound");

    cluster.edit(&volume_key("pv"), |volume| set(volume, "spec.claimRef.uid", "another"));
    cluster.settle(&[&VolumeBinder::default()]);
    assert_eq!(phase(&cluster, &claim_key("data")), "Lost");
}

#[test]
fn a_volume_that_its_claim_never_used_is_not_recycled() {
    let mut cluster = Cluster::default();
    cluster.put(volume("pv", "1Gi", "Retain"));
    let uid = cluster.put(prebound_claim()).meta.uid.to_string();
    let mut reserved = volume("reserved", "1Gi", "Recycle");
    set(&mut reserved, "spec.claimRef", json!({"namespace": "x", "name": "data", "uid": uid}));
    cluster.put(reserved);
    cluster.settle(&[&VolumeBinder::default()]);
    assert_eq!(phase(&cluster, &volume_key("reserved")), "Available");
}

#[test]
fn only_scheduled_users_protect_a_claim() {
    let named = json!({"name": "v", "persistentVolumeClaim": {"claimName": "db-v"}});
    let ephemeral = json!({"name": "v", "ephemeral": {}});

    for (node, volume, protected) in
        [(json!("n1"), &named, true), (Value::Null, &named, false), (json!("n1"), &ephemeral, false)]
    {
        let mut cluster = Cluster::default();
        cluster.put(json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "db", "namespace": "x"},
            "spec": {"nodeName": node, "containers": [], "volumes": [volume]},
        }));

        cluster.delete(claim("db-v", Some("slow"), "1Gi"), None, None);
        cluster.settle(&[&VolumeBinder::default()]);
        assert_eq!(cluster.names(&CLAIMS).len(), usize::from(protected), "{node} {volume}");
    }
}

#[test]
fn orphaned_pods_end_only_with_a_namespace_that_is_deleted_after_their_creation() {
    let mut cluster = Cluster::default();
    let now = cluster.now().time.as_second();

    let namespace = |name: &str| json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}, "spec": {"finalizers": ["kubernetes"]}});
    cluster.put(namespace("alive"));
    for name in ["terminating", "deleted", "reused"] {
        cluster.delete(namespace(name), None, None);
    }
    cluster.remove(&Key::new(&NAMESPACES, "", "deleted"));

    let pods = [("absent", -9), ("alive", -9), ("deleted", -9), ("reused", 9), ("terminating", -9)];
    let pods = pods.map(|(namespace, offset)| OrphanedPod {
        namespace: namespace.to_owned(),
        name: "p".to_owned(),
        uid: format!("in-{namespace}"),
        created: now + offset,
    });
    let report = Orphans { pods: pods.into(), ..Orphans::default() }.annotation();
    let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1", "annotations": {REPORT_ANNOTATION: report}}});
    let key = cluster.put(node).key.clone();

    let controller = OrphanedPodController::default();
    cluster.settle(&[&controller]);
    assert_eq!(cluster.json(&key).at("metadata.annotations")[REMOVE_PODS_ANNOTATION], "in-deleted,in-terminating");

    for (name, expected) in [("unrelated", Vec::new()), ("alive", vec![key])] {
        let revision = cluster.view().revision();
        cluster.delete(namespace(name), None, None);

        let view = cluster.view();
        let changes = view.changes_after(&NAMESPACES, revision).unwrap();
        let affected: Vec<Key> = changes.flat_map(|change| controller.affected_keys(change, &view)).collect();
        assert_eq!(affected, expected, "{name}");
    }
}
