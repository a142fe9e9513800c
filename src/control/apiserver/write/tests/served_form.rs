//! Objects are stored with the keys that kube-apiserver always writes, and these keys never count as a change.

use crate::write::encode::{body, extract_meta};
use crate::write::fixture::{Fixture, fixture, pod, target, value};
use crate::write::{FieldValidation, PatchKind, WriteOptions};
use raftsman_apimachinery::value::{At, remove, set};
use raftsman_resources::kind::Subresource;
use raftsman_state::store::Store as _;
use raftsman_state::{Op, Txn};
use serde_json::{Value, json};
use std::sync::Arc;

async fn with_deployment() -> (Fixture, Value) {
    let f = fixture().await;
    let template = json!({ "metadata": { "labels": { "a": "b" } }, "spec": pod("p")["spec"] });
    let spec = json!({ "selector": { "matchLabels": { "a": "b" } }, "template": template });
    let created = f.create("deployments", json!({ "metadata": { "name": "d" }, "spec": spec })).await.unwrap();
    (f, value(&created))
}

#[tokio::test]
async fn a_status_gets_its_unset_keys_and_repeating_it_writes_nothing() {
    let f = fixture().await;
    f.create("pods", pod("p")).await.unwrap();
    let status = target("pods", "p").with_subresource(Subresource::Status);
    let report = |pod: &Value| {
        let mut pod = pod.clone();
        set(&mut pod, "status.conditions", json!([{ "type": "Ready", "status": "True" }]));
        set(&mut pod, "status.containerStatuses", json!([{ "name": "c" }]));
        Some(pod)
    };

    let first = f.api.modify(&f.caller, &status, report).await.unwrap();
    let served = value(&first);
    assert_eq!(served["status"]["conditions"][0].get("lastProbeTime"), Some(&Value::Null));
    assert_eq!(served["status"]["containerStatuses"][0]["lastState"], json!({}));

    assert_eq!(f.api.modify(&f.caller, &status, report).await.unwrap().revision, first.revision);
    let other = WriteOptions { manager: Some("other".to_owned()), ..WriteOptions::default() };
    assert_eq!(f.api.update(&f.caller, &status, served, &other).await.unwrap().revision, first.revision);
}

#[tokio::test]
async fn an_object_stored_without_the_keys_is_not_changed_by_getting_them() {
    let (f, mut stored) = with_deployment().await;
    let deployment = target("deployments", "d");
    assert_eq!(remove(&mut stored, "status"), Some(json!({})));
    let meta = Arc::new(extract_meta(&*deployment.kind, &stored));
    let put = Op::Put { key: deployment.key(), meta, body: body(&stored).unwrap() };
    f.store.propose(Txn { ops: vec![put], ..Txn::default() }).await.unwrap();
    let before = f.store.view().revision();

    remove(&mut stored, "metadata.resourceVersion");
    let options = WriteOptions::default();
    f.api.update(&f.caller, &deployment, stored.clone(), &options).await.unwrap();
    assert_eq!(f.store.view().revision(), before);

    let label = json!({ "metadata": { "labels": { "x": "y" } } });
    let after = value(&f.api.patch(&f.caller, &deployment, PatchKind::Merge, &label, &options).await.unwrap());
    assert_eq!((after.int("metadata.generation"), &after["spec"]), (Some(1), &stored["spec"]));
    assert_eq!(after["status"], json!({}));
}

#[tokio::test]
async fn a_scale_is_patched_with_the_workloads_kind_and_applied() {
    let (f, _) = with_deployment().await;
    let scale = target("deployments", "d").with_subresource(Subresource::Scale);
    let options = WriteOptions::default();

    for (kind, replicas) in [(PatchKind::Strategic, 3), (PatchKind::Merge, 4)] {
        let patch = json!({ "kind": "Deployment", "metadata": { "name": "d" }, "spec": { "replicas": replicas } });
        let scaled = f.api.patch(&f.caller, &scale, kind, &patch, &options).await.unwrap();
        assert_eq!(value(&scaled)["spec"]["replicas"], replicas);
    }

    let config = json!({ "apiVersion": "autoscaling/v1", "kind": "Scale", "metadata": { "name": "d" }, "spec": { "replicas": 5 } });
    let applier = |force| WriteOptions { manager: Some("scaler".to_owned()), force, ..WriteOptions::default() };
    assert_eq!(f.api.apply(&f.caller, &scale, &config, &applier(false)).await.unwrap_err().code, 409);

    let (applied, _) = f.api.apply(&f.caller, &scale, &config, &applier(true)).await.unwrap();
    let applied = value(&applied);
    let entry = &applied["metadata"]["managedFields"][0];
    assert_eq!((applied.int("spec.replicas"), entry.text("subresource")), (Some(5), "scale"));
    assert_eq!(entry["fieldsV1"], json!({ "f:spec": { "f:replicas": {} } }));
}

#[tokio::test]
async fn a_malformed_scale_does_not_scale_to_zero() {
    let (f, _) = with_deployment().await;
    let scale = target("deployments", "d").with_subresource(Subresource::Scale);
    let strict = WriteOptions { validation: FieldValidation::Strict, ..WriteOptions::default() };

    for body in [
        json!([]),
        json!({ "spec": 3 }),
        json!({ "spec": { "replica": 3 } }),
        json!({ "metadata": { "name": "other" } }),
        json!({ "kind": "Deployment" }),
    ] {
        assert_eq!(f.api.update(&f.caller, &scale, body.clone(), &strict).await.unwrap_err().code, 400, "{body}");
    }
}
