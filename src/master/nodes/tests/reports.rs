//! Tests of what a node may write over its stream (NodeRestriction).

use crate::feed::Feed;
use crate::reports::Reports;
use raftsman_api::volumes::{DIRECTORY_CREATED, LOCAL_PATH};
use raftsman_apimachinery::value::{At, set};
use raftsman_apiserver::ApiConfig;
use raftsman_apiserver::write::{Api, Caller, DeleteOptions, Target, WriteOptions};
use raftsman_master_leader::{ApiExecutor, StoreViews};
use raftsman_proto::v1::master_message::Message;
use raftsman_proto::v1::{EventReport, NodeReport, PodMirror, PodReport, VolumeReport};
use raftsman_reconciler::{EventRecorder, SystemClock};
use raftsman_state::memory::MemoryStore;
use raftsman_state::{Body, Key, Meta, Op, Resource, Txn};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

fn admin() -> Caller {
    Caller { term: None, ..Caller::leader(0) }
}

/// Registers node n1 and returns its `Reports`.
async fn registered() -> Reports {
    let store = Arc::new(MemoryStore::default());
    let api = Api::new(store.clone(), ApiConfig::default());
    raftsman_apiserver::bootstrap(&api, &admin()).await.unwrap();
    let writer = Arc::new(ApiExecutor::new(api.clone(), None));
    let recorder = EventRecorder::new(Arc::new(StoreViews(store)), writer, Arc::new(SystemClock::new()));
    let reports = Reports::new(api, "n1", Arc::new(recorder));
    report_node(&reports, json!({ "metadata": { "name": "n1" } })).await;
    reports
}

async fn report_node(reports: &Reports, node: Value) {
    reports.node(&NodeReport { json: node.to_string().into() }).await.unwrap();
}

async fn create(reports: &Reports, plural: &str, namespace: &str, object: Value) -> String {
    let target = Target::named("", "v1", plural, namespace, "").unwrap();
    reports.api.create(&admin(), &target, object, &WriteOptions::default()).await.unwrap().meta.uid.to_string()
}

fn stored(reports: &Reports, plural: &str, namespace: &str, name: &str) -> Option<Value> {
    let view = reports.api.store().view();
    Some(serde_json::from_slice(&view.get(&Key::new(&Resource::from(plural), namespace, name))?.json()).unwrap())
}

fn pod(name: &str) -> Value {
    json!({ "metadata": { "name": name }, "spec": { "nodeName": "n1", "containers": [{ "name": "c", "image": "i" }] } })
}

fn mirror_pod(field: &str, value: Value) -> Value {
    let mut pod = pod("m");
    set(&mut pod, "metadata.annotations", json!({ "kubernetes.io/config.mirror": "x" }));
    set(&mut pod, field, value);
    pod
}

#[tokio::test]
async fn reregistration_keeps_only_permitted_fields() {
    let reports = registered().await;
    let target = Target::named("", "v1", "nodes", "", "n1").unwrap();
    reports.api.delete(&admin(), &target, &DeleteOptions::default()).await.unwrap();

    let labels = json!({ "disk": "ssd", "node-role.kubernetes.io/edge": "", "node-restriction.kubernetes.io/x": "y" });
    let node = json!({
        "metadata": { "name": "n2", "labels": labels, "annotations": { "raftsman.io/a": "1" }, "finalizers": ["a.io/b"] },
        "spec": { "podCIDR": "10.244.7.0/24", "taints": [{ "key": "gpu", "effect": "NoSchedule" }] },
        "status": { "capacity": { "cpu": "4" } },
    });

    // Once to register, once to update.
    for _ in 0..2 {
        report_node(&reports, node.clone()).await;
        let node = stored(&reports, "nodes", "", "n1").unwrap();
        assert_eq!(node["metadata"]["labels"], json!({ "disk": "ssd", "node-role.kubernetes.io/edge": "" }));
        assert_eq!(node["metadata"]["annotations"]["raftsman.io/a"], "1");
        assert_eq!((node.list("spec.taints").len(), node.text("status.capacity.cpu")), (1, "4"));
        assert!(!node.has("spec.podCIDR") && !node.has("metadata.finalizers"), "{node}");
    }

    assert_eq!(stored(&reports, "nodes", "", "n2"), None);
}

#[tokio::test]
async fn a_mirror_pod_references_no_api_object() {
    let reports = registered().await;
    let mirror = async |pod: Value| {
        let namespace = "default".to_owned();
        let name = "m".to_owned();
        reports.mirror(PodMirror { namespace, name, json: pod.to_string().into(), sequence: 1 }).await.error
    };

    for source in [
        json!({ "name": "v", "secret": { "secretName": "s" } }),
        json!({ "name": "v", "configMap": { "name": "s" } }),
        json!({ "name": "v", "csi": { "driver": "d.example", "nodePublishSecretRef": { "name": "s" } } }),
        json!({ "name": "v", "persistentVolumeClaim": { "claimName": "s" } }),
        json!({ "name": "v", "projected": { "sources": [{ "serviceAccountToken": { "path": "t" } }] } }),
    ] {
        let error = mirror(mirror_pod("spec.volumes", json!([source]))).await;
        assert!(error.contains("can not create pods that reference"), "{source}: {error}");
    }

    assert_eq!(mirror(mirror_pod("spec.imagePullSecrets", json!([{ "name": "s" }]))).await, "");
    assert!(!stored(&reports, "pods", "default", "m").unwrap().has("spec.imagePullSecrets"));
}

#[tokio::test]
async fn mirror_pod_may_use_objects_sent_to_all_nodes() {
    let reports = registered().await;
    let bundle = json!({ "clusterTrustBundle": { "name": "roots", "path": "ca.pem" } });
    let volumes = json!([
        { "name": "a", "csi": { "driver": "d.example" } },
        { "name": "b", "projected": { "sources": [bundle] } },
    ]);
    let namespace = "default".to_owned();
    let name = "m".to_owned();
    let json = mirror_pod("spec.volumes", volumes).to_string().into();
    assert_eq!(reports.mirror(PodMirror { namespace, name, json, sequence: 1 }).await.error, "");
}

#[tokio::test]
async fn stored_mirror_pod_gives_no_access_to_secrets() {
    let reports = registered().await;
    create(&reports, "secrets", "default", json!({ "metadata": { "name": "s" } })).await;
    let pod = mirror_pod("spec.imagePullSecrets", json!([{ "name": "s" }]));
    let meta = Arc::new(Meta { index: [("pod-node".into(), "n1".into())].into_iter().collect(), ..Meta::default() });
    let op = Op::Put { key: Key::new(&"pods".into(), "default", "m"), meta, body: Body::plain(pod.to_string()) };
    reports.api.store().propose(Txn { ops: vec![op], ..Txn::default() }).await.unwrap();
    let sent = Feed::new("n1").full(&reports.api.store().view());
    let is_sent = |resource: &str| {
        sent.iter().any(|item| matches!(&item.message, Some(Message::Put(put)) if put.resource == resource))
    };
    assert!(is_sent("pods") && !is_sent("secrets"));
}

#[tokio::test]
async fn a_status_report_cannot_claim_devices() {
    let reports = registered().await;
    let uid = create(&reports, "pods", "default", pod("p")).await;
    let status =
        json!({ "phase": "Running", "resourceClaimStatuses": [{ "name": "d", "resourceClaimName": "other" }] });
    let namespace = "default".to_owned();
    let name = "p".to_owned();
    let response =
        reports.pod(PodReport { namespace, name, uid, status: status.to_string().into(), sequence: 1 }).await;
    let pod = stored(&reports, "pods", "default", "p").unwrap();
    assert_eq!((response.error.as_str(), pod.text("status.phase")), ("", "Running"));
    assert!(!pod.has("status.resourceClaimStatuses"));
}

#[tokio::test]
async fn a_node_resizes_only_claims_of_its_own_pods() {
    let reports = registered().await;
    let modes = json!(["ReadWriteOnce"]);
    let size = json!({ "storage": "1Gi" });
    let spec = json!({ "accessModes": modes, "resources": { "requests": size }, "volumeName": "v" });
    let claim = json!({ "metadata": { "name": "c" }, "spec": spec });
    let claim = create(&reports, "persistentvolumeclaims", "default", claim).await;

    let volume = json!({ "metadata": { "name": "v" }, "spec": {
        "accessModes": modes, "capacity": size, "csi": { "driver": "a.io", "volumeHandle": "h" },
        "claimRef": { "namespace": "default", "name": "c", "uid": claim },
    } });
    let uid = create(&reports, "persistentvolumes", "", volume).await;

    let resize = async || {
        let name = "v".to_owned();
        let capacity = "2Gi".to_owned();
        reports.own_volume(VolumeReport { name, uid: uid.clone(), capacity, ..VolumeReport::default() }).await;
        stored(&reports, "persistentvolumeclaims", "default", "c").unwrap().text("status.capacity.storage").to_owned()
    };
    assert_eq!(resize().await, "");

    let mut user = pod("p");
    set(&mut user, "spec.volumes", json!([{ "name": "v", "persistentVolumeClaim": { "claimName": "c" } }]));
    create(&reports, "pods", "default", user).await;
    assert_eq!(resize().await, "2Gi");
}

#[tokio::test(start_paused = true)]
async fn only_a_clients_event_has_managed_fields() {
    let reports = registered().await;
    let regarding = json!({ "kind": "Pod", "namespace": "default", "name": "p", "uid": "u", "fieldPath": "spec" });
    let r#type = "Normal".to_owned();
    let reason = "Started".to_owned();
    let message = "m".to_owned();
    let report = EventReport { regarding: regarding.to_string().into(), r#type, reason, message };

    let mut revisions = reports.api.store().revisions();
    let mut name = String::new();
    for count in 1..=2 {
        revisions.borrow_and_update();
        reports.event(report.clone());
        tokio::time::timeout(Duration::from_secs(60), revisions.changed()).await.unwrap().unwrap();
        let view = reports.api.store().view();
        name = view.list(&Resource::from("events"), Some("default")).last().unwrap().key.name().to_owned();
        let event = stored(&reports, "events", "default", &name).unwrap();
        assert_eq!((event.int("count"), event.text("involvedObject.uid")), (Some(count), "u"));
        assert!(!event.has("metadata.managedFields"));
    }

    let mut event = stored(&reports, "events", "default", &name).unwrap();
    event["metadata"] = json!({ "name": "other" });
    let target = Target::named("", "v1", "events", "default", "").unwrap();
    let client = Caller::client(admin().user, "kubectl");
    reports.api.create(&client, &target, event, &WriteOptions::default()).await.unwrap();
    assert!(stored(&reports, "events", "default", "other").unwrap().has("metadata.managedFields"));
}

#[tokio::test]
async fn a_node_records_only_its_own_directories() {
    let reports = registered().await;

    for (node, expected) in [("n1", json!("true")), ("n2", Value::Null)] {
        let name = format!("on-{node}");
        let volume = json!({ "metadata": { "name": name }, "spec": {
            "accessModes": ["ReadWriteOnce"], "capacity": { "storage": "1Gi" },
            "csi": { "driver": LOCAL_PATH, "volumeHandle": "h", "volumeAttributes": { "node": node } },
        } });
        let uid = create(&reports, "persistentvolumes", "", volume).await;

        let report = VolumeReport { name: name.clone(), uid, capacity: "1Gi".to_owned(), ..VolumeReport::default() };
        assert_eq!(reports.volume(report).await.error, "");

        let volume = stored(&reports, "persistentvolumes", "", &name).unwrap();
        assert_eq!(volume["metadata"]["annotations"][DIRECTORY_CREATED], expected);
    }
}

#[tokio::test(start_paused = true)]
async fn event_about_a_config_map_keeps_its_kind() {
    let reports = registered().await;
    let mut revisions = reports.api.store().revisions();
    revisions.borrow_and_update();

    let regarding = json!({ "kind": "ConfigMap", "namespace": "default", "name": "dns", "uid": "u" });
    reports.event(EventReport {
        regarding: regarding.to_string().into(),
        r#type: "Warning".to_owned(),
        reason: "InvalidDNSConfig".to_owned(),
        message: "m".to_owned(),
    });
    tokio::time::timeout(Duration::from_secs(60), revisions.changed()).await.unwrap().unwrap();

    let view = reports.api.store().view();
    let name = view.list(&Resource::from("events"), Some("default")).last().unwrap().key.name().to_owned();
    let event = stored(&reports, "events", "default", &name).unwrap();
    assert_eq!(event.text("involvedObject.kind"), "ConfigMap");
}
